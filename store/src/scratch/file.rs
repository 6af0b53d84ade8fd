//! Files for a while, of what does not fit into memory.

use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::thread::{Builder, JoinHandle};

use crate::engine::Engine;
use crate::error::{Error, Result};

const MIB: u64 = 1 << 20;
/// Bytes written between looks at how much is free. So many go to the disk while the next are written, and no
/// more: were they left to the system, it would write gigabytes at once, and a log beside them would wait.
const LOOK_EVERY: u64 = 8 * MIB;
/// Bytes given back at once when a file is done with: a disk that frees gigabytes in one go keeps others waiting.
const FREED: u64 = 64 * MIB;
/// Bytes that they leave free: with what is written between two looks still more than the
/// 64 MiB below which a member of a cluster takes its disk for full.
const RESERVE: u64 = 96 * MIB;

/// Where such files are made.
#[derive(Debug, Clone)]
pub(crate) struct ScratchDir {
    path: PathBuf,
    reserve: u64,
}

impl ScratchDir {
    /// On the disk of an engine; where the system has such files if that is in memory.
    pub(crate) fn beside(engine: &dyn Engine) -> Self {
        let path = engine.dir().map_or_else(std::env::temp_dir, Path::to_owned);
        Self { path, reserve: RESERVE }
    }

    /// Makes a file without a name: it is gone when it is closed, and when the process
    /// ends, however that comes.
    ///
    /// # Errors
    /// [`Error::Storage`].
    pub(crate) fn file(&self) -> Result<ScratchFile> {
        let file = tempfile::tempfile_in(&self.path);
        let file = file.map_err(|error| Error::Storage(format!("{}: {error}", self.path.display())))?;
        Ok(ScratchFile { file, dir: self.clone(), unseen: 0, syncing: None })
    }

    /// Fails where there is no room for so many bytes more.
    ///
    /// # Errors
    /// `StorageFull`, with what to do.
    pub(crate) fn check_room(&self, bytes: u64) -> io::Result<()> {
        match free_bytes(&self.path) {
            Some(free) if free < bytes.saturating_add(self.reserve) => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "not enough space in {}: {} MiB required plus {} MiB reserved, but only {} MiB \
                     available; free up space there",
                    self.path.display(),
                    bytes.div_ceil(MIB),
                    self.reserve / MIB,
                    free / MIB
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Free bytes on the disk of a directory; `None` where that cannot be told.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    let stat = rustix::fs::statvfs(dir).ok()?;
    Some(stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// A file of a [`ScratchDir`]: writing fails before the disk is full.
#[derive(Debug)]
pub(crate) struct ScratchFile {
    pub(crate) file: File,
    dir: ScratchDir,
    /// Bytes written since the last look.
    unseen: u64,
    /// Brings what was written before that to the disk.
    syncing: Option<JoinHandle<io::Result<()>>>,
}

impl ScratchFile {
    /// Waits for what is on its way to the disk, and sends what was written since on its way.
    fn look(&mut self) -> io::Result<()> {
        if let Some(syncing) = self.syncing.take() {
            syncing.join().map_err(|_| io::Error::other("a thread has panicked"))??;
        }
        self.dir.check_room(0)?;
        let file = self.file.try_clone()?;
        let sync = move || file.sync_data();
        self.syncing = Some(Builder::new().name("skiff-scratch".into()).spawn(sync)?);
        self.unseen = 0;
        Ok(())
    }
}

impl Drop for ScratchFile {
    fn drop(&mut self) {
        let Ok(file) = self.file.metadata() else { return };
        let mut left = file.len();
        while left > FREED {
            left -= FREED;
            // What cannot be given back bit by bit goes with the file.
            if self.file.set_len(left).and_then(|()| self.file.sync_data()).is_err() {
                return;
            }
        }
    }
}

impl Write for ScratchFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.unseen >= LOOK_EVERY {
            self.look()?;
        }
        let written = self.file.write(bytes)?;
        self.unseen += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Seek for ScratchFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        self.file.seek(to)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_no_name_and_leaves_room_for_others() {
        let dir = tempfile::tempdir().unwrap();
        let roomy = ScratchDir { path: dir.path().to_owned(), reserve: 0 };
        let mut file = roomy.file().unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
        roomy.check_room(0).unwrap();
        // As if others had filled the disk meanwhile.
        file.dir.reserve = u64::MAX;
        let part = vec![0; 1 << 20];
        let error = (0..=LOOK_EVERY / MIB).find_map(|_| file.write_all(&part).err()).unwrap();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
        assert!(error.to_string().contains("MiB available"), "{error}");
        let gone = ScratchDir { path: dir.path().join("gone"), reserve: 0 };
        assert!(gone.file().unwrap_err().to_string().contains("gone"));
    }
}
