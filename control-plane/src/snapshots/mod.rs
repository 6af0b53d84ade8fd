//! Snapshots on a running server: scheduled and on demand, verified, pruned, with changes archived in
//! between, and listed cluster-wide. K3s: `pkg/etcd/snapshot.go` and `pkg/etcd/s3`.
//!
//! * [`SnapshotManager`]: the entry point; `background` has its tasks, and `request` serves the CLI.
//! * [`SnapshotStorage`]: the local directory and S3.
//! * `index`: the cluster-wide list in the datastore; `file`: one entry.
//! * `controller`: mirrors the index to `ETCDSnapshotFile` objects; `object`: their type and CRD.
//! * `config_secret`: the S3 configuration from a Secret.
//! * `archive`: increments between full snapshots; `s3_queue`: pending uploads and deletions.
//! * `origin`, `ownership`: which cluster a file belongs to; `retention`: which of its own a server deletes.
//! * [`Selection`]: the snapshot that a user's argument stands for; `clusters` and `name` are its parts.
//!
//! - Never prune what is not known to be of this cluster, and of its epoch or an earlier one.
//! - Never prune a snapshot before a newer one is verified.
//! - Never write to the index if nothing changed, and never list increments in it: each write is itself a
//!   change to archive.
//!
//! Restoring needs a stopped server; see [`crate::reset`].

mod archive;
mod background;
mod clusters;
mod config_secret;
mod controller;
mod cron;
mod disk_space;
mod file;
mod index;
mod manager;
mod metrics;
mod name;
mod object;
mod origin;
mod ownership;
mod request;
mod retention;
mod s3;
mod s3_queue;
mod s3_url;
mod schedule;
mod selection;
#[cfg(test)]
mod selection_tests;
mod share;
mod storage;
#[cfg(test)]
pub(crate) mod tests;

use std::time::{Duration, SystemTime};

pub use cron::{TimeZone, UnknownTimeZone};
pub(crate) use file::time as rfc3339;
pub use file::{Metadata, SnapshotError, SnapshotFile, Spec, Status};
pub(crate) use index::listed_here;
pub use manager::SnapshotManager;
pub use name::resolve_name;
pub use request::{
    FileList, Operation, Request, Response, inherited_retention, list_offline, list_repository,
};
pub use s3::S3;
pub use s3_url::{IncompleteS3Url, S3Url};
pub use schedule::Schedule;
pub use selection::Selection;
pub use storage::{SnapshotStorage, repository_for, repository_of};

// Former names.
#[doc(hidden)]
pub use self::Response as Done;
#[doc(hidden)]
pub use self::SnapshotError as Problem;
#[doc(hidden)]
pub use self::SnapshotManager as Keeper;
#[doc(hidden)]
pub use self::SnapshotStorage as Places;
#[doc(hidden)]
pub use self::list_offline as look;

/// A server's snapshot configuration.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where snapshots are stored.
    pub places: SnapshotStorage,
    /// The schedule; `None` disables scheduled snapshots.
    pub schedule: Option<Schedule>,
    /// The name prefix of scheduled snapshots.
    pub name: String,
    /// The number of scheduled snapshots to retain locally; 0 retains all.
    pub retention: usize,
    /// The archive interval; `None` disables archiving.
    pub archive: Option<Duration>,
    /// How often the index is reconciled with the backends.
    pub reconcile: Duration,
}

/// The time, in Unix milliseconds.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
