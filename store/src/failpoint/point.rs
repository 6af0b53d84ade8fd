//! The names of all failpoints, whichever crate has them.

macro_rules! points {
    ($($point:ident $name:literal $about:literal,)*) => {
        /// A place where something can be cut short, named after what has just been done there.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Point {
            $(#[doc = $about] $point,)*
        }

        impl Point {
            /// All of them.
            pub const ALL: &[Point] = &[$(Point::$point,)*];

            /// Its name.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Point::$point => $name,)*
                }
            }
        }
    };
}

points! {
    WalWritten "wal-written" "A batch is written to the WAL, but not synced.",
    WalSynced "wal-synced" "A WAL batch is synced, but not acknowledged.",
    SegmentWritten "segment-written" "A new WAL segment is synced, but not renamed yet.",
    SegmentNamed "segment-named" "A new WAL segment is renamed, but the directory is not synced.",
    StateWritten "state-written" "Entries are applied to the state, but no response was sent.",
    StateFlushed "state-flushed" "The state is flushed, but the log below it is not purged.",
    SnapshotMoved "snapshot-moved" "A received snapshot is moved into place, but the old state is still current.",
    SnapshotCurrent "snapshot-current" "A received snapshot is the current state, but the old one is not deleted.",
    CompactionStep "compaction-step" "A compaction step is done, but not acknowledged.",
    LeaseExpired "lease-expired" "Leases have expired, but are not revoked.",
    SqlWritten "sql-written" "Changes are in the database's transaction, which is not committed.",
    SqlCommitted "sql-committed" "The database has committed changes, but no response was sent.",
    SqlCompacted "sql-compacted" "A part of the history was removed from the database.",
}

impl Point {
    /// Whether only servers of a database get there.
    pub fn needs_database(self) -> bool {
        self.name().starts_with("sql-")
    }
}
