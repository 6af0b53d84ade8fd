//! The mount table, as proc_pid_mountinfo(5) describes it. Upstream: k8s.io/mount-utils.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

pub(crate) const PATH: &str = "/proc/self/mountinfo";

/// One mount.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Mount {
    /// Its mount ID.
    pub id: u64,
    /// Its filesystem, as `major:minor`.
    pub device: String,
    /// What is mounted, as a path within that filesystem: not `/` for most bind mounts.
    pub root: PathBuf,
    /// Where it is mounted, without symbolic links.
    pub mount_point: PathBuf,
    /// Such as `tmpfs` or `cgroup2`.
    pub fs_type: String,
    /// The filesystem's options, separated by commas.
    pub super_options: String,
}

/// The mounts of this process's mount namespace, each after the one that it covers.
pub fn read() -> io::Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(PATH)?))
}

/// The mounts that another process sees.
pub fn read_of(pid: u32) -> io::Result<Vec<Mount>> {
    Ok(parse(&std::fs::read(format!("/proc/{pid}/mountinfo"))?))
}

pub(crate) fn parse(table: &[u8]) -> Vec<Mount> {
    let mount = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let id = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
        let device = String::from_utf8_lossy(fields.nth(1)?).into();
        let (root, mount_point) = (unescape(fields.next()?), unescape(fields.next()?));
        let mut fields = fields.skip_while(|field| *field != b"-").map(String::from_utf8_lossy);
        let (fs_type, super_options) = (fields.nth(1)?.into(), fields.nth(1)?.into());
        Some(Mount { id, device, root, mount_point, fs_type, super_options })
    };
    table.split(|byte| *byte == b'\n').filter_map(mount).collect()
}

/// Undoes the kernel's octal escapes of space, tab, newline and backslash.
fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    loop {
        field = match field {
            [b'\\', a @ b'0'..=b'3', b @ b'0'..=b'7', c @ b'0'..=b'7', rest @ ..] => {
                path.push(((a - b'0') << 6) | ((b - b'0') << 3) | (c - b'0'));
                rest
            }
            [byte, rest @ ..] => {
                path.push(*byte);
                rest
            }
            [] => return OsString::from_vec(path).into(),
        }
    }
}
