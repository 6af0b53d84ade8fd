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

pub(crate) fn parse(table: &[u8]) -> Vec<Mount> {
    let mount = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ');
        let mount_point = unescape(fields.nth(4)?);
        let mut fields = fields.skip_while(|field| *field != b"-").map(String::from_utf8_lossy);
        Some(Mount { mount_point, fs_type: fields.nth(1)?.into(), super_options: fields.nth(1)?.into() })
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
