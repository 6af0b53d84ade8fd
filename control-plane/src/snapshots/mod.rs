//! What a running server does about snapshots: takes them by a schedule and when it is asked, reads each one
//! back, thins them out, archives changes in between, and tells the other servers of them.
//!
//! * [`SnapshotManager`]: all of it; `upkeep` is what it does by itself, `request` what others ask.
//! * [`SnapshotStorage`]: where snapshots are kept.
//! * `index`: the list that servers share, in the datastore; `file`: an entry.
//! * `archive`: increments between full snapshots; `tasks`: what the bucket lacks of them.
//!
//! - A snapshot must never be deleted before a newer one was read back.
//! - The shared list must never be written to where nothing changed, nor tell of increments: each entry is
//!   itself a change that is archived.
//!
//! Not here: restoring, which is done without a running server.

mod archive;
mod background;
mod cron;
mod disk_space;
mod file;
mod index;
mod manager;
mod metrics;
mod request;
mod retention;
mod s3;
mod s3_queue;
mod s3_url;
mod schedule;
mod storage;
#[cfg(test)]
pub(crate) mod tests;

use std::time::{Duration, SystemTime};

pub use cron::{TimeZone, UnknownTimeZone};
pub use file::{Metadata, SnapshotError, SnapshotFile, Spec, Status};
pub use manager::SnapshotManager;
pub use request::{FileList, Operation, Request, Response, inherited_retention, list_offline};
pub use s3::S3;
pub use s3_url::{IncompleteS3Url, S3Url};
pub use schedule::Schedule;
pub use storage::{SnapshotStorage, repository_of};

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

/// How a server looks after snapshots.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where they are.
    pub places: SnapshotStorage,
    /// When they are taken; none for on demand alone.
    pub schedule: Option<Schedule>,
    /// What the names of scheduled ones begin with.
    pub name: String,
    /// Scheduled ones to keep in the directory; 0 for all.
    pub retention: usize,
    /// How often what has changed is archived; none for never.
    pub archive: Option<Duration>,
    /// How often the list that servers share is compared with what is there.
    pub reconcile: Duration,
}

/// The time, in Unix milliseconds.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
