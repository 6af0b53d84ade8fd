//! What must be there before a node makes anything: good flags, root, a runtime, the kubelet's port.

use std::net::SocketAddr;

use skiff_agent::ClusterSettings;
use skiff_agent::join::Node;
use tokio::net::{TcpListener, UnixStream};

use super::options::Config;
use super::{Fault, Options, programs};
use crate::datastore::blocking;

/// The kernel's tunables as upstream's kubelet wants them. Upstream: `setupKernelTunables` of `pkg/kubelet/cm`.
const TUNABLES: [(&str, &str); 6] = [
    ("vm.overcommit_memory", "1"),
    ("vm.panic_on_oom", "0"),
    ("kernel.panic", "10"),
    ("kernel.panic_on_oops", "1"),
    ("kernel.keys.root_maxkeys", "1000000"),
    ("kernel.keys.root_maxbytes", "25000000"),
];

/// Checks that a node could start, and leaves nothing behind.
///
/// # Errors
/// What is missing.
pub(crate) async fn check(options: &Options, node: &Node, cluster: &ClusterSettings) -> Result<(), Fault> {
    prepare(options, node, cluster).await.map(drop)
}

/// The node's settings, and the kubelet's port. That comes before containerd, since it tells of
/// another kubelet on the host, whose folders and cgroups must be left alone.
pub(super) async fn prepare(
    options: &Options,
    node: &Node,
    cluster: &ClusterSettings,
) -> Result<(Config, TcpListener), Fault> {
    let config = options.config(node, cluster).map_err(Fault::Permanent)?;
    if !rustix::process::geteuid().is_root() {
        return Err(Fault::Permanent(
            "that needs root; start skiff with sudo, or start a server with --disable-agent".to_owned(),
        ));
    }
    runtime(&config).await.map_err(Fault::Temporary)?;
    let root = config.kubelet.root_dir.clone();
    blocking(move || skiff_kubelet::check_root(&root).map_err(|error| error.to_string()))
        .await
        .map_err(Fault::Temporary)?;
    if config.protect_kernel_defaults {
        let read = |name: &str| std::fs::read_to_string(format!("/proc/sys/{}", name.replace('.', "/"))).ok();
        blocking(move || tunables(read)).await.map_err(Fault::Temporary)?;
    }
    let address = SocketAddr::new(config.kubelet.address, config.kubelet.port);
    let listener = TcpListener::bind(address).await.map_err(|error| {
        Fault::Temporary(format!(
            "the kubelet cannot listen on {address}: {error}; stop the other kubelet, or set --bind-address or \
             --kubelet-arg=port=N"
        ))
    })?;
    Ok((config, listener))
}

async fn runtime(config: &Config) -> Result<(), String> {
    if let Some(socket) = &config.runtime_socket {
        return UnixStream::connect(socket).await.map(drop).map_err(|error| {
            let socket = socket.display();
            format!(
                "failed to connect to the container runtime at {socket}: {error}; start it, or correct \
                 --container-runtime-endpoint"
            )
        });
    }
    let found = blocking(|| Ok(programs::runtime())).await?;
    let is_needed = |name| name != programs::CNI || config.network.is_some();
    let missing = found.into_iter().filter(|(name, path)| path.is_none() && is_needed(*name));
    match missing.map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
        missing if missing.is_empty() => Ok(()),
        missing => Err(skiff_containerd::Error::MissingPrograms(missing).to_string()),
    }
}

fn tunables(read: impl Fn(&str) -> Option<String>) -> Result<(), String> {
    let differs = |(name, wanted): &&(&str, &str)| read(name).is_none_or(|found| found.trim() != *wanted);
    let wrong: Vec<String> =
        TUNABLES.iter().filter(differs).map(|(name, wanted)| format!("{name}={wanted}")).collect();
    match wrong.is_empty() {
        true => Ok(()),
        false => Err(format!(
            "--protect-kernel-defaults requires different kernel tunables; run sysctl -w {}",
            wrong.join(" ")
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tunables_that_differ_are_named_with_their_values() {
        let wanted = |name: &str| {
            TUNABLES.iter().find(|(known, _)| *known == name).map(|(_, value)| format!("{value}\n"))
        };
        assert_eq!(tunables(wanted), Ok(()));
        let error = tunables(|name| if name == "kernel.panic" { Some("0".to_owned()) } else { wanted(name) });
        assert!(error.unwrap_err().ends_with("sysctl -w kernel.panic=10"));
    }
}
