//! Where things are in a pod's directory. Upstream: pkg/kubelet/kubelet_getters.go.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use crate::error::{Context, PathError};

pub(crate) const VOLUMES: &str = "volumes";
pub(crate) const PLUGIN_PREFIX: &str = "kubernetes.io~";
pub(crate) const SUB_PATHS: &str = "volume-subpaths";
pub(crate) const LOCAL: &str = "local-volume";
pub(crate) const NFS: &str = "nfs";
/// The plugins whose volumes are not the pod's own storage.
const PERSISTENT: [&str; 3] = [LOCAL, NFS, "csi"];

/// Whether a name of a volume or container is an RFC 1123 label, and so is safe as a directory's name.
pub(crate) fn is_dns_label(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && !name.starts_with('-')
        && !name.ends_with('-')
}

pub(crate) fn plugin_dir(pod_dir: &Path, plugin: &str) -> PathBuf {
    pod_dir.join(VOLUMES).join(format!("{PLUGIN_PREFIX}{plugin}"))
}

pub(crate) fn volume_dir(pod_dir: &Path, plugin: &str, name: &str) -> PathBuf {
    plugin_dir(pod_dir, plugin).join(name)
}

/// The link to the device of a volume in volumeMode Block.
pub(crate) fn device_link(pod_dir: &Path, plugin: &str, name: &str) -> PathBuf {
    pod_dir.join("volumeDevices").join(format!("{PLUGIN_PREFIX}{plugin}")).join(name)
}

/// An empty file that exists once a mount has its options and ownership.
pub(crate) fn ready_file(pod_dir: &Path, plugin: &str, name: &str) -> PathBuf {
    pod_dir.join("plugins").join(format!("{PLUGIN_PREFIX}{plugin}")).join(name).join("ready")
}

pub(crate) fn sub_path_target(pod_dir: &Path, volume: &str, container: &str, index: usize) -> PathBuf {
    pod_dir.join(SUB_PATHS).join(volume).join(container).join(index.to_string())
}

/// Creates the directories above `path`. They keep the node's users out of volumes, which are open to all.
pub(crate) fn create_parents(path: &Path) -> Result<(), PathError> {
    let Some(parent) = path.parent() else { return Ok(()) };
    fs::DirBuilder::new().recursive(true).mode(0o750).create(parent).context("create", parent)
}

/// A pod's directory as the mount table spells it. A link in its own place is not followed.
pub(crate) fn resolve(pod_dir: &Path) -> io::Result<PathBuf> {
    let absolute = std::path::absolute(pod_dir)?;
    let (parent, name) = absolute.parent().zip(absolute.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(parent.canonicalize()?.join(name))
}

/// The names and directories of the volumes in a pod's directory, sorted by name, without persistent ones. Blocks.
pub fn volume_dirs(pod_dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let mut volumes = Vec::new();
    for (_, plugin) in folders(&pod_dir.join(VOLUMES))? {
        if PERSISTENT.iter().any(|persistent| plugin == plugin_dir(pod_dir, persistent)) {
            continue;
        }
        volumes.extend(folders(&plugin)?.into_iter().filter(|(name, _)| is_dns_label(name)));
    }
    volumes.sort();
    Ok(volumes)
}

fn folders(dir: &Path) -> io::Result<Vec<(String, PathBuf)>> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut folders = Vec::new();
    for entry in entries {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            folders.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
        }
    }
    Ok(folders)
}
