//! Temporary directories.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::Error;

const PREFIX: &str = "skiff-util-";
/// Locked by the process that uses the directory.
const LOCK: &str = "in-use";

/// A private temporary directory, deleted on drop. If its process is killed, it is deleted when the next
/// one is created in the same parent.
pub struct ScratchDir {
    dir: TempDir,
    _lock: File,
}

impl ScratchDir {
    /// Creates one in `parent`, or in the system's temporary directory.
    ///
    /// # Errors
    /// [`Error::ScratchDir`].
    pub fn new(parent: Option<&Path>) -> Result<Self, Error> {
        let parent = parent.map_or_else(std::env::temp_dir, PathBuf::from);
        Self::within(&parent).map_err(|error| Error::ScratchDir(parent, error))
    }

    fn within(parent: &Path) -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        sweep(parent, fs::metadata(dir.path())?.uid());
        // Lock before renaming, or a concurrent sweep could take the directory for a stale one.
        let new = dir.path().join("new");
        let lock = File::create_new(&new)?;
        // Without file locking, leave no lock file: the directory is then never swept.
        if lock.lock().is_ok() {
            fs::rename(new, dir.path().join(LOCK))?;
        }
        Ok(Self { dir, _lock: lock })
    }

    /// The path of the directory.
    pub fn path(&self) -> &Path {
        self.dir.path()
    }
}

/// Deletes the directories that killed processes of this user left behind.
fn sweep(parent: &Path, user: u32) {
    let entries = fs::read_dir(parent).into_iter().flatten().flatten();
    for entry in entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX)) {
        let own = entry.metadata().is_ok_and(|found| found.is_dir() && found.uid() == user);
        if own
            && let Ok(lock) = File::open(entry.path().join(LOCK))
            && lock.try_lock().is_ok()
        {
            let _ = fs::remove_dir_all(entry.path());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_directories_are_swept() {
        let parent = tempfile::tempdir().unwrap();
        let used = ScratchDir::within(parent.path()).unwrap();
        let ScratchDir { dir, _lock } = ScratchDir::within(parent.path()).unwrap();
        let left = dir.keep();
        drop(_lock);
        let next = ScratchDir::within(parent.path()).unwrap();
        assert!(used.path().exists() && next.path().exists() && !left.exists());
    }
}
