//! What the host's processes still use of K3s's files.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use crate::Error;

fn processes(proc: &Path) -> Result<Vec<PathBuf>, Error> {
    let entries = fs::read_dir(proc).map_err(Error::io(proc))?.flatten();
    let is_process = |entry: &fs::DirEntry| entry.file_name().to_string_lossy().parse::<u32>().is_ok();
    Ok(entries.filter(is_process).map(|entry| entry.path()).collect())
}

/// Refuses while a process runs one of these programs, or one below them: K3s, its containerd, or the shim of a pod.
pub(super) fn check_stopped(proc: &Path, programs: &[PathBuf]) -> Result<(), Error> {
    for process in processes(proc)? {
        if let Ok(program) = fs::read_link(process.join("exe"))
            && programs.iter().any(|own| program.starts_with(own))
        {
            return Err(Error::InUse { process, program });
        }
    }
    Ok(())
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Mount {
    device: Vec<u8>,
    /// The path within its filesystem.
    root: PathBuf,
    point: PathBuf,
}

fn mounts(mountinfo: &[u8]) -> Vec<Mount> {
    let mount = |line: &[u8]| {
        let mut fields = line.split(|byte| *byte == b' ').skip(2);
        Some(Mount {
            device: fields.next()?.to_vec(),
            root: unescaped(fields.next()?),
            point: unescaped(fields.next()?),
        })
    };
    mountinfo.split(|byte| *byte == b'\n').filter_map(mount).collect()
}

/// The kernel writes white space and backslashes as three octal digits after a backslash.
fn unescaped(field: &[u8]) -> PathBuf {
    let mut parts = field.split(|byte| *byte == b'\\');
    let mut path = parts.next().unwrap_or_default().to_vec();
    for (digits, rest) in parts.filter_map(|part| part.split_at_checked(3)) {
        path.extend(u8::from_str_radix(&String::from_utf8_lossy(digits), 8));
        path.extend(rest);
    }
    OsString::from_vec(path).into()
}

/// The host's mount points, and the paths of the host that are mounted elsewhere, as into a pod.
pub(super) fn mounted(proc: &Path) -> Result<BTreeSet<PathBuf>, Error> {
    let table = proc.join("self/mountinfo");
    let own = mounts(&fs::read(&table).map_err(Error::io(&table))?);
    let mut paths: BTreeSet<PathBuf> = own.iter().map(|mount| mount.point.clone()).collect();
    // A process may have ended meanwhile.
    let of_process = |process: PathBuf| mounts(&fs::read(process.join("mountinfo")).unwrap_or_default());
    for mount in processes(proc)?.into_iter().flat_map(of_process).collect::<BTreeSet<Mount>>() {
        let same = own.iter().filter(|own| own.device == mount.device);
        paths.extend(same.filter_map(|own| Some(own.point.join(mount.root.strip_prefix(&own.root).ok()?))));
    }
    Ok(paths)
}
