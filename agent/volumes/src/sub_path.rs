//! subPath mounts. Upstream: pkg/volume/util/subpath.
//!
//! The pod may change its volume at any moment. So the kernel is never asked to follow a link or `..` in
//! it: each part is opened in the directory that is already open, links are resolved here, and the descriptor
//! at the end is bound, not a path. `openat2` would refuse absolute links that stay in the volume.

use std::ffi::{OsStr, OsString};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path};
use std::{fs, io};

use rustix::fs::{CWD, FileType, Mode, fchmod, fstat, lstat, mkdirat, readlinkat};
use rustix::io::Errno;

use crate::error::{Context, SubPathCause};
use crate::mounts::{self, open_path};
use crate::{layout, tree};

/// As many links as the kernel follows in one path.
const MAX_LINKS: usize = 40;
/// Each level holds a descriptor.
const MAX_DEPTH: usize = 128;

/// Makes `target` a bind mount of what `sub_path` is in `volume` now.
pub(crate) fn bind(volume: &Path, sub_path: &Path, target: &Path) -> Result<(), SubPathCause> {
    let source = open(volume, sub_path)?;
    let stat = fstat(&source).context("inspect", sub_path)?;
    if let Ok(found) = lstat(target) {
        if mounts::is_mount_point(target).context("inspect", target)? {
            if tree::identity(&found) == tree::identity(&stat) {
                return Ok(());
            }
            mounts::isolate(target)?;
            mounts::detach(target)?;
        }
        // One of the right type is mounted over: it may hold what was written while its mount was lost.
        if tree::is_dir(&found) != tree::is_dir(&stat) || target.is_symlink() {
            let removed = if tree::is_dir(&found) { fs::remove_dir(target) } else { fs::remove_file(target) };
            removed.context("remove", target)?;
        }
    }
    if !target.exists() {
        layout::create_parents(target)?;
        let created =
            if tree::is_dir(&stat) { fs::create_dir(target) } else { fs::File::create_new(target).map(drop) };
        created.context("create", target)?;
    }
    let descriptor = format!("/proc/self/fd/{}", source.as_raw_fd());
    Ok(rustix::mount::mount_bind(descriptor, target).context("bind", target)?)
}

/// A part of a path that is yet to be opened.
struct Step {
    name: OsString,
    /// What the subPath names is created if it is missing; what a link names is not.
    create: bool,
}

/// The steps of a relative path, the first one last.
fn steps(path: &Path, create: bool) -> impl Iterator<Item = Step> {
    let parts = path.components().rev().filter(|part| *part != Component::CurDir);
    parts.map(move |part| Step { name: part.as_os_str().to_owned(), create })
}

fn open(volume: &Path, sub_path: &Path) -> Result<OwnedFd, SubPathCause> {
    let path = volume.join(sub_path);
    // The links above the volume are the node's, and are trusted.
    let real_volume = volume.canonicalize().context("resolve", volume)?;
    let root = open_path(CWD, &real_volume).context("open", volume)?;
    let mode = Mode::from_raw_mode(fstat(&root).context("inspect", volume)?.st_mode & 0o7777);
    let mut pending: Vec<_> = steps(sub_path, true).collect();
    let mut opened: Vec<OwnedFd> = Vec::new();
    let mut links = 0;
    while let Some(step) = pending.pop() {
        if step.name == ".." {
            if opened.pop().is_none() && real_volume.parent().is_some() {
                return Err(SubPathCause::Outside);
            }
            continue;
        }
        if opened.len() == MAX_DEPTH {
            Err::<(), _>(Errno::NAMETOOLONG).context("open", &path)?;
        }
        let dir = opened.last().unwrap_or(&root);
        let file = match open_path(dir, &step.name) {
            Err(Errno::NOENT) if step.create => create(dir, &step.name, mode).context("create", &path)?,
            file => file.context("open", &path)?,
        };
        if FileType::from_raw_mode(fstat(&file).context("inspect", &path)?.st_mode) != FileType::Symlink {
            opened.push(file);
            continue;
        }
        links += 1;
        if links > MAX_LINKS {
            Err::<(), _>(Errno::LOOP).context("open", &path)?;
        }
        let link = readlinkat(&file, c"", Vec::new()).context("open", &path)?;
        let mut link = Path::new(OsStr::from_bytes(link.as_bytes()));
        if link.is_absolute() {
            let inside = link.strip_prefix(&real_volume).or_else(|_| link.strip_prefix(volume));
            link = inside.map_err(|_| SubPathCause::Outside)?;
            opened.clear();
        }
        pending.extend(steps(link, false));
    }
    Ok(opened.pop().unwrap_or(root))
}

/// Creates a directory with exactly `mode`, and opens it, or what got there first.
fn create(dir: &OwnedFd, name: &OsStr, mode: Mode) -> io::Result<OwnedFd> {
    match mkdirat(dir, name, mode) {
        Err(Errno::EXIST) => return Ok(open_path(dir, name)?),
        created => created?,
    }
    let folder = tree::open_dir(dir, name)?;
    fchmod(&folder, mode)?;
    Ok(folder)
}
