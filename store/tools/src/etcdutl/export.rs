//! `snapshot export`: writes a snapshot in etcd's own (bbolt) format.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde::Serialize;
use skiff_store::SnapshotSpec;
use skiff_store::etcd_snapshot::{Written, write};
use skiff_store::mvcc::Mvcc;

use super::{Error, Input, ReadOptions, Source};

/// An exported snapshot.
#[derive(Debug, Clone, Serialize)]
pub struct Exported {
    /// Path of the file.
    pub file: String,
    /// Revision of the snapshot.
    pub revision: i64,
    /// Size of the file in bytes.
    pub size: u64,
}

/// Writes a snapshot that etcd's `etcdutl` can restore. The file appears complete or not at all.
///
/// # Errors
/// The input cannot be read, or `target` cannot be written.
pub fn export(input: &Input, options: &ReadOptions, target: &Path) -> Result<Exported, Error> {
    let source = Source::open(input, options)?;
    let state = source.state()?;
    let written =
        write_snapshot(&state.mvcc, &partial_path(target)?, target).map_err(|error| match error {
            Error::Store(error) => Error::Store(source.translate(error)),
            other => other,
        })?;
    Ok(Exported { file: target.display().to_string(), revision: written.revision, size: written.size })
}

/// Writes a snapshot to `partial`, and renames it to `target` once it is complete.
pub(crate) fn write_snapshot(mvcc: &Mvcc, partial: &Path, target: &Path) -> Result<Written, Error> {
    let file = create_private(partial).map_err(Error::io(target))?;
    let written = write(mvcc, file, &SnapshotSpec::default()).map_err(Error::Store);
    let result =
        written.and_then(|written| commit(partial, target).map(|()| written).map_err(Error::io(target)));
    if result.is_err() {
        let _ = fs::remove_file(partial);
    }
    result
}

/// The path of the file while it is incomplete: `<target>.part`, as with etcdctl.
pub(crate) fn partial_path(target: &Path) -> Result<PathBuf, Error> {
    let name = target.file_name().filter(|_| !target.is_dir());
    let mut name = name.ok_or_else(|| Error::InvalidFileName(target.to_owned()))?.to_owned();
    name.push(".part");
    Ok(target.with_file_name(name))
}

/// Mode 0600: a snapshot contains every secret in the store.
fn create_private(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn commit(partial: &Path, target: &Path) -> std::io::Result<()> {
    fs::rename(partial, target)?;
    let parent = target.parent().filter(|parent| !parent.as_os_str().is_empty());
    File::open(parent.unwrap_or(Path::new(".")))?.sync_all()
}
