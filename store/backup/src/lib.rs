//! Saves, verifies, prunes and restores snapshots of any store. Upstream: K3s's `pkg/etcd`.
//!
//! A snapshot is an [`skiff_store::etcd_snapshot`] file: etcd's own format for every datastore, so
//! that etcd's tools, K3s and skiff on any datastore can open it. It may be compressed and
//! encrypted for storage.
//!
//! * [`Repository`]: snapshot operations across all backends.
//! * [`place`]: backends: a directory, a bucket.
//! * [`envelope`]: compression and encryption.
//! * [`Info`]: a snapshot's metadata; [`Notes`]: the part of it embedded in the snapshot.
//! * [`Origin`]: the cluster that it was taken of, which an [`Entry`] adds to its metadata.
//!
//! An incremental snapshot holds only the changes since its parent. [`Repository::chain`] finds the
//! chain to a revision or a time.
//!
//! Scheduling snapshots, and restoring a server's data, are left to the server.
//!
//! - Never give a file its final name before it is complete and durable.
//! - Never delete a snapshot because something else could not be read.

mod entry;
pub mod envelope;
mod error;
mod info;
mod notes;
pub mod place;
mod repository;
mod sidecar;
mod stream;
mod sums;

pub use entry::{Entry, Origin};
pub use error::{Error, Result};
pub use info::{Info, Kind};
pub use notes::{Moment, Notes};
pub use repository::{Change, Failure, Listing, Progress, Report, Repository, Save, Saved, Silent, Target};

use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;

/// A file's bytes, in chunks.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>;
