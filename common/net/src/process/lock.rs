//! Locks on data directories.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

use rustix::fs::FlockOperation;

/// A lock on a directory, released on drop or when the process exits.
pub struct DirLock {
    _file: File,
}

/// Creates a directory with mode 0700 if it is missing, and locks it. `what` names it in errors.
///
/// # Errors
/// The directory cannot be created, or another process holds the lock.
pub fn lock_dir(what: &str, dir: &Path) -> Result<DirLock, String> {
    let shown = dir.display();
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|e| format!("failed to create the {what} {shown}: {e}"))?;
    let meta = fs::metadata(dir).map_err(|e| format!("failed to stat the {what} {shown}: {e}"))?;
    if meta.mode() & 0o077 != 0 {
        // etcd requires 0700 too; a directory created by hand is corrected.
        fs::set_permissions(dir, fs::Permissions::from_mode(0o700))
            .map_err(|e| format!("failed to restrict the {what} {shown} to mode 0700: {e}"))?;
    }
    let path = dir.join("LOCK");
    let mut file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(&path)
        .map_err(|e| format!("failed to open {}: {e}", path.display()))?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive).map_err(|e| match e {
        rustix::io::Errno::WOULDBLOCK => {
            format!("the {what} {shown} is in use by another process{}", owner(&path))
        }
        e => format!("failed to lock {}: {e}", path.display()),
    })?;
    // The PID is for error messages only; the lock does not depend on it.
    let _ = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
    Ok(DirLock { _file: file })
}

/// Takes a shared lock on a data directory: no server may run in it, but several tools may read it. Writes
/// nothing; without a `LOCK` file, as in a copy of a data directory, there is nothing to lock.
///
/// # Errors
/// A server holds the lock, or the file cannot be opened.
pub fn lock_for_reading(dir: &Path) -> Result<Option<DirLock>, String> {
    let path = dir.join("LOCK");
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(format!("failed to open {}: {e}", path.display())),
    };
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared) {
        Ok(()) => Ok(Some(DirLock { _file: file })),
        Err(rustix::io::Errno::WOULDBLOCK) => {
            Err(format!("the data directory {} is in use by another process{}", dir.display(), owner(&path)))
        }
        Err(e) => Err(format!("failed to lock {}: {e}", path.display())),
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
