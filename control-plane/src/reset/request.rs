//! What a reset should do.

/// A cluster to reset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reset {
    /// The snapshot to restore; the server's own data stays if there is none.
    pub restore: Option<Restore>,
    /// Raise the revision by this much, and mark everything before as compacted.
    pub bump: Option<i64>,
}

/// A snapshot to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Restore {
    /// A name in the configured places, a file, or a URL.
    pub path: String,
    /// How far to go.
    pub until: Until,
}

/// The state of a chain of snapshots that is wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Until {
    /// All that the snapshot holds.
    End,
    /// That at a revision.
    Revision(i64),
    /// That at a moment, in Unix milliseconds.
    Time(i64),
}
