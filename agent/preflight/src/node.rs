//! The conditions for starting a node: root, a container runtime, kernel tunables and the kubelet's port.
//!
//! K3s checks these piecemeal in `pkg/agent/run.go`.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use skiff_kubelet::KERNEL_TUNABLES;
use tokio::net::{TcpListener, UnixStream};
use tokio::task::{JoinError, spawn_blocking};

/// What a node requires of its host.
#[derive(Debug, Clone)]
pub struct Requirements {
    /// The CRI socket of an external runtime; `None` if the node starts containerd.
    pub runtime_socket: Option<PathBuf>,
    /// Whether the standard CNI plugins must be installed for containerd.
    pub cni_plugins: bool,
    /// The kubelet's root directory.
    pub kubelet_root: PathBuf,
    /// The address the kubelet listens on.
    pub kubelet_address: SocketAddr,
    /// Whether the kernel tunables must already have the kubelet's values.
    pub protect_kernel_defaults: bool,
}

/// Why a node cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The process is unprivileged. Unlike the other causes, this cannot change while it runs.
    #[error("that needs root; start skiff with sudo, or start a server with --disable-agent")]
    NotRoot,
    /// The external runtime does not accept connections.
    #[error(
        "failed to connect to the container runtime at {}: {source}; start it, or correct \
         --container-runtime-endpoint",
        socket.display()
    )]
    RuntimeUnreachable {
        /// Its CRI socket.
        socket: PathBuf,
        /// The connection error.
        source: io::Error,
    },
    /// containerd or a program that it needs is not installed.
    #[error(transparent)]
    Containerd(#[from] skiff_containerd::Error),
    /// The root directory belongs to another kubelet.
    #[error(transparent)]
    KubeletRoot(#[from] skiff_kubelet::KubeletError),
    /// These kernel tunables, as `name=value`, must be set first.
    #[error("--protect-kernel-defaults requires different kernel tunables; run sysctl -w {}", .0.join(" "))]
    KernelTunables(Vec<String>),
    /// The kubelet's port cannot be bound.
    #[error(
        "the kubelet cannot listen on {address}: {source}; stop the other kubelet, or set --bind-address or \
         --kubelet-arg=port=N"
    )]
    Listen {
        /// The kubelet's address.
        address: SocketAddr,
        /// The bind error.
        source: io::Error,
    },
    /// A blocking check panicked or was cancelled.
    #[error("a preflight check was aborted: {0}")]
    Aborted(#[from] JoinError),
}

/// Checks the requirements and binds the kubelet's port. The port is bound before containerd starts
/// because it reveals another kubelet on the host, whose directories and cgroups must be left alone.
///
/// # Errors
/// The first requirement that is not met.
pub async fn check(required: Requirements) -> Result<TcpListener, Error> {
    if !rustix::process::geteuid().is_root() {
        return Err(Error::NotRoot);
    }
    check_runtime(required.runtime_socket, required.cni_plugins).await?;
    spawn_blocking(move || skiff_kubelet::check_root(&required.kubelet_root)).await??;
    if required.protect_kernel_defaults {
        let read = |name: &str| std::fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok();
        spawn_blocking(move || check_tunables(read)).await??;
    }
    let address = required.kubelet_address;
    TcpListener::bind(address).await.map_err(|source| Error::Listen { address, source })
}

async fn check_runtime(socket: Option<PathBuf>, cni_plugins: bool) -> Result<(), Error> {
    if let Some(socket) = socket {
        let connected = UnixStream::connect(&socket).await;
        return connected.map(drop).map_err(|source| Error::RuntimeUnreachable { socket, source });
    }
    let found = spawn_blocking(skiff_containerd::required_programs).await?;
    let is_needed = |name| name != skiff_containerd::CNI_PLUGINS_NAME || cni_plugins;
    let missing = found.into_iter().filter(|(name, path)| path.is_none() && is_needed(*name));
    match missing.map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
        missing if missing.is_empty() => Ok(()),
        missing => Err(skiff_containerd::Error::MissingPrograms(missing).into()),
    }
}

fn check_tunables(read: impl Fn(&str) -> Option<String>) -> Result<(), Error> {
    let differs = |(name, wanted): &&(&str, &str)| read(name).is_none_or(|found| found.trim() != *wanted);
    let wrong: Vec<String> =
        KERNEL_TUNABLES.iter().filter(differs).map(|(name, wanted)| format!("{name}={wanted}")).collect();
    if wrong.is_empty() { Ok(()) } else { Err(Error::KernelTunables(wrong)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunables_that_differ_are_named_with_their_values() {
        let required = |name: &str| {
            KERNEL_TUNABLES.iter().find(|(known, _)| *known == name).map(|(_, value)| format!("{value}\n"))
        };
        check_tunables(required).unwrap();
        let error =
            check_tunables(|name| if name == "kernel.panic" { Some("0".to_owned()) } else { required(name) });
        assert!(error.unwrap_err().to_string().ends_with("sysctl -w kernel.panic=10"));
    }
}
