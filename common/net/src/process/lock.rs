//! Locks on data directories.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::fs::FlockOperation;

/// The lock of a directory: held until dropped, and gone with the process
/// however it ends.
pub struct DirLock {
    _file: File,
}

/// Makes a directory if it is not there (for its owner alone) and locks it.
/// `what` it is called in errors.
///
/// # Errors
/// A sentence with the path: it cannot be made, or another process has it.
pub fn lock_dir(what: &str, dir: &Path) -> Result<DirLock, String> {
    let shown = dir.display();
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|e| format!("cannot make the {what} {shown}: {e}"))?;
    let meta = fs::metadata(dir).map_err(|e| format!("cannot look at the {what} {shown}: {e}"))?;
    if meta.mode() & 0o077 != 0 {
        // etcd insists on 0700 as well; a directory made by hand is put right.
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
            .map_err(|e| format!("the {what} {shown} is open to others and that cannot be changed: {e}"))?;
    }
    let path = dir.join("LOCK");
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(&path)
        .map_err(|e| format!("cannot open {}: {e}", path.display()))?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|e| match e {
        rustix::io::Errno::WOULDBLOCK => {
            format!("the {what} {shown} is in use by another process{}", owner(&path))
        }
        e => format!("cannot lock {}: {e}", path.display()),
    })?;
    // For whoever finds it locked; not needed for the lock itself.
    let _ = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    Ok(DirLock { _file: file })
}

/// Locks a data directory for those who only read it: none may run in it, but
/// several may read. Changes nothing; without a `LOCK` file, as in a copy of a
/// data directory, there is nothing to lock.
///
/// # Errors
/// A sentence with the path and what to do: a process has it, or it cannot be
/// opened.
pub fn lock_for_reading(dir: &Path) -> Result<Option<DirLock>, String> {
    let path = dir.join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(format!("cannot open {}: {e}", path.display())),
    };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(DirLock { _file: file })),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            Err(format!("the data directory {} is in use by another process{}", dir.display(), owner(&path)))
        }
        Err(e) => Err(format!("cannot lock {}: {e}", path.display())),
    }
}

fn owner(path: &Path) -> String {
    match fs::read_to_string(path) {
        Ok(text) if text.trim().parse::<u32>().is_ok() => format!(" (process {})", text.trim()),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_has_one_owner() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("a/m1.etcd");
        let lock = lock_dir("data directory", &dir).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().mode() & 0o777, 0o700);
        let error = lock_dir("data directory", &dir).err().unwrap();
        assert!(
            error.contains("in use by another process") && error.contains(&std::process::id().to_string()),
            "{error}"
        );
        drop(lock);
        assert!(lock_dir("data directory", &dir).is_ok());
    }

    #[test]
    fn a_file_in_the_way_is_named() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("file");
        fs::write(&path, "x").unwrap();
        let error = lock_dir("data directory", &path).err().unwrap();
        assert!(error.contains(&path.display().to_string()), "{error}");
    }
}
