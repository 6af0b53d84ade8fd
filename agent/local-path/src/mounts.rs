//! Finds the mounts that keep a directory from being deleted. Upstream: `GetMountRefs` of `k8s.io/mount-utils`.

use std::collections::HashSet;
use std::fs;
use std::path::Path;

use rustix::io::Errno;
use skiff_cgroups::mountinfo;

use crate::directory::Directory;
use crate::error::{Context, Error};

/// Fails if something is mounted at or below a directory, or if it or a part of it is bind-mounted anywhere.
///
/// A hostPath volume is mounted only in its containers, so every mount namespace is searched.
pub(crate) fn check_unused(directory: &Directory) -> Result<(), Error> {
    let path = directory.path.clone();
    let mounts = mountinfo::read().context("list the mounts below", &path)?;
    if let Some(mount) = mounts.iter().find(|mount| mount.mount_point.starts_with(&path)) {
        return Err(Error::MountedBelow { path, mount_point: mount.mount_point.clone() });
    }
    let id = directory.mount_id()?;
    let own = mounts.iter().find(|mount| mount.id == id);
    let own =
        own.and_then(|own| Some((&own.device, own.root.join(path.strip_prefix(&own.mount_point).ok()?))));
    let (device, root) = own.ok_or(Errno::NOENT).context("find the mount of", &path)?;

    let (proc, mut seen) = (Path::new("/proc"), HashSet::new());
    for entry in fs::read_dir(proc).context("list", proc)? {
        let entry = entry.context("list", proc)?;
        let Some(pid) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        // Processes of one namespace see different mounts if their roots differ.
        let link = |name| fs::read_link(entry.path().join(name)).ok();
        let view = link("ns/mnt").zip(link("root"));
        if view.as_ref().is_some_and(|view| seen.contains(view)) {
            continue;
        }
        let mounts = match mountinfo::read_of(pid) {
            Err(error) if is_out_of_sight(&error) => continue,
            mounts => mounts.context("list the mounts of", &entry.path())?,
        };
        seen.extend(view);
        if let Some(mount) =
            mounts.into_iter().find(|mount| mount.device == *device && mount.root.starts_with(&root))
        {
            return Err(Error::BindMounted { path, mount_point: mount.mount_point, pid });
        }
    }
    Ok(())
}

/// The process has ended, or is hidden from an agent without root.
fn is_out_of_sight(error: &std::io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOENT | Errno::SRCH | Errno::INVAL | Errno::ACCESS | Errno::PERM)
    )
}
