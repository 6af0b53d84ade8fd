//! Symbolic links at K3s's paths, which charts and scripts spell out. Nothing that exists is replaced.
//!
//! Every target has `skiff/` in it, by which the uninstall script knows the links.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::Path;

use tracing::{debug, warn};

use crate::config::{Config, PRIVATE_REGISTRY, STATE_DIR};

pub(crate) const DATA_DIR: &str = "/var/lib/rancher/k3s";
const KUBECONFIG: &str = "/etc/rancher/k3s/k3s.yaml";
const REGISTRIES: &str = "/etc/rancher/k3s/registries.yaml";
/// With another data directory, K3s's paths would be below that too.
const OWN_DATA_DIR: &str = "/var/lib/skiff";
const OWN_KUBECONFIGS: [&str; 2] = ["/etc/skiff/skiff.yaml", "/var/lib/skiff/server/cred/admin.kubeconfig"];

/// Links `k3s.yaml`, the manifests directory and `node-token`, if `server_dir` is in the default data directory.
/// `kubeconfig_copy` is where a copy of the admin kubeconfig is written. Blocks.
pub fn link_k3s_server_paths(server_dir: &Path, kubeconfig_copy: Option<&Path>) {
    if !links_data_of(server_dir) {
        return;
    }
    for name in ["manifests", "node-token"] {
        link(&Path::new(DATA_DIR).join("server").join(name), &server_dir.join(name));
    }
    let (path, [copy, admin]) = (Path::new(KUBECONFIG), OWN_KUBECONFIGS.map(Path::new));
    // A copy at K3s's own path needs no link.
    let target =
        (kubeconfig_copy != Some(path)).then_some(if kubeconfig_copy == Some(copy) { copy } else { admin });
    if fs::read_link(path).is_ok_and(|old| [copy, admin].contains(&&*old) && Some(&*old) != target) {
        let _ = fs::remove_file(path);
    }
    if let Some(target) = target {
        link(path, target);
    }
}

/// Links containerd's socket, data and configuration, and the CNI's directories. Blocks.
pub(crate) fn link_node_paths(config: &Config, cni_bin_dir: &Path) {
    if config.state_dir != Path::new(STATE_DIR) {
        return;
    }
    // Relative, for pods that mount the host's /run elsewhere.
    link(Path::new("/run/k3s/containerd"), Path::new("../skiff/containerd"));
    let registries = &config.private_registry;
    if registries == Path::new(PRIVATE_REGISTRY) && !registries.exists() && Path::new(REGISTRIES).exists() {
        warn!("{REGISTRIES} is not read: move it to {PRIVATE_REGISTRY}, or name it in --private-registry");
    }
    if !links_data_of(&config.agent_dir) {
        return;
    }
    let k3s = Path::new(DATA_DIR);
    let cni = (!config.external_cni).then_some("etc/cni");
    for name in ["containerd", "images", "etc/containerd"].into_iter().chain(cni) {
        link(&k3s.join("agent").join(name), &config.agent_dir.join(name));
    }
    if cni.is_some() {
        // By way of a link of ours, since the plugins may be elsewhere at the next start.
        let current = config.state_dir.join("cni-bin");
        let _ = fs::remove_file(&current);
        link(&current, cni_bin_dir);
        ["data/cni", "data/current/bin"].iter().for_each(|name| link(&k3s.join(name), &current));
    }
}

/// The data of a real K3s stays as it is, for the way back.
fn links_data_of(dir: &Path) -> bool {
    let signs = ["server/tls", "agent/client-ca.crt", "data/.lock"];
    dir.parent() == Some(Path::new(OWN_DATA_DIR))
        && !signs.iter().any(|sign| Path::new(DATA_DIR).join(sign).exists())
}

fn link(path: &Path, target: &Path) {
    let parent = path.parent().unwrap_or(path);
    match DirBuilder::new().recursive(true).mode(0o755).create(parent).and_then(|()| symlink(target, path)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            if !path.is_symlink() && path.canonicalize().ok() != parent.join(target).canonicalize().ok() {
                warn!("{} is not used; remove it to get a link to {}", path.display(), target.display());
            }
        }
        // A read-only /etc is no fault.
        Err(error) => debug!(path = %path.display(), %error, "cannot link a path of K3s"),
        Ok(()) => {}
    }
}
