//! Fixed bugs that a debug build can put back, so that tests prove that they would find them.

/// A bug that `FAILPOINTS='<name>=return'` plants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Bug {
    /// The replica of an SQL store is compacted beyond the database: deleted keys return.
    SqlReplicaCompactsAhead,
}

impl Bug {
    /// All of them.
    pub const ALL: &[Bug] = &[Bug::SqlReplicaCompactsAhead];

    /// Its name.
    pub const fn name(self) -> &'static str {
        match self {
            Bug::SqlReplicaCompactsAhead => "bug-sql-replica-compacts-ahead",
        }
    }
}
