//! Disks that are slow, small or full.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::{Fault, hosts::Host};

/// Where the kernel limits what groups of processes write.
const GROUPS: &str = "/sys/fs/cgroup/blkio";
/// The limit: operations a second, by device.
const LIMIT: &str = "blkio.throttle.write_iops_device";
const MIB: usize = 1 << 20;

/// A disk that takes few writes a second of a process, as one that is worn out or shared with too many.
#[derive(Debug)]
pub struct SlowDisk {
    group: PathBuf,
    pid: u32,
}

impl SlowDisk {
    /// Whether this system can slow down disks.
    pub fn possible() -> bool {
        crate::needs::Need::IoThrottling.check().is_ok()
    }

    /// Slows down, for process `pid`, the disk that `dir` lies on.
    ///
    /// # Errors
    /// When this system cannot.
    pub fn new(pid: u32, dir: &Path, writes_per_second: u32) -> Result<SlowDisk, Fault> {
        if !Self::possible() {
            return Err(format!("this system does not limit writes by {GROUPS}").into());
        }
        let group = Path::new(GROUPS).join(format!("skiff-test-{pid}"));
        fs::create_dir(&group)?;
        let slow = SlowDisk { group, pid };
        fs::write(slow.group.join(LIMIT), format!("{} {writes_per_second}", disk_of(dir)?))?;
        fs::write(slow.group.join("cgroup.procs"), pid.to_string())?;
        Ok(slow)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        // It may have ended, which the test finds out.
        let _ = fs::write(Path::new(GROUPS).join("cgroup.procs"), self.pid.to_string());
        let _ = fs::remove_dir(&self.group);
    }
}

/// The whole disk that a file lies on, as the kernel numbers it.
fn disk_of(path: &Path) -> Result<String, Fault> {
    let device = fs::metadata(path)?.dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    let known = fs::canonicalize(format!("/sys/dev/block/{major}:{minor}"))?;
    let disk = if known.join("partition").exists() { known.join("..") } else { known };
    Ok(fs::read_to_string(disk.join("dev"))?.trim().to_owned())
}

/// Gives a host a disk of its own of so many MiB at `dir`, in the file `image`; gone with the host.
///
/// # Errors
/// When this system does not let it be made.
pub fn small_disk(host: &Host, dir: &Path, image: &Path, mib: u64) -> Result<(), Fault> {
    File::create(image)?.set_len(mib << 20)?;
    let (image, dir) = (image.display(), dir.display());
    host.script(&format!("mkfs.ext4 -q -m 0 '{image}'; mount -o loop '{image}' '{dir}'")).map(drop)
}

/// Bytes free where `dir` lies.
///
/// # Errors
/// When the system does not tell.
pub fn free(dir: &Path) -> Result<usize, Fault> {
    let stat = rustix::fs::statvfs(dir)?;
    Ok(usize::try_from(stat.f_bavail * stat.f_frsize)?)
}

/// Takes all space but so much, by a file in `dir`; answers its path.
///
/// # Errors
/// When it cannot be written for another reason than that the disk is full.
pub fn leave_free(dir: &Path, rest: usize) -> Result<PathBuf, Fault> {
    let filler = dir.join("filler");
    let mut file = File::create(&filler)?;
    loop {
        let bytes = free(dir)?.saturating_sub(rest).min(MIB);
        // Who else writes there takes space of its own meanwhile.
        match file.write_all(&vec![1; bytes]) {
            Ok(()) if bytes > 0 => {}
            Err(error) if error.kind() != ErrorKind::StorageFull => return Err(error.into()),
            _ => return Ok(filler),
        }
    }
}
