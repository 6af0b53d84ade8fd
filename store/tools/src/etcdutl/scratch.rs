//! Folders for temporary files.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::arguments::Arguments;

const PREFIX: &str = "skiff-util-";
/// Locked by the process that uses the folder.
const LOCK: &str = "in-use";

/// A folder for its owner alone. It is deleted at the end; where its process was killed, when the next one is
/// made beside it.
pub(crate) struct Scratch {
    folder: TempDir,
    _lock: File,
}

impl Scratch {
    /// A new one, in the place that `--scratch-dir` says.
    pub(crate) fn new(arguments: &Arguments) -> Result<Self, String> {
        let parent = match arguments.text("scratch-dir") {
            "" => std::env::temp_dir(),
            dir => PathBuf::from(dir),
        };
        Self::within(&parent)
            .map_err(|e| format!("cannot make a folder for temporary files in {}: {e}", parent.display()))
    }

    fn within(parent: &Path) -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix(PREFIX).tempdir_in(parent)?;
        sweep(parent, fs::metadata(folder.path())?.uid());
        // Locked before it has its name: else it could be taken for one that was left.
        let new = folder.path().join("new");
        let lock = File::create_new(&new)?;
        // Where files cannot be locked nobody may guess whether it is used.
        if lock.lock().is_ok() {
            fs::rename(new, folder.path().join(LOCK))?;
        }
        Ok(Self { folder, _lock: lock })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }
}

/// Deletes what killed processes of a user have left.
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
    fn what_a_killed_process_has_left_goes_with_the_next() {
        let parent = tempfile::tempdir().unwrap();
        let used = Scratch::within(parent.path()).unwrap();
        let Scratch { folder, _lock } = Scratch::within(parent.path()).unwrap();
        let left = folder.keep();
        drop(_lock);
        let next = Scratch::within(parent.path()).unwrap();
        assert!(used.path().exists() && next.path().exists() && !left.exists());
    }
}
