//! Cluster reset options.

/// A reset request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reset {
    /// The snapshot to restore; `None` keeps the server's own data.
    pub restore: Option<Restore>,
    /// Raise the revision by this much, and mark everything before as compacted. 0 keeps revision and history;
    /// `None` asks for [`bump_revision`](super::bump_revision).
    pub bump: Option<i64>,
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
