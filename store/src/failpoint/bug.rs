//! Fixed bugs that a debug build can put back, so that tests prove that they would find them.

/// A bug that `FAILPOINTS='<name>=return'` plants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// The replica of an SQL store is compacted beyond the database: deleted keys return.
    SqlReplicaCompactsAhead,
    /// An SQL store stays with a primary that `default_transaction_read_only` has closed, and writes to it.
    SqlWritesToFencedPrimary,
    /// An SQL store takes a commit for replicated because it is visible.
    SqlTrustsVisibleCommit,
    /// Retention takes the snapshots of another cluster for its own.
    PrunesForeignSnapshots,
    /// A server that has held a cluster serves an empty datastore.
    ServesEmptyDatastore,
    /// A running server keeps serving when it meets a newer epoch of its cluster.
    IgnoresNewerEpoch,
}

impl Bug {
    /// All of them.
    pub const ALL: &[Bug] = &[
        Bug::SqlReplicaCompactsAhead,
        Bug::SqlWritesToFencedPrimary,
        Bug::SqlTrustsVisibleCommit,
        Bug::PrunesForeignSnapshots,
        Bug::ServesEmptyDatastore,
        Bug::IgnoresNewerEpoch,
    ];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Bug::SqlReplicaCompactsAhead => "bug-sql-replica-compacts-ahead",
            Bug::SqlWritesToFencedPrimary => "bug-sql-writes-to-fenced-primary",
            Bug::SqlTrustsVisibleCommit => "bug-sql-trusts-visible-commit",
            Bug::PrunesForeignSnapshots => "bug-prunes-foreign-snapshots",
            Bug::ServesEmptyDatastore => "bug-serves-empty-datastore",
            Bug::IgnoresNewerEpoch => "bug-ignores-newer-epoch",
        }
    }
}
