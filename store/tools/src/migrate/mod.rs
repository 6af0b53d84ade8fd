//! Migrates a store between databases, running etcd clusters, data directories and snapshots, with its
//! revisions, history, leases, users and roles.
//!
//! Upstream has no counterpart: `etcdctl make-mirror` copies keys but not their revisions.
//!
//! * `location`: where a store can be.
//! * `source`: reads a store into a local replica and keeps it up to date (`replica`: of a running etcd).
//! * `target`: writes a store (`etcd_target`: by replaying its history, see `replay`).
//! * `run`: the steps from the first read to the comparison of hashes.
//!
//! A source is only read. A target is empty or holds an unfinished run of the same migration; no server
//! opens it before it is complete.

mod auth;
mod client;
mod error;
mod etcd_target;
mod keepalive;
mod late_writes;
mod location;
mod replay;
mod replica;
mod run;
mod source;
mod target;

use std::time::Duration;

pub use error::Error;
pub use location::{Credentials, EtcdAccess, Location, LocationError, ResolveEndpoints};
pub use run::{Report, migrate};
use skiff_raft::node::NodeConfig;

use crate::etcdutl::ReadOptions;

/// What to migrate, and how.
#[derive(Debug, Clone)]
pub struct Options {
    /// The source.
    pub from: Location,
    /// The target.
    pub to: Location,
    /// Keeps replicating a source that is still written to, and switches over once it has been idle this
    /// long or on SIGUSR1. `None` requires an idle source.
    pub online: Option<Duration>,
    /// Reads the source and checks the target without changing anything.
    pub dry_run: bool,
    /// Discards what an unfinished migration left in a target database.
    pub restart: bool,
    /// Leaves out users and roles when the target is a running etcd.
    pub skip_auth: bool,
    /// How data directories and snapshots are read.
    pub read: ReadOptions,
    /// The new member; required when the target is a data directory.
    pub member: Option<NodeConfig>,
}

impl Options {
    /// An offline migration with default settings.
    pub fn new(from: Location, to: Location) -> Self {
        let read = ReadOptions::default();
        Self { from, to, online: None, dry_run: false, restart: false, skip_auth: false, read, member: None }
    }
}

/// Runs blocking work off the async workers.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await?
}
