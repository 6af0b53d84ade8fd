//! Errors of a migration.

use std::path::PathBuf;

use skiff_sql::db::DbError;
use skiff_store::mvcc::Digest;

use crate::etcdutl;

/// Why a migration failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// An error at the source.
    #[error("--from: {0}")]
    Source(Box<Error>),
    /// An error at the target.
    #[error("--to: {0}")]
    Target(Box<Error>),
    /// The target cannot be read for verification.
    #[error("failed to read the target back: {0}")]
    ReadBack(Box<Error>),
    /// A store or a local replica failed.
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    /// An SQL database cannot be reached.
    #[error(transparent)]
    Database(#[from] DbError),
    /// A data directory or a snapshot cannot be read or written.
    #[error(transparent)]
    Files(#[from] etcdutl::Error),
    /// The target data directory cannot be created.
    #[error(transparent)]
    CreateDataDir(#[from] etcdutl::CreateError),
    /// Replaying the source's revisions into a running etcd would not end in reasonable time.
    #[error(
        "a running etcd would need {0} writes to reach the source's revision: migrate to snapshot:FILE, and restore \
         etcd from that"
    )]
    TooManyRevisions(i64),
    /// The endpoints or TLS files of an etcd are invalid.
    #[error("{0}")]
    Connect(String),
    /// A request to etcd failed.
    #[error("etcd request failed: {} ({})", .0.message(), .0.code())]
    Etcd(#[from] tonic::Status),
    /// The transaction for one revision failed.
    #[error("failed to write revision {revision} ({changes} changes): {} ({})", status.message(), status.code())]
    Write {
        /// The revision.
        revision: i64,
        /// Number of changes in it.
        changes: usize,
        /// The response.
        status: tonic::Status,
    },
    /// A background task panicked or was cancelled.
    #[error("background task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
    /// Signal handlers cannot be installed.
    #[error("failed to install signal handlers: {0}")]
    Signals(std::io::Error),
    /// The named signal stopped the migration.
    #[error("{0}: migration stopped; the source is unchanged, and the same command resumes it")]
    Interrupted(&'static str),
    /// The target is a data directory, but [`Options::member`](super::Options::member) is not set.
    #[error("a data directory target requires a member configuration")]
    NoMember,
    /// The target snapshot file exists.
    #[error("{} already exists: specify a new file", .0.display())]
    FileExists(PathBuf),
    /// The target etcd has been written to.
    #[error(
        "the target is not empty: it is at revision {revision} with {keys} keys and {leases} leases, and holds \
         no unfinished migration of this source; revisions can only be preserved in an etcd that was never \
         written to"
    )]
    TargetNotEmpty {
        /// Its revision.
        revision: i64,
        /// Number of keys.
        keys: i64,
        /// Number of leases.
        leases: usize,
    },
    /// Another client writes to the target etcd.
    #[error(
        "the target is at revision {found}, expected {expected}: another client is writing to it; stop that \
         client and start again with an empty target"
    )]
    TargetModified {
        /// The revision it should be at.
        expected: i64,
        /// The revision it is at.
        found: i64,
    },
    /// This many users have passwords, which etcd's API cannot import.
    #[error(
        "{0} users have passwords, and a running etcd cannot import password hashes: migrate to snapshot:PATH \
         and restore etcd from it, or leave out users and roles with --skip-auth"
    )]
    PasswordUsers(usize),
    /// A lease that must be revoked at the target still has keys.
    #[error(
        "lease {0:016x} has keys at the target, but expired at the source or was granted again with another \
         TTL: start again with an empty target"
    )]
    LeaseConflict(i64),
    /// The source changed during an offline migration: the revision copied, and the current one.
    #[error(
        "the source advanced from revision {0} to {1} during the copy: stop its writers and run the same \
         command again, or use --online"
    )]
    SourceChanged(i64, i64),
    /// The source changed after the switchover: the revision migrated, and the current one.
    #[error(
        "the target is complete up to revision {0}, but the source was written to after that (it is at {1}): \
         the later writes are not in the target"
    )]
    LateWrites(i64, i64),
    /// The watch lags: its revision, and the one that a read returned.
    #[error("timed out waiting for the watch on the source: it is at revision {0}, but a read returned {1}")]
    WatchTimeout(i64, i64),
    /// The source cancelled the watch for this reason.
    #[error("the source cancelled the watch: {0}")]
    WatchCancelled(String),
    /// The source was compacted at this revision, ahead of the replica.
    #[error(
        "the source was compacted at revision {0} before the copy reached it: pause compaction and run again \
         with --restart"
    )]
    Compacted(i64),
    /// The replica has keys of a lease that the source no longer has.
    #[error("keys of an expired lease were still present; run again with --restart")]
    OrphanedKeys,
    /// Users and roles cannot be watched, and they changed.
    #[error("users or roles changed at the source during the copy: run again with --restart")]
    AuthChanged,
    /// Verification failed.
    #[error(
        "the target differs from the source in: {}; do not use it, and start again with --restart or an empty \
         target (source: revision {}, {} keys, {} versions; target: revision {}, {} keys, {} versions)",
        parts.join(", "), expected.revision, expected.keys, expected.versions, found.revision, found.keys,
        found.versions
    )]
    Mismatch {
        /// What differs.
        parts: Vec<&'static str>,
        /// The digest of the source.
        expected: Box<Digest>,
        /// The digest of the target.
        found: Box<Digest>,
    },
}

impl Error {
    pub(super) fn at_source(self) -> Self {
        Self::Source(Box::new(self))
    }

    pub(super) fn at_target(self) -> Self {
        Self::Target(Box::new(self))
    }

    /// The error without its `--from` or `--to` prefix, for callers that have no such flags.
    pub fn without_flag(self) -> Self {
        match self {
            Self::Source(error) | Self::Target(error) => *error,
            other => other,
        }
    }
}
