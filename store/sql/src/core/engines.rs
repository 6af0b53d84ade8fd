//! The engines of a replica: numbered RocksDB directories, or memory.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_store::engine::Engine;
use skiff_store::engine::mem::MemEngine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::{Error, Result};

/// Where the replica lies in the directory that was given for it.
pub(super) fn directory(parent: &Path) -> PathBuf {
    parent.join("replica")
}

/// Whether an engine failed for lack of space.
pub(super) fn is_disk_full(error: &Error) -> bool {
    matches!(error, Error::Storage(text) if text.contains("No space left on device"))
}

/// Makes empty engines for a replica. One server at a time: whoever gives the directory has locked it.
pub(crate) struct Engines {
    dir: Option<PathBuf>,
    options: RocksOptions,
    /// Whether the directory outlives this.
    is_kept: bool,
    count: u64,
    /// The one that is read from.
    live: u64,
}

impl Engines {
    /// In a subdirectory of `dir` that is removed at the end; in memory without.
    ///
    /// # Errors
    /// The directory cannot be made.
    pub(crate) fn new(dir: Option<PathBuf>) -> Result<Self> {
        let mut engines = Self::kept(dir.as_deref(), RocksOptions::default())?;
        engines.is_kept = false;
        Ok(engines)
    }

    /// As [`Engines::new`], in a subdirectory that stays.
    pub(super) fn kept(dir: Option<&Path>, options: RocksOptions) -> Result<Self> {
        let dir = dir.map(directory);
        if let Some(dir) = &dir
            && let Err(error) = create_private(dir)
            && error.kind() != io::ErrorKind::StorageFull
        {
            return Err(Error::Storage(format!("{}: {error}", dir.display())));
        }
        // No number is used again: an earlier store of this process may still have its engine open.
        let count = dir.iter().flat_map(|dir| numbered(dir)).map(|(number, _)| number).max().unwrap_or(0);
        Ok(Self { dir, options, is_kept: true, count, live: 0 })
    }

    /// An empty engine. The live one stays where it is.
    ///
    /// # Errors
    /// Faults of the disk.
    pub(crate) fn make(&mut self) -> Result<Arc<dyn Engine>> {
        self.making(false)()
    }

    /// The blocking part of [`Engines::make`].
    pub(super) fn making(
        &mut self,
        in_memory: bool,
    ) -> impl FnOnce() -> Result<Arc<dyn Engine>> + Send + use<> {
        let remove = self.removal();
        self.count += 1;
        let (dir, number, options) =
            (self.dir.clone().filter(|_| !in_memory), self.count, self.options.clone());
        move || {
            remove();
            let Some(dir) = dir else { return Ok(Arc::new(MemEngine::new()) as Arc<dyn Engine>) };
            create_private(&dir).map_err(|error| Error::Storage(format!("{}: {error}", dir.display())))?;
            Ok(Arc::new(RocksEngine::open(&dir.join(number.to_string()), &options)?))
        }
    }

    /// Opens and verifies the engine `number` of an earlier run, if it is the one made last. Returns the blocking part.
    pub(super) fn reopening(
        &self,
        number: u64,
    ) -> Option<impl FnOnce() -> Result<Arc<dyn Engine>> + Send + use<>> {
        let dir = self.dir.as_ref().filter(|_| number != 0 && number == self.count)?.join(number.to_string());
        let options = RocksOptions { verify: true, ..self.options.clone() };
        Some(move || Ok(Arc::new(RocksEngine::open(&dir, &options)?) as Arc<dyn Engine>))
    }

    /// The number of the engine that is read from.
    pub(super) fn live(&self) -> u64 {
        self.live
    }

    /// Notes that the engine made last is read from now on.
    pub(crate) fn installed(&mut self) {
        self.installing()();
    }

    /// As [`Engines::installed`]; returns the blocking part.
    pub(super) fn installing(&mut self) -> impl FnOnce() + Send + use<> {
        self.live = self.count;
        self.removal()
    }

    /// Removes all that were made so far but the live one.
    fn removal(&self) -> impl FnOnce() + Send + use<> {
        let (dir, count, live) = (self.dir.clone(), self.count, self.live);
        move || {
            let all = dir.iter().flat_map(|dir| numbered(dir));
            for (_, old) in all.filter(|(number, _)| *number <= count && *number != live) {
                // What stays is removed the next time.
                let _ = std::fs::remove_dir_all(old);
            }
        }
    }
}

fn create_private(dir: &Path) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

/// The engines in `dir`, also those that were left half made, as `N.new`.
fn numbered(dir: &Path) -> impl Iterator<Item = (u64, PathBuf)> {
    let paths = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.filter_map(|path| Some((path.file_stem()?.to_str()?.parse::<u32>().ok()?.into(), path)))
}

impl Drop for Engines {
    fn drop(&mut self) {
        if let Some(dir) = self.dir.as_ref().filter(|_| !self.is_kept) {
            let _ = std::fs::remove_dir_all(dir);
        }
    }
}
