//! Mounts the filesystem of a block device, and makes one on a blank device. Upstream: `SafeFormatAndMount`.
//!
//! Each pod mounts the device itself. The kernel shares the filesystem among those mounts and releases it with the
//! last, so there is no mount for the whole node to keep count of.

use std::fs::{File, TryLockError};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::program::{self, Program};
use super::{Cancel, MountOptions};
use crate::error::{Context, VolumeError};

const DEFAULT_FS_TYPE: &str = "ext4";
const LOCK_POLL: Duration = Duration::from_millis(20);
/// blkid's exit code for a device without any signature.
const BLKID_NOTHING_FOUND: i32 = 2;
/// The bit of fsck's exit code for errors that it could not correct.
const FSCK_UNCORRECTED: i32 = 4;

pub(super) fn format_and_mount(
    path: &Path,
    fs_type: Option<&str>,
    target: &Path,
    options: &MountOptions,
    cancel: &Cancel,
) -> Result<(), VolumeError> {
    let fs_type = fs_type.filter(|name| !name.is_empty()).map(str::to_ascii_lowercase);
    if let Some(name) = fs_type.as_ref().filter(|name| !name.bytes().all(|byte| byte.is_ascii_alphanumeric()))
    {
        return Err(VolumeError::invalid("fsType", name, "must consist of letters and digits"));
    }
    let device = Device::lock(path, cancel)?;
    let read_only = options.is_read_only();
    let in_use = device.is_in_use();
    let refuse = |reason: String| Err(VolumeError::Device { path: path.to_owned(), reason });
    let fs_type = match device.probe(cancel)? {
        Content::Partitions => return refuse("has a partition table; name one of its partitions".to_owned()),
        Content::Blank if read_only => {
            return refuse("is not formatted, and the volume is read-only".to_owned());
        }
        Content::Blank if in_use => return refuse("is not formatted, and is in use".to_owned()),
        Content::Blank => {
            let fs_type = fs_type.unwrap_or_else(|| DEFAULT_FS_TYPE.to_owned());
            device.format(&fs_type)?;
            fs_type
        }
        Content::Filesystem(found) => {
            // The ext4 driver mounts its predecessors too.
            let fits = |wanted: &str| wanted == found || (wanted == "ext4" && found.starts_with("ext"));
            if let Some(wanted) = fs_type.as_ref().filter(|wanted| !fits(wanted)) {
                return refuse(format!("already contains {found}, not {wanted}"));
            }
            if !read_only && !in_use {
                device.check()?;
            }
            fs_type.unwrap_or(found)
        }
    };
    let mount = |read_only| program::mount(&fs_type, path.as_os_str(), target, options, read_only, cancel);
    match mount(read_only) {
        // A filesystem that another pod writes cannot be mounted read-only. The containers' mounts still are.
        Err(_) if options.read_only && in_use => mount(false),
        mounted => mounted,
    }
}

/// Grows the filesystem that is mounted at `target` to the size of its device. Upstream: `ResizeFs`.
pub(super) fn grow(path: &Path, target: &Path, cancel: &Cancel) -> Result<(), VolumeError> {
    let device = Device::lock(path, cancel)?;
    let refuse = |reason: String| Err(VolumeError::Device { path: path.to_owned(), reason });
    let Content::Filesystem(found) = device.probe(cancel)? else {
        return refuse("has no filesystem".to_owned());
    };
    let program = match found.as_str() {
        "ext2" | "ext3" | "ext4" => {
            // resize2fs takes the device, and `path` may be a link that leads to another by now.
            let mounted = target.metadata().context("inspect", target)?.dev();
            if device.file.metadata().context("inspect", path)?.rdev() != mounted {
                return refuse("is not the one that is mounted".to_owned());
            }
            Program::new("resize2fs").args([path])
        }
        "xfs" => Program::new("xfs_growfs").args(["-d"]).args([target]),
        "btrfs" => Program::new("btrfs").args(["filesystem", "resize", "max"]).args([target]),
        other => return refuse(format!("contains {other}, which cannot be expanded")),
    };
    program.run_to_end(&device.file)?.success()
}

enum Content {
    Blank,
    Partitions,
    /// Or another signature, such as that of LUKS or LVM, which then fails to mount.
    Filesystem(String),
}

/// A block device under the advisory lock that udev and util-linux honour too.
struct Device<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> Device<'a> {
    fn lock(path: &'a Path, cancel: &Cancel) -> Result<Self, VolumeError> {
        let file = File::open(path).context("open", path)?;
        loop {
            cancel.check().context("lock", path)?;
            match file.try_lock() {
                Ok(()) => return Ok(Self { path, file }),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_POLL),
                Err(TryLockError::Error(error)) => Err(error).context("lock", path)?,
            }
        }
    }

    /// Whether it is mounted, in any namespace, or is part of another device.
    fn is_in_use(&self) -> bool {
        matches!(rustix::fs::open(self.path, OFlags::EXCL | OFlags::CLOEXEC, Mode::empty()), Err(Errno::BUSY))
    }

    fn probe(&self, cancel: &Cancel) -> Result<Content, VolumeError> {
        // blkid answers for a device that it cannot read as it does for a blank one.
        (&self.file).read_exact(&mut [0; 4096]).context("read", self.path)?;
        let output = Program::new("blkid").args(["-p", "-o", "export"]).args([self.path]).run(cancel)?;
        let value = |key| output.text.lines().find_map(|line| line.strip_prefix(key));
        match (output.status.code(), value("TYPE="), value("PTTYPE=")) {
            (Some(BLKID_NOTHING_FOUND), ..) if output.text.is_empty() => Ok(Content::Blank),
            (Some(0), _, Some(_)) => Ok(Content::Partitions),
            (Some(0), Some(found), None) => Ok(Content::Filesystem(found.to_owned())),
            _ => Err(output.into_error()),
        }
    }

    fn format(&self, fs_type: &str) -> Result<(), VolumeError> {
        let flags: &[&str] = if fs_type.starts_with("ext") { &["-q", "-F", "-m0"] } else { &[] };
        let mkfs = Program::new(&format!("mkfs.{fs_type}")).args(flags).args([self.path]);
        mkfs.run_to_end(&self.file)?.success()
    }

    /// Only errors that remain keep it from being mounted; a host without fsck does not.
    fn check(&self) -> Result<(), VolumeError> {
        match Program::new("fsck").args(["-a"]).args([self.path]).run_to_end(&self.file) {
            Ok(output) if output.status.code().is_some_and(|code| code & FSCK_UNCORRECTED != 0) => {
                Err(output.into_error())
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Device<'_> {
    /// Closing would not release the lock while a forked child has a copy of the descriptor.
    fn drop(&mut self) {
        let _ = self.file.unlock();
    }
}
