//! Snapshot backends.

mod bucket;
mod folder;
mod share;

use std::path::PathBuf;

use async_trait::async_trait;
use futures::future::BoxFuture;

pub use bucket::{Bucket, BucketConfig, Lookup};
pub use folder::Folder;

use crate::{ByteStream, Entry, Info, Origin, Result};

/// A file's metadata, available once it is fully read.
pub type Told = BoxFuture<'static, Result<Info>>;

/// A backend that stores files and their metadata.
///
/// Names are file names without a directory; [`check_name`] validates them.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The file's URL, for display. Contains no secret.
    fn location(&self, name: &str) -> String;

    /// All snapshots, oldest first. Foreign files that look like snapshots are included, with the
    /// metadata that can be derived.
    async fn list(&self) -> Result<Vec<Info>>;

    /// One file's metadata; `None` if it is not found.
    async fn find(&self, name: &str) -> Result<Option<Info>>;

    /// Stores a file and its metadata. It gets its name once complete and durable, and never
    /// overwrites. Returns the metadata.
    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info>;

    /// Reads a raw file, without verifying its checksums.
    async fn read(&self, name: &str) -> Result<ByteStream>;

    /// Deletes a file and its metadata. A missing file is not an error.
    async fn delete(&self, name: &str) -> Result<()>;

    /// The file's path, if it can be opened in place.
    fn local_path(&self, _name: &str) -> Option<PathBuf> {
        None
    }

    /// As [`Backend::list`], with origins. An unreadable sidecar is no error.
    async fn entries(&self) -> Result<Vec<Entry>> {
        Ok(self.list().await?.into_iter().map(Entry::from).collect())
    }

    /// As [`Backend::find`], with the origin. An unreadable sidecar is no error.
    async fn entry(&self, name: &str) -> Result<Option<Entry>> {
        Ok(self.find(name).await?.map(Entry::from))
    }

    /// As [`Backend::write`], and stores the origin with the metadata if the backend can.
    async fn write_entry(
        &self,
        name: &str,
        content: ByteStream,
        told: Told,
        _origin: Option<&Origin>,
    ) -> Result<Info> {
        self.write(name, content, told).await
    }
}

#[doc(hidden)]
pub use Backend as Place;

/// Validates a snapshot name: K3s's names, without a directory.
///
/// # Errors
/// [`crate::Error::Refused`].
pub fn check_name(name: &str) -> Result<()> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.is_empty() || name.starts_with('.') || name.len() > 255 || !name.chars().all(allowed) {
        return Err(crate::Error::Refused(format!(
            "invalid snapshot name {name:?}: use letters, digits, dots, hyphens and underscores, without a \
             directory"
        )));
    }
    Ok(())
}

/// Sorts in listing order.
pub(crate) fn sort(found: &mut [Entry]) {
    found.sort_by(|a, b| (a.info.created, &a.info.name).cmp(&(b.info.created, &b.info.name)));
}

/// The metadata of each entry.
pub(crate) fn infos(entries: Vec<Entry>) -> Vec<Info> {
    entries.into_iter().map(|entry| entry.info).collect()
}

/// The file already exists.
pub(crate) fn taken(location: &str) -> crate::Error {
    crate::Error::Refused(format!("{location} already exists"))
}
