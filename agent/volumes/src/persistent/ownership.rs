//! Applies a pod's fsGroup to a persistent volume. Upstream: pkg/volume/volume_linux.go.

use std::ffi::CStr;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

use rustix::fs::{AtFlags, CWD, FileType, Gid, Mode, Stat, chmod, chownat, fstat};
use rustix::io::Errno;
use skiff_kube::core::Pod;
use skiff_kube::pod;

use super::{Cancel, MountWarning};
use crate::error::{Context, PathError, VolumeError};
use crate::mounts::open_path;
use crate::spec;
use crate::tree::{self, Visitor};

const FILE_MASK: u32 = 0o660;
/// With setgid, so that new files get the group too.
const DIR_MASK: u32 = 0o2770;

/// A pod's `fsGroup` and `fsGroupChangePolicy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FsGroup {
    /// The group.
    pub id: u32,
    /// A volume whose root has the group and mode already is left alone.
    pub on_root_mismatch: bool,
}

impl FsGroup {
    /// That of a pod, if it has one.
    pub fn of(pod: &Pod) -> Result<Option<Self>, VolumeError> {
        let context = pod::spec(pod).security_context.as_ref();
        let policy = context.and_then(|context| context.fs_group_change_policy.as_deref());
        Ok(spec::fs_group(pod)?.map(|id| Self { id, on_root_mismatch: policy == Some("OnRootMismatch") }))
    }

    fn owns(self, stat: &Stat) -> bool {
        stat.st_gid == self.id && stat.st_mode & mask(stat) == mask(stat)
    }
}

fn mask(stat: &Stat) -> u32 {
    match FileType::from_raw_mode(stat.st_mode) {
        FileType::Directory => DIR_MASK,
        FileType::Symlink => 0,
        _ => FILE_MASK,
    }
}

/// The root goes last, so that `OnRootMismatch` repeats a walk that was interrupted.
pub(super) fn set(dir: &Path, group: FsGroup, cancel: &Cancel) -> Result<Option<MountWarning>, PathError> {
    let mut change = Change { group, cancel, refusal: None };
    let mut run = || -> io::Result<()> {
        let root = tree::open_dir(CWD, dir)?;
        if !(group.on_root_mismatch && group.owns(&fstat(&root)?)) {
            tree::walk(&root, &mut change)?;
            change.leave(&root, c".")?;
        }
        Ok(())
    };
    run().context("apply fsGroup to", dir)?;
    Ok(change.refusal.map(|errno| MountWarning::Ownership(errno.into())))
}

struct Change<'a> {
    group: FsGroup,
    cancel: &'a Cancel,
    refusal: Option<Errno>,
}

impl Change<'_> {
    /// Works on a descriptor, since another pod may swap the entry for a link at any moment.
    fn open(&self, dir: &OwnedFd, name: &CStr) -> io::Result<Option<(OwnedFd, Stat)>> {
        self.cancel.check()?;
        match open_path(dir, name) {
            Err(Errno::NOENT) => Ok(None),
            Err(errno) => Err(errno.into()),
            Ok(file) => Ok(Some(fstat(&file).map(|stat| (file, stat))?)),
        }
    }

    /// As upstream, a file that cannot be changed, as on FAT or with the immutable flag, does not fail the mount.
    fn apply(&mut self, file: &OwnedFd, stat: &Stat) {
        if self.group.owns(stat) {
            return;
        }
        let mut changed = chownat(file, c"", None, Some(Gid::from_raw(self.group.id)), AtFlags::EMPTY_PATH);
        if mask(stat) != 0 {
            let mode = Mode::from_raw_mode(stat.st_mode & 0o7777 | mask(stat));
            changed = changed.and_then(|()| chmod(format!("/proc/self/fd/{}", file.as_raw_fd()), mode));
        }
        self.refusal = self.refusal.or(changed.err());
    }
}

impl Visitor for Change<'_> {
    const REMOVES: bool = false;

    fn entry(&mut self, dir: &OwnedFd, name: &CStr) -> io::Result<bool> {
        let Some((file, stat)) = self.open(dir, name)? else { return Ok(false) };
        if !tree::is_dir(&stat) {
            self.apply(&file, &stat);
        }
        Ok(tree::is_dir(&stat))
    }

    fn leave(&mut self, parent: &OwnedFd, name: &CStr) -> io::Result<()> {
        if let Some((file, stat)) = self.open(parent, name)? {
            self.apply(&file, &stat);
        }
        Ok(())
    }
}
