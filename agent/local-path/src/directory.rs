//! Opens, creates and removes directories one name at a time, without following a symbolic link.

use std::ffi::OsStr;
use std::fs;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use rustix::fs::{AtFlags, CWD, Mode, OFlags, fchmod, fsync, mkdirat, openat, renameat, unlinkat};
use rustix::io::Errno;

use crate::error::{Context, Error, optional};

/// An open directory.
pub(crate) struct Directory {
    fd: OwnedFd,
    pub(crate) path: PathBuf,
}

const FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

impl Directory {
    pub(crate) fn root() -> Result<Directory, Error> {
        let path = PathBuf::from("/");
        Ok(Directory { fd: openat(CWD, &path, FLAGS, Mode::empty()).context("open", &path)?, path })
    }

    /// Opens an absolute path; `None` if it does not exist.
    pub(crate) fn open(path: &Path) -> Result<Option<Directory>, Error> {
        let mut directory = Directory::root()?;
        for name in path.iter().skip(1) {
            let Some(child) = directory.child(name)? else { return Ok(None) };
            directory = child;
        }
        Ok(Some(directory))
    }

    pub(crate) fn child(&self, name: &OsStr) -> Result<Option<Directory>, Error> {
        let path = self.path.join(name);
        match openat(&self.fd, name, FLAGS, Mode::empty()) {
            Err(Errno::NOENT) => Ok(None),
            Err(Errno::NOTDIR | Errno::LOOP) => Err(Error::NotDirectory(path)),
            opened => Ok(Some(Directory { fd: opened.context("open", &path)?, path })),
        }
    }

    /// Creates a child with a mode, whatever the umask is. Fails if it exists.
    pub(crate) fn create(&self, name: &OsStr, mode: u32) -> Result<Directory, Error> {
        let path = self.path.join(name);
        mkdirat(&self.fd, name, Mode::from_raw_mode(mode)).context("create", &path)?;
        let child = self.child(name)?.ok_or(Errno::NOENT).context("open", &path)?;
        child.set_mode(mode)?;
        self.sync()?;
        Ok(child)
    }

    fn set_mode(&self, mode: u32) -> Result<(), Error> {
        match fchmod(&self.fd, Mode::from_raw_mode(mode)) {
            // FAT and some network filesystems take their modes from mount options.
            Err(Errno::PERM | Errno::NOTSUP) => Ok(()),
            changed => changed.context("change the mode of", &self.path).and_then(|()| self.sync()),
        }
    }

    fn sync(&self) -> Result<(), Error> {
        match fsync(&self.fd) {
            // Not every filesystem syncs directories.
            Err(Errno::INVAL) => Ok(()),
            synced => synced.context("sync", &self.path),
        }
    }

    /// A path that leads to this very directory, whatever is renamed meanwhile.
    fn pinned(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.fd.as_raw_fd()).into()
    }

    pub(crate) fn mount_id(&self) -> Result<u64, Error> {
        let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", self.fd.as_raw_fd()));
        let info = info.context("find the mount of", &self.path)?;
        let id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")?.trim().parse().ok());
        id.ok_or(Errno::NOTSUP).context("find the mount of", &self.path)
    }
}

fn open_parent(path: &Path) -> Result<Option<(Directory, &OsStr)>, Error> {
    let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(None) };
    Ok(Directory::open(parent)?.map(|parent| (parent, name)))
}

/// Removes a directory with its content. It enters no other mount.
pub(crate) fn remove_tree(path: &Path) -> Result<(), Error> {
    let Some((parent, name)) = open_parent(path)? else { return Ok(()) };
    skiff_volumes::remove_tree(&parent.pinned().join(name)).context("delete", path)?;
    parent.sync()
}

/// Renames a directory within its parent. It replaces nothing but an empty directory.
pub(crate) fn rename(from: &Path, to: &Path) -> Result<(), Error> {
    let (parent, name) = open_parent(from)?.ok_or(Errno::NOENT).context("rename", from)?;
    renameat(&parent.fd, name, &parent.fd, to.file_name().unwrap_or_default()).context("rename", from)?;
    parent.sync()
}

/// Removes a directory if it is empty.
pub(crate) fn remove_if_empty(path: &Path) -> Result<(), Error> {
    let (parent, name) = match open_parent(path) {
        Ok(Some(opened)) => opened,
        Ok(None) | Err(Error::NotDirectory(_)) => return Ok(()),
        Err(error) => return Err(error),
    };
    // A read-only filesystem refuses even to remove what is not there.
    if matches!(parent.child(name), Ok(None) | Err(Error::NotDirectory(_))) {
        return Ok(());
    }
    match unlinkat(&parent.fd, name, AtFlags::REMOVEDIR) {
        Err(Errno::NOENT | Errno::NOTEMPTY | Errno::EXIST | Errno::BUSY) => Ok(()),
        removed => removed.context("delete", path).and_then(|()| parent.sync()),
    }
}

/// Resolves the symbolic links in the part of a path that exists.
pub(crate) fn resolve(path: &Path) -> Result<PathBuf, Error> {
    let existing = optional(path.canonicalize()).context("resolve", path)?;
    match (existing, path.parent().zip(path.file_name())) {
        (Some(resolved), _) => Ok(resolved),
        (None, Some((parent, name))) => Ok(resolve(parent)?.join(name)),
        (None, None) => Err(Errno::NOENT).context("resolve", path),
    }
}
