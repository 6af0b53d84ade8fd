//! Measures and removes trees that pods made. Upstream: pkg/volume/util/fs and pkg/util/removeall.
//!
//! The walk follows no link and enters no other mount. It does not recurse and builds no path; whatever
//! the depth, it holds three descriptors, and at most [`BATCH`] names for each level.

use std::collections::HashSet;
use std::ffi::{CStr, CString};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;
use std::{fs, io};

use rustix::fs::{AtFlags, CWD, FileType, Mode, OFlags, RawDir, SeekFrom, Stat};
use rustix::fs::{fstat, openat, seek, statat, unlinkat};
use rustix::io::Errno;

use crate::mounts::{is_mount_point, mount_id};

/// How many subfolders are noted before they are visited.
const BATCH: usize = 256;
/// How often a walk finds its way again after a directory was moved under it.
const MAX_RECOVERIES: usize = 64;
/// How many files with several links are remembered. Further ones count once for each link.
const MAX_HARD_LINKS: usize = 1 << 16;

/// What a tree takes on its filesystem.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct DiskUsage {
    /// Allocated bytes.
    pub bytes: u64,
    /// Files, directories and links.
    pub inodes: u64,
}

/// Measures `path` and all below it on the same mount, as `du -x` does. It may change meanwhile. Blocks.
pub fn disk_usage(path: &Path) -> io::Result<DiskUsage> {
    let stat = rustix::fs::lstat(path)?;
    let mut measure = Measure { root: stat, usage: DiskUsage::default(), hard_links: HashSet::new() };
    if is_dir(&stat) {
        walk(&open_dir(CWD, path)?, &mut measure)?;
    } else {
        measure.add(&stat);
    }
    Ok(measure.usage)
}

/// Removes a file or a tree, if it is there. Fails at a mount. Blocks.
pub fn remove(path: &Path) -> io::Result<()> {
    match rustix::fs::unlink(path) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(Errno::ISDIR) if is_mount_point(path)? => Err(still_mounted()),
        Err(Errno::ISDIR) => walk(&open_dir(CWD, path)?, &mut Remove).and_then(|()| fs::remove_dir(path)),
        Err(errno) => Err(errno.into()),
    }
}

fn still_mounted() -> io::Error {
    io::Error::new(io::ErrorKind::ResourceBusy, "something is mounted at or below it")
}

pub(crate) trait Visitor {
    /// Whether visited entries disappear, so that a directory is read on from its start.
    const REMOVES: bool;
    /// Visits an entry, and says whether it is a directory to descend into.
    fn entry(&mut self, dir: &OwnedFd, name: &CStr) -> io::Result<bool>;
    /// Visits a directory before its entries.
    fn enter(&mut self, _stat: &Stat) {}
    /// Visits a directory after its entries.
    fn leave(&mut self, _parent: &OwnedFd, _name: &CStr) -> io::Result<()> {
        Ok(())
    }
}

struct Remove;

impl Visitor for Remove {
    const REMOVES: bool = true;

    fn entry(&mut self, dir: &OwnedFd, name: &CStr) -> io::Result<bool> {
        match unlinkat(dir, name, AtFlags::empty()) {
            Ok(()) | Err(Errno::NOENT) => Ok(false),
            Err(Errno::ISDIR) => Ok(true),
            Err(errno) => Err(errno.into()),
        }
    }

    fn leave(&mut self, parent: &OwnedFd, name: &CStr) -> io::Result<()> {
        match unlinkat(parent, name, AtFlags::REMOVEDIR) {
            Ok(()) | Err(Errno::NOENT) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    }
}

struct Measure {
    root: Stat,
    usage: DiskUsage,
    hard_links: HashSet<u64>,
}

impl Measure {
    fn add(&mut self, stat: &Stat) {
        self.usage.bytes = self.usage.bytes.saturating_add((stat.st_blocks as u64).saturating_mul(512));
        self.usage.inodes += 1;
    }
}

impl Visitor for Measure {
    const REMOVES: bool = false;

    fn entry(&mut self, dir: &OwnedFd, name: &CStr) -> io::Result<bool> {
        let stat = match statat(dir, name, AtFlags::SYMLINK_NOFOLLOW) {
            Err(Errno::NOENT) => return Ok(false),
            stat => stat?,
        };
        if is_dir(&stat) {
            return Ok(true);
        }
        if stat.st_dev == self.root.st_dev && !self.hard_links.contains(&stat.st_ino) {
            if stat.st_nlink > 1 && self.hard_links.len() < MAX_HARD_LINKS {
                self.hard_links.insert(stat.st_ino);
            }
            self.add(&stat);
        }
        Ok(false)
    }

    fn enter(&mut self, stat: &Stat) {
        self.add(stat);
    }
}

/// A directory on the way from the root to where the walk is.
struct Level {
    name: CString,
    identity: (u64, u64),
    /// Subfolders that were read and are yet to be visited.
    pending: Vec<CString>,
    /// Where reading goes on; `None` at the end.
    offset: Option<u64>,
}

impl Level {
    fn new(name: CString, stat: &Stat) -> Self {
        Self { name, identity: identity(stat), pending: Vec::new(), offset: Some(0) }
    }

    /// Visits entries from `offset` until a batch of subfolders is pending.
    fn read<V: Visitor>(&mut self, dir: &OwnedFd, offset: u64, visitor: &mut V) -> io::Result<()> {
        seek(dir, SeekFrom::Start(offset))?;
        let mut buffer = [MaybeUninit::uninit(); 8192];
        let mut entries = RawDir::new(dir, &mut buffer);
        while let Some(entry) = entries.next() {
            let entry = match entry {
                Err(Errno::NOENT) => break,
                entry => entry?,
            };
            let name = entry.file_name();
            if name != c"." && name != c".." && visitor.entry(dir, name)? {
                self.pending.push(name.to_owned());
                if self.pending.len() == BATCH {
                    self.offset = Some(if V::REMOVES { 0 } else { entry.next_entry_cookie() });
                    break;
                }
            }
        }
        Ok(())
    }

    /// Opens `name` in `dir`, if that is this level's directory.
    fn reopen(&self, dir: &OwnedFd, name: &CStr) -> Option<OwnedFd> {
        open_dir(dir, name).ok().filter(|dir| fstat(dir).is_ok_and(|stat| identity(&stat) == self.identity))
    }
}

pub(crate) fn walk<V: Visitor>(root: &OwnedFd, visitor: &mut V) -> io::Result<()> {
    let (mount, stat) = (mount_id(root)?, fstat(root)?);
    visitor.enter(&stat);
    let mut levels = vec![Level::new(CString::default(), &stat)];
    let mut dir = root.try_clone()?;
    let mut recoveries = 0;
    while let Some(level) = levels.last_mut() {
        if let Some(name) = level.pending.pop() {
            let child = match open_dir(&dir, &name) {
                Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => continue,
                child => child?,
            };
            if mount_id(&child)? == mount {
                let stat = fstat(&child)?;
                visitor.enter(&stat);
                levels.push(Level::new(name, &stat));
                dir = child;
            } else if V::REMOVES {
                return Err(still_mounted());
            }
        } else if let Some(offset) = level.offset.take() {
            level.read(&dir, offset, visitor)?;
        } else {
            let name = std::mem::take(&mut level.name);
            levels.pop();
            let Some(parent) = levels.last() else { break };
            if let Some(parent) = parent.reopen(&dir, c"..") {
                dir = parent;
                visitor.leave(&dir, &name)?;
            } else if recoveries < MAX_RECOVERIES {
                recoveries += 1;
                dir = descend(root, &mut levels)?;
            } else {
                return Err(io::Error::other("its directories keep being moved"));
            }
        }
    }
    Ok(())
}

/// Goes down from the root as far as `levels` still holds, and drops the rest.
fn descend(root: &OwnedFd, levels: &mut Vec<Level>) -> io::Result<OwnedFd> {
    let mut dir = root.try_clone()?;
    let mut depth = 1;
    while let Some(child) = levels.get(depth).and_then(|level| level.reopen(&dir, &level.name)) {
        dir = child;
        depth += 1;
    }
    levels.truncate(depth);
    Ok(dir)
}

pub(crate) fn open_dir(dir: impl AsFd, name: impl rustix::path::Arg) -> rustix::io::Result<OwnedFd> {
    openat(dir, name, OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC, Mode::empty())
}

pub(crate) fn identity(stat: &Stat) -> (u64, u64) {
    (stat.st_dev, stat.st_ino)
}

pub(crate) fn is_dir(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::Directory
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Moves the directory that holds the file `trigger` out of the tree, as the walk meets that file.
    struct Mover<'a> {
        top: &'a Path,
        seen: Vec<CString>,
    }

    impl Visitor for Mover<'_> {
        const REMOVES: bool = false;

        fn entry(&mut self, dir: &OwnedFd, name: &CStr) -> io::Result<bool> {
            if name == c"trigger" {
                let moved = if self.top.join("tree/a/x").join("trigger").exists() { "x" } else { "y" };
                fs::rename(self.top.join("tree/a").join(moved), self.top.join("outside").join(moved))?;
            }
            self.seen.push(name.to_owned());
            Ok(is_dir(&statat(dir, name, AtFlags::SYMLINK_NOFOLLOW)?))
        }
    }

    #[test]
    fn a_folder_that_is_moved_away_does_not_lead_the_walk_out() {
        // Whichever of the two is visited first, one of the rounds has the other still pending.
        for (moved, other) in [("x", "y"), ("y", "x")] {
            let top = tempfile::tempdir().unwrap();
            let top = top.path();
            let paths = [
                format!("tree/a/{moved}/trigger"),
                format!("tree/a/{other}/in"),
                format!("outside/{other}/out"),
            ];
            for path in paths.map(|path| top.join(path)) {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "").unwrap();
            }
            let mut mover = Mover { top, seen: Vec::new() };
            walk(&open_dir(CWD, top.join("tree")).unwrap(), &mut mover).unwrap();
            mover.seen.sort();
            assert_eq!(mover.seen, [c"a", c"in", c"trigger", c"x", c"y"].map(CStr::to_owned));
        }
    }
}
