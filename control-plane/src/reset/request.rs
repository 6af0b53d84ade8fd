//! Cluster reset options.

use super::settings::ServerSettings;

/// A reset request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reset {
    /// The snapshot to restore; `None` keeps the server's own data.
    pub restore: Option<Restore>,
    /// Raise the revision by this much, and mark everything before as compacted. 0 keeps revision and history;
    /// `None` asks for [`bump_revision`](super::bump_revision).
    pub bump: Option<i64>,
}

/// What a reset accepts, and what it makes of the data.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct ResetPolicy {
    /// Make a separate cluster, with a new ID.
    pub new_id: bool,
    /// The epoch of the server's cluster, if another cluster's snapshot may replace it.
    pub accepted_epoch: Option<u64>,
    /// The token is that of the server's configuration, and was not chosen for this snapshot.
    pub token_may_be_outdated: bool,
    /// The settings to compare with the snapshot's.
    pub settings: ServerSettings,
    /// The supervisor at the server's virtual address, where servers may run that the data does not list.
    pub vip: Option<crate::join::ServerUrl>,
}

/// A snapshot to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    /// A snapshot name in the configured storage, a file path or a URL.
    pub path: String,
    /// The point in time to restore to.
    pub until: Until,
}

/// The target of a point-in-time restore. Its `Debug` output is stored in the reset flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// Everything in the snapshot.
    End,
    /// Up to a revision.
    Revision(i64),
    /// Up to a time, in Unix milliseconds.
    Time(i64),
}
