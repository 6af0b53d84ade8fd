//! Opens a data directory or a snapshot for reading, through a temporary copy.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use skiff_net::process::{DirLock, lock_for_reading};
use skiff_raft::offline::{MemberFiles, MemberState};
use skiff_store::engine::Engine;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions, mirror};
use skiff_store::etcd_snapshot::{Checksum, unpack};
use skiff_store::{Error as StoreError, native_snapshot};

use super::{Error, ScratchDir};

/// What a tool reads.
#[derive(Debug, Clone)]
pub enum Input {
    /// The data directory of a stopped member.
    DataDir(PathBuf),
    /// A file that `etcdctl snapshot save` took from Skiff or from etcd.
    Snapshot(PathBuf),
}

impl Input {
    /// A data directory if `path` is a directory, otherwise a snapshot.
    pub fn detect(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        if path.is_dir() { Input::DataDir(path) } else { Input::Snapshot(path) }
    }

    /// The path of the directory or file.
    pub fn path(&self) -> &Path {
        match self {
            Input::DataDir(path) | Input::Snapshot(path) => path,
        }
    }
}

/// How an [`Input`] is read.
#[derive(Debug, Clone)]
pub struct ReadOptions {
    /// Where temporary files go; `None` for the system's temporary directory.
    pub scratch_dir: Option<PathBuf>,
    /// Whether the checksum of a snapshot is verified.
    pub checksum: Checksum,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self { scratch_dir: None, checksum: Checksum::Compare }
    }
}

/// An open input. Field order matters: the engine must be dropped before its files.
pub(crate) struct Source {
    /// A temporary copy of the database, which may be written to.
    pub(super) engine: Arc<RocksEngine>,
    /// The member's files; `None` for a snapshot.
    pub(super) files: Option<MemberFiles>,
    /// Size of the database or snapshot in bytes.
    pub(super) size: u64,
    paths: Paths,
    _scratch: ScratchDir,
    _lock: Option<DirLock>,
}

/// The temporary copy and its original.
struct Paths {
    copy: PathBuf,
    original: PathBuf,
}

impl Paths {
    /// Replaces the path of the copy, which the user does not know, with that of the original.
    fn translate(&self, error: StoreError) -> StoreError {
        let (copy, original) = (self.copy.display().to_string(), self.original.display().to_string());
        let replace = |text: String| text.replace(&copy, &original);
        match error {
            StoreError::Corruption(text) => StoreError::Corruption(replace(text)),
            StoreError::Storage(text) => StoreError::Storage(replace(text)),
            StoreError::EngineFailed(text) => StoreError::EngineFailed(replace(text)),
            StoreError::Unavailable(text) => StoreError::Unavailable(replace(text)),
            StoreError::Other(text) => StoreError::Other(replace(text)),
            other => other,
        }
    }

    fn open_engine(&self) -> Result<Arc<RocksEngine>, StoreError> {
        let options = RocksOptions { compact: false, ..RocksOptions::default() };
        RocksEngine::open(&self.copy, &options).map(Arc::new).map_err(|error| self.translate(error))
    }
}

impl Source {
    /// Locks the input and creates the temporary copy.
    pub(crate) fn open(input: &Input, options: &ReadOptions) -> Result<Self, Error> {
        match input {
            Input::DataDir(dir) => {
                let lock = lock_stopped_member(dir)?;
                let files = MemberFiles::open(dir)?;
                let size = dir_size(&files.state)?;
                let scratch = ScratchDir::new(options.scratch_dir.as_deref())?;
                let paths = Paths { copy: scratch.path().join("state"), original: files.state.clone() };
                mirror(&files.state, &paths.copy).map_err(|error| paths.translate(error))?;
                let engine = paths.open_engine()?;
                Ok(Self { engine, files: Some(files), size, paths, _scratch: scratch, _lock: lock })
            }
            Input::Snapshot(path) => {
                let file = open_snapshot(path)?;
                let size = file.metadata().map_err(Error::io(path))?.len();
                let scratch = ScratchDir::new(options.scratch_dir.as_deref())?;
                let paths = Paths { copy: scratch.path().join("state"), original: path.clone() };
                unpack_snapshot(file, options.checksum, &paths.copy)
                    .map_err(|error| Error::StoreAt(path.clone(), paths.translate(error)))?;
                let engine = paths.open_engine()?;
                Ok(Self { engine, files: None, size, paths, _scratch: scratch, _lock: None })
            }
        }
    }

    /// The state that the member would have after its next start, with committed log entries applied.
    pub(crate) fn state(&self) -> Result<MemberState, Error> {
        let engine = self.engine.clone();
        let state = match &self.files {
            Some(files) => MemberState::of_member(files, engine),
            None => MemberState::of_snapshot(engine),
        };
        Ok(state.map_err(|error| self.translate(error))?)
    }

    /// Rewrites an error so that it names the original files.
    pub(super) fn translate(&self, error: StoreError) -> StoreError {
        self.paths.translate(error)
    }
}

pub(crate) fn open_snapshot(path: &Path) -> Result<File, Error> {
    File::open(path).map_err(|error| Error::OpenSnapshot(path.to_owned(), error))
}

/// Unpacks a snapshot into a database in `dir`, which must not exist.
pub(crate) fn unpack_snapshot(file: File, checksum: Checksum, dir: &Path) -> Result<(), StoreError> {
    fs::create_dir(dir).map_err(|e| StoreError::Storage(format!("{}: {e}", dir.display())))?;
    if native_snapshot::is_native(&file) {
        return native_snapshot::unpack(&file, checksum, dir);
    }
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    let engine = Arc::new(RocksEngine::open(dir, &options)?);
    unpack(file, checksum, engine.clone())?;
    engine.flush()
}

/// Takes a shared lock on a data directory, so that no member starts while it is read.
///
/// # Errors
/// [`Error::InUse`]: a member is running there, or the lock file cannot be opened.
pub fn lock_stopped_member(dir: &Path) -> Result<Option<DirLock>, Error> {
    lock_for_reading(dir).map_err(Error::InUse)
}

/// Total size of the files in a directory.
pub(super) fn dir_size(dir: &Path) -> Result<u64, Error> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir).map_err(Error::io(dir))? {
        bytes += entry.and_then(|entry| entry.metadata()).map_err(Error::io(dir))?.len();
    }
    Ok(bytes)
}
