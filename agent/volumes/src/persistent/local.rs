//! Local PersistentVolumes. Upstream: pkg/volume/local.

use std::fs;
use std::os::unix::fs::{FileTypeExt, MetadataExt, symlink};
use std::path::{Path, PathBuf};

use rustix::fs::{StatVfsMountFlags, statvfs};
use rustix::mount::{MountFlags, mount_bind, mount_remount};
use skiff_kube::core::LocalVolumeSource;

use super::{Cancel, MountOptions, MountWarning, Mounted, Target, absolute, device, ownership};
use crate::error::{Context, VolumeError};
use crate::layout;

const ATIME: MountFlags = MountFlags::NOATIME.union(MountFlags::RELATIME).union(MountFlags::STRICTATIME);

pub(super) fn set_up(
    target: &Target,
    source: &LocalVolumeSource,
    options: &MountOptions,
    cancel: &Cancel,
) -> Result<Mounted, VolumeError> {
    let path = absolute("local path", &source.path)?;
    target.mount_once(options.is_read_only(), || {
        let kind = fs::metadata(&path).context("find", &path)?.file_type();
        cancel.check().context("mount", &path)?;
        let mut warnings = Vec::new();
        if kind.is_dir() {
            warnings.extend(bind(&path, &target.dir, options)?);
        } else if kind.is_block_device() {
            device::format_and_mount(&path, source.fs_type.as_deref(), &target.dir, options, cancel)?;
        } else {
            return Err(VolumeError::LocalPathType { path, expected: "directory or block device" });
        }
        if let Some(group) = options.fs_group.filter(|_| !options.is_read_only()) {
            if is_in_use_by_another_pod(target) {
                let found = fs::metadata(&target.dir).context("inspect", &target.dir)?.gid();
                let requested = group.id;
                warnings.extend(
                    (found != requested).then_some(MountWarning::AlreadyMounted { requested, found }),
                );
            } else {
                warnings.extend(ownership::set(&target.dir, group, cancel)?);
            }
        }
        Ok(warnings)
    })
}

pub(super) fn expand(
    target: &Target,
    source: &LocalVolumeSource,
    cancel: &Cancel,
) -> Result<(), VolumeError> {
    let path = absolute("local path", &source.path)?;
    let kind = fs::metadata(&path).context("find", &path)?.file_type();
    if kind.is_dir() {
        Ok(())
    } else if !kind.is_block_device() {
        Err(VolumeError::LocalPathType { path, expected: "directory or block device" })
    } else if target.is_mounted()? {
        device::grow(&path, &target.dir, cancel)
    } else {
        Err(VolumeError::Device { path, reason: "is not mounted".to_owned() })
    }
}

pub(super) fn raw_device(source: &LocalVolumeSource) -> Result<PathBuf, VolumeError> {
    let path = absolute("local path", &source.path)?;
    if !fs::metadata(&path).context("find", &path)?.file_type().is_block_device() {
        return Err(VolumeError::LocalPathType { path, expected: "block device" });
    }
    Ok(path.canonicalize().context("resolve", &path)?)
}

pub(super) fn map_device(target: &Target, source: &LocalVolumeSource) -> Result<PathBuf, VolumeError> {
    let device = raw_device(source)?;
    let link = layout::device_link(&target.pod_dir, layout::LOCAL, &target.name);
    match fs::read_link(&link) {
        Ok(old) if old == device => return Ok(device),
        // A reboot may give the disk another name.
        Ok(_) => fs::remove_file(&link).context("remove", &link)?,
        Err(_) => layout::create_parents(&link)?,
    }
    symlink(&device, &link).context("create", &link)?;
    Ok(device)
}

fn is_in_use_by_another_pod(own: &Target) -> bool {
    let pods = own.pod_dir.parent().and_then(|pods| fs::read_dir(pods).ok());
    pods.into_iter().flatten().flatten().any(|pod| {
        let other = Target::new(&pod.path(), layout::LOCAL, &own.name);
        other.ready_file.exists() && other.is_mounted().unwrap_or(false)
    })
}

/// Options only add to the restrictions of the directory's own mount.
fn bind(source: &Path, target: &Path, options: &MountOptions) -> Result<Option<MountWarning>, VolumeError> {
    mount_bind(source, target).context("bind", source)?;
    let mut flags = if options.is_read_only() { MountFlags::RDONLY } else { MountFlags::empty() };
    let mut ignored = Vec::new();
    for option in options.each() {
        flags = match option {
            "defaults" | "bind" | "rw" | "ro" => flags,
            "nosuid" => flags | MountFlags::NOSUID,
            "nodev" => flags | MountFlags::NODEV,
            "noexec" => flags | MountFlags::NOEXEC,
            "nosymfollow" => flags | MountFlags::NOSYMFOLLOW,
            "nodiratime" => flags | MountFlags::NODIRATIME,
            "noatime" => flags.difference(ATIME) | MountFlags::NOATIME,
            "relatime" => flags.difference(ATIME) | MountFlags::RELATIME,
            "strictatime" => flags.difference(ATIME) | MountFlags::STRICTATIME,
            other => {
                ignored.push(other.to_owned());
                flags
            }
        };
    }
    if !flags.is_empty() {
        let inherited = statvfs(target).context("inspect", source)?.f_flag;
        for (has, keep) in [
            (StatVfsMountFlags::RDONLY, MountFlags::RDONLY),
            (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
            (StatVfsMountFlags::NODEV, MountFlags::NODEV),
            (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
        ] {
            flags.set(keep, flags.contains(keep) || inherited.contains(has));
        }
        mount_remount(target, flags | MountFlags::BIND, c"").context("set the mount options of", source)?;
    }
    Ok((!ignored.is_empty()).then_some(MountWarning::IgnoredOptions(ignored)))
}
