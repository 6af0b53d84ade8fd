//! What a running server does about snapshots: takes them by a schedule and when it is asked,
//! reads each one back, thins them out, archives changes in between, and tells the other
//! servers of them.
//!
//! * [`Keeper`]: all of it; `upkeep` is what it does by itself, `request` what others ask.
//! * [`Places`]: where snapshots are kept.
//! * `ledger`: the list that servers share, in the datastore; `file`: an entry.
//! * `archive`: increments between whole snapshots; `chores`: what the bucket lacks of them.
//!
//! - A snapshot must never be deleted before a newer one was read back.
//! - The shared list must never be written to where nothing changed, nor tell of increments:
//!   each entry is itself a change that is archived.
//!
//! Not here: restoring, which is done without a running server.

mod archive;
mod chores;
mod cron;
mod file;
mod keeper;
mod ledger;
mod metrics;
mod places;
mod request;
mod retention;
mod room;
mod s3;
mod schedule;
#[cfg(test)]
pub(crate) mod tests;
mod upkeep;

use std::time::{Duration, SystemTime};

pub use cron::{TimeZone, UnknownTimeZone};
pub use file::{Metadata, Problem, SnapshotFile, Spec, Status};
pub use keeper::Keeper;
pub use places::Places;
pub use request::{Done, FileList, Operation, Request, inherited_retention, look};
pub use s3::S3;
pub use schedule::Schedule;

/// How a server looks after snapshots.
#[derive(Debug, Clone)]
pub struct Settings {
    /// Where they are.
    pub places: Places,
    /// When they are taken; none for on demand alone.
    pub schedule: Option<Schedule>,
    /// What the names of scheduled ones begin with.
    pub name: String,
    /// Scheduled ones to keep in the folder; 0 for all.
    pub retention: usize,
    /// How often what has changed is archived; none for never.
    pub archive: Option<Duration>,
    /// How often the list that servers share is compared with what is there.
    pub reconcile: Duration,
}

/// The time, in milliseconds since 1970.
fn now() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or(i64::MAX)
}
