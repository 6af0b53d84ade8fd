//! Removes a pod's directory, but for what was written into a bare mount point: that is the only copy.
//!
//! Upstream: `removeOrphanedPodVolumeDirs` in pkg/kubelet/kubelet_volumes.go.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::layout::{PLUGIN_PREFIX, SUB_PATHS, VOLUMES};
use crate::tree;

/// The plugins whose files end with the pod. Any other may be persistent: K3s's kubelet has more than this one.
const EPHEMERAL: [&str; 6] = ["configmap", "downward-api", "empty-dir", "git-repo", "projected", "secret"];

enum Role {
    /// It goes with all below it.
    Ephemeral,
    AboveMountPoints,
    MountPoint,
}

/// `parts` is a path in a pod's directory.
fn role(parts: &[&str]) -> Role {
    match *parts {
        [] | [VOLUMES] | [SUB_PATHS] | [SUB_PATHS, _] | [SUB_PATHS, _, _] => Role::AboveMountPoints,
        [SUB_PATHS, ..] => Role::MountPoint,
        [VOLUMES, plugin, ..] => match (plugin.strip_prefix(PLUGIN_PREFIX), &parts[2..]) {
            (Some(plugin), _) if EPHEMERAL.contains(&plugin) => Role::Ephemeral,
            (_, []) | (Some("csi"), [_]) => Role::AboveMountPoints,
            (Some("csi"), [_, name]) if name.starts_with("vol_data.") => Role::Ephemeral,
            _ => Role::MountPoint,
        },
        _ => Role::Ephemeral,
    }
}

/// For a directory below which nothing is mounted. Gives the mount points that it has kept, sorted. Blocks.
pub(crate) fn remove_pod_dir(pod_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut kept = remove(pod_dir, &[])?;
    kept.sort();
    Ok(kept)
}

fn remove(path: &Path, parts: &[&str]) -> io::Result<Vec<PathBuf>> {
    let mut kept = Vec::new();
    let found = match path.symlink_metadata() {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(kept),
        found => found?,
    };
    match role(parts) {
        Role::AboveMountPoints if found.is_dir() => {
            for entry in fs::read_dir(path)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                kept.extend(remove(&entry.path(), &[parts, &[name.as_str()]].concat())?);
            }
            if kept.is_empty() {
                fs::remove_dir(path)?;
            }
        }
        Role::MountPoint if found.is_dir() => match fs::remove_dir(path) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => kept.push(path.to_owned()),
            removed => removed?,
        },
        Role::MountPoint if found.is_file() && found.len() > 0 => kept.push(path.to_owned()),
        _ => tree::remove(path)?,
    }
    Ok(kept)
}
