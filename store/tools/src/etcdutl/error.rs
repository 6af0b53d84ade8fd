//! Errors of the offline tools.

use std::io;
use std::path::{Path, PathBuf};

/// Why an offline tool failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The store or the Raft log is corrupt or cannot be accessed.
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    /// A store error that is reported with the path it occurred in.
    #[error("{path}: {1}", path = .0.display())]
    StoreAt(PathBuf, skiff_store::Error),
    /// A file or directory cannot be accessed.
    #[error("{path}: {1}", path = .0.display())]
    Io(PathBuf, io::Error),
    /// The snapshot file cannot be opened.
    #[error("failed to open snapshot {path}: {1}", path = .0.display())]
    OpenSnapshot(PathBuf, io::Error),
    /// The temporary directory cannot be created in this parent.
    #[error("failed to create a temporary directory in {path}: {1}", path = .0.display())]
    ScratchDir(PathBuf, io::Error),
    /// The data directory cannot be locked for reading; usually its member is running.
    #[error("{0}; stop it first, or query it with etcdctl endpoint status, endpoint hashkv or snapshot save")]
    InUse(String),
    /// The data directory cannot be created or locked for writing.
    #[error("{0}")]
    Lock(String),
    /// The directory holds no member.
    #[error("{} is not the data directory of a member", .0.display())]
    NotDataDir(PathBuf),
    /// The directory to restore into is in use.
    #[error("data-dir {0:?} not empty or could not be read; specify a new directory (--data-dir)")]
    NotEmpty(PathBuf),
    /// The path to restore into has no final component.
    #[error("invalid --data-dir: not a directory name")]
    InvalidDataDir,
    /// The path to export to is a directory or has no final component.
    #[error("{} is not a valid file name", .0.display())]
    InvalidFileName(PathBuf),
    /// The restored directory cannot be moved into place.
    #[error("failed to rename {from} to {to}: {2}", from = .0.display(), to = .1.display())]
    Rename(PathBuf, PathBuf, io::Error),
    /// The store answered a request with a response of another type.
    #[error("unexpected response from the store")]
    UnexpectedResponse,
    /// Writing a dump failed.
    #[error("failed to write output: {0}")]
    Output(io::Error),
}

impl Error {
    /// For `map_err`: attaches a path to an I/O error.
    pub(crate) fn io(path: &Path) -> impl Fn(io::Error) -> Self + Copy {
        move |error| Self::Io(path.to_owned(), error)
    }
}
