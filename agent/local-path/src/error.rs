//! Why an operation failed.

use std::io;
use std::path::{Path, PathBuf};

use crate::api::InvalidPath;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Path(#[from] InvalidPath),
    #[error("invalid volume name {0:?}: expected \"pvc-\" and a UID")]
    VolumeName(String),
    #[error("{} is a symbolic link or not a directory", .0.display())]
    NotDirectory(PathBuf),
    #[error("{} exists again, and is not empty", .0.display())]
    NotEmpty(PathBuf),
    #[error("{} overlaps the directory of volume {volume}", path.display())]
    Overlaps { path: PathBuf, volume: String },
    #[error("{} overlaps the node's records of its volumes", .0.display())]
    OverlapsRecords(PathBuf),
    #[error("the volume names {}, but its directory is {}", named.display(), recorded.display())]
    OtherPath { named: PathBuf, recorded: PathBuf },
    #[error("{} is in use: {} is a mount point", path.display(), mount_point.display())]
    MountedBelow { path: PathBuf, mount_point: PathBuf },
    #[error("{} is in use: it is bind-mounted at {} in the mount namespace of process {pid}", path.display(), mount_point.display())]
    BindMounted { path: PathBuf, mount_point: PathBuf, pid: u32 },
    #[error("an earlier operation on the volume is still running")]
    Busy,
    #[error("cannot read {}: {source}", path.display())]
    Record { path: PathBuf, source: serde_json::Error },
    #[error("cannot read {}: it has version {version}, of a newer release", path.display())]
    RecordVersion { path: PathBuf, version: u32 },
    #[error("failed to {action} {}: {source}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

impl Error {
    pub(crate) fn is_storage_full(&self) -> bool {
        matches!(self, Error::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }
}

pub(crate) trait Context<T> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error>;
}

impl<T, E: Into<io::Error>> Context<T> for Result<T, E> {
    fn context(self, action: &'static str, path: &Path) -> Result<T, Error> {
        self.map_err(|source| Error::Io { action, path: path.to_owned(), source: source.into() })
    }
}

/// `None` for a file that does not exist.
pub(crate) fn optional<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
