//! Small files that must outlast a power cut, and running such work off the async workers.

pub mod private;

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use tokio::task::{JoinError, spawn_blocking};

/// Runs blocking work off the async workers. Its panic becomes the caller's.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await.map_err(JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}

/// The same for work that can fail.
///
/// # Errors
/// It failed or panicked, or the runtime is shutting down.
pub async fn try_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    spawn_blocking(work).await.map_err(|error| format!("background task failed: {error}"))?
}

/// The same for work that fails with an I/O error.
///
/// # Errors
/// As [`try_blocking`].
pub async fn blocking_io<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await?
}

/// Counts `NotFound` as success, as for the removal of what is gone already.
///
/// # Errors
/// Any other error.
pub fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

/// The directory that a file is in. The parent of a bare name is empty, and cannot be opened.
pub fn parent_dir(file: &Path) -> &Path {
    file.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."))
}

/// Replaces a file atomically with one of this mode, and syncs it.
///
/// # Errors
/// Its directory does not exist, or a file operation failed.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    write_temporary(path, bytes, mode)?;
    fs::rename(temporary_path(path), path)?;
    sync_parent(path)
}

/// Reads the first `limit` bytes of a file; `None` if it does not exist.
///
/// # Errors
/// It cannot be read.
pub fn read_prefix(path: &Path, limit: u64) -> io::Result<Option<Vec<u8>>> {
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes)?;
    Ok(Some(bytes))
}

fn temporary_path(path: &Path) -> PathBuf {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    temporary.into()
}

fn write_temporary(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let temporary = temporary_path(path);
    // A leftover of a killed process may have a different mode.
    ignore_not_found(fs::remove_file(&temporary))?;
    let mut file = File::options().write(true).create_new(true).mode(mode).open(temporary)?;
    file.write_all(bytes)?;
    file.sync_all()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    File::open(parent_dir(path))?.sync_all()
}
