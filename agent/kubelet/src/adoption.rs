//! Takes over the root directory of upstream's kubelet, whose layout is this one's: pods keep their emptyDirs.

use std::collections::HashMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use crate::KubeletError;

/// A file that upstream's kubelet always keeps in its root directory, and this one never.
pub(crate) const UPSTREAM_STATE: &str = "cpu_manager_state";
/// Upstream's kubelet listens on these in its root directory, and leaves them behind when it ends.
const SOCKETS: [&str; 2] = ["pod-resources/kubelet.sock", "device-plugins/kubelet.sock"];

/// Why a root directory cannot be adopted, or not yet.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptionError {
    /// Its kubelet listens on this socket.
    #[error("another kubelet listens on {0}: stop and disable its service, then run k3s-killall.sh")]
    KubeletRuns(PathBuf),
    /// One of its pods would run twice, on the same volumes.
    #[error("pod {uid} of another kubelet still runs, as process {pid}: run k3s-killall.sh, or reboot")]
    PodRuns {
        /// The pod's UID.
        uid: String,
        /// One of its processes.
        pid: u32,
    },
    /// A directory cannot be read or changed.
    #[error("cannot use {0}: {1}")]
    File(PathBuf, io::Error),
}

/// Fails where a root directory is that of upstream's kubelet, beside which nothing of a node is to start. It blocks.
pub fn check_root(root: &Path) -> Result<(), KubeletError> {
    if root.join(UPSTREAM_STATE).exists() { Err(KubeletError::ForeignRoot(root.to_owned())) } else { Ok(()) }
}

/// Makes [`check_root`] accept the directory of an upstream kubelet that has ended with all its pods.
///
/// Only for the node that succeeds it in the same cluster: any other would remove those pods' directories. It blocks.
pub fn adopt_root(root: &Path) -> Result<(), AdoptionError> {
    adopt(root, Path::new("/proc"))
}

fn adopt(root: &Path, proc: &Path) -> Result<(), AdoptionError> {
    let state = root.join(UPSTREAM_STATE);
    if !state.exists() {
        return Ok(());
    }
    if let Some(socket) =
        SOCKETS.iter().map(|name| root.join(name)).find(|path| UnixStream::connect(path).is_ok())
    {
        return Err(AdoptionError::KubeletRuns(socket));
    }
    check_pods(root, proc)?;
    // Upstream's kubelet writes a new one if it returns, and so the directory is checked again.
    fs::rename(&state, state.with_extension("adopted")).map_err(|error| AdoptionError::File(state, error))?;
    tracing::info!(folder = %root.display(), "adopted the root folder of the former kubelet");
    Ok(())
}

/// Looks for processes by their cgroup, since the pods' runtime has ended with K3s.
fn check_pods(root: &Path, proc: &Path) -> Result<(), AdoptionError> {
    // The systemd driver spells a UID with underscores.
    let pods: HashMap<String, String> =
        names(&root.join("pods"))?.into_iter().map(|uid| (uid.replace('-', "_"), uid)).collect();
    for pid in names(proc)?.iter().filter_map(|name| name.parse::<u32>().ok()) {
        let cgroups =
            fs::read_to_string(proc.join(format!("{pid}/cgroup"))).unwrap_or_default().replace('-', "_");
        if let Some(uid) =
            cgroups.split(['/', '.', '\n']).find_map(|part| pods.get(part.rsplit_once("pod")?.1))
        {
            return Err(AdoptionError::PodRuns { uid: uid.clone(), pid });
        }
    }
    Ok(())
}

fn names(dir: &Path) -> Result<Vec<String>, AdoptionError> {
    match fs::read_dir(dir) {
        Ok(entries) => {
            Ok(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()).collect())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(AdoptionError::File(dir.to_owned(), error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_still_runs_is_found_under_either_cgroup_driver() {
        let dir = tempfile::tempdir().unwrap();
        let (root, proc) = (dir.path().join("kubelet"), dir.path().join("proc"));
        fs::create_dir_all(root.join("pods/a-1")).and(fs::create_dir_all(proc.join("7"))).unwrap();
        fs::write(root.join(UPSTREAM_STATE), "{}").unwrap();
        let beside = |cgroup: &str| {
            fs::write(proc.join("7/cgroup"), cgroup).unwrap();
            adopt(&root, &proc)
        };
        for cgroup in [
            "5:cpu:/\n4:memory:/kubepods/besteffort/poda-1/c\n",
            "0::/kubepods.slice/kubepods-poda_1.slice/cri-containerd-c.scope\n",
        ] {
            assert!(matches!(beside(cgroup), Err(AdoptionError::PodRuns { pid: 7, .. })), "{cgroup}");
            assert!(check_root(&root).is_err());
        }
        beside("0::/kubepods/poda-12/c\n").unwrap();
        check_root(&root).unwrap();
        // From now on its pods are this kubelet's.
        beside("0::/kubepods/poda-1/c\n").unwrap();
    }
}
