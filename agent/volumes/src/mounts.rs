//! Finds and undoes mounts. Upstream: k8s.io/mount-utils.

use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, Mode, OFlags, StatxFlags, openat, statx};
use rustix::mount::{MountPropagationFlags, UnmountFlags, mount_change, unmount};
use skiff_cgroups::mountinfo;

use crate::error::{Context, PathError};
use crate::layout;

/// A mount that another covers can be reached only in a later round.
const MAX_ROUNDS: usize = 16;

/// Opens a file of any type, a link too, without reading it.
pub(crate) fn open_path(dir: impl AsFd, name: impl rustix::path::Arg) -> rustix::io::Result<OwnedFd> {
    openat(dir, name, OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
}

/// The mount that a file is on. Unlike the device number, it tells a bind mount from its source.
pub(crate) fn mount_id(file: &OwnedFd) -> io::Result<u64> {
    match statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID) {
        Ok(stat) if stat.stx_mask & StatxFlags::MNT_ID.bits() != 0 => Ok(stat.stx_mnt_id),
        _ => mount_id_before_linux_5_8(file),
    }
}

fn mount_id_before_linux_5_8(file: &OwnedFd) -> io::Result<u64> {
    let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", file.as_raw_fd()))?;
    let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
    id.ok_or_else(|| io::Error::other("the kernel reports no mount IDs"))
}

pub(crate) fn is_mount_point(path: &Path) -> io::Result<bool> {
    let parent = open_path(CWD, path.with_file_name("."))?;
    Ok(mount_id(&open_path(CWD, path)?)? != mount_id(&parent)?)
}

/// Stops unmounts at or below `path` from propagating to where it was bound from.
///
/// The bind mount of a local volume, or of a hostPath's subPath, is a peer of the node's own mount. Unmounting
/// a disk that propagated into it would unmount that disk on the node.
pub(crate) fn isolate(path: &Path) -> Result<(), PathError> {
    mount_change(path, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC).context("isolate", path)
}

/// Lazily, so that a process that has a file open, such as one that measures disk usage, is no obstacle.
pub(crate) fn detach(path: &Path) -> Result<(), PathError> {
    unmount(path, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW).context("unmount", path)
}

/// Unmounts all at or below `dir` in a pod's directory, which has no link in its path.
pub(crate) fn unmount_all(pod_dir: &Path, dir: &Path) -> Result<(), PathError> {
    let binds = [pod_dir.join(layout::SUB_PATHS), layout::plugin_dir(pod_dir, layout::LOCAL)];
    let is_bind = |point: &Path| binds.iter().any(|parent| point.starts_with(parent));
    let mut failure = None;
    for _ in 0..MAX_ROUNDS {
        let table = mountinfo::read().context("list the mounts below", dir)?;
        let mut points: Vec<_> = table.into_iter().map(|mount| mount.mount_point).collect();
        points.retain(|point| point.starts_with(dir));
        if points.is_empty() {
            return Ok(());
        }
        points.sort();
        // A bind mount goes in one piece, with what is mounted below it.
        points.dedup_by(|below, top| is_bind(top) && below.starts_with(top));
        for point in points.iter().rev() {
            let isolated = if is_bind(point) { isolate(point) } else { Ok(()) };
            failure = isolated.and_then(|()| detach(point)).err().or(failure);
        }
    }
    failure.map_or_else(|| Err(rustix::io::Errno::BUSY).context("unmount all below", dir), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_to_a_mount_id_agree() {
        let [root, proc] = ["/", "/proc"].map(|path| open_path(CWD, path).unwrap());
        assert_eq!(mount_id(&proc).unwrap(), mount_id_before_linux_5_8(&proc).unwrap());
        assert_ne!(mount_id_before_linux_5_8(&root).unwrap(), mount_id_before_linux_5_8(&proc).unwrap());
    }
}
