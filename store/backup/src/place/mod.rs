//! Where snapshots are kept.

mod bucket;
mod folder;

use async_trait::async_trait;
use futures::future::BoxFuture;

pub use bucket::{Bucket, BucketConfig, Lookup};
pub use folder::Folder;

use crate::{ByteStream, Info, Result};

/// What is known of a file once it was read to its end.
pub type Told = BoxFuture<'static, Result<Info>>;

/// A place that keeps files with what is known of them.
///
/// Names are those of files, without a folder; [`check_name`] says which are allowed.
#[async_trait]
pub trait Backend: Send + Sync + 'static {
    /// The file's URL: where a person finds it. Holds no secret.
    fn location(&self, name: &str) -> String;

    /// All snapshots, oldest first. A file of somebody else's that looks like one is told
    /// of too, with what can be known of it.
    async fn list(&self) -> Result<Vec<Info>>;

    /// What is known of one file; `None` where it is not there.
    async fn find(&self, name: &str) -> Result<Option<Info>>;

    /// Keeps a file, and what is known of it. It has its name once it is whole and durable,
    /// and replaces none. Answers what is known.
    async fn write(&self, name: &str, content: ByteStream, told: Told) -> Result<Info>;

    /// Reads a file as it is: what is known of it is not compared.
    async fn read(&self, name: &str) -> Result<ByteStream>;

    /// Deletes a file and what is known of it. It is no fault if it is gone already.
    async fn delete(&self, name: &str) -> Result<()>;
}

#[doc(hidden)]
pub use Backend as Place;

/// Whether a snapshot may be called so: K3s's names, without a folder.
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

/// As every place lists them.
fn sort(found: &mut [Info]) {
    found.sort_by(|a, b| (a.created, &a.name).cmp(&(b.created, &b.name)));
}

/// There is such a file already.
fn taken(location: &str) -> crate::Error {
    crate::Error::Refused(format!("{location} already exists"))
}
