//! Why a reset or a drill is refused.

use std::path::PathBuf;

use crate::bootstrap::BootstrapError;
use crate::identity::ClusterIdentity;

/// A failed check. No message contains a secret.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(
        "{} is a mount point or a symlink and cannot be renamed: mount or link all of {} instead",
        .etcd.display(),
        .db.display()
    )]
    NotRenamable { etcd: PathBuf, db: PathBuf },
    #[error(
        "this server must join again without its old data, but {} is a mount point and cannot be renamed: move \
         everything in it elsewhere, and start again",
        .0.display()
    )]
    MountedOldData(PathBuf),
    #[error("a reset needs the name {}: rename that directory", .0.display())]
    StagingExists(PathBuf),
    #[error(
        "it contains no bootstrap data: this server never finished joining. Reset another server, or restore a \
         snapshot"
    )]
    NeverJoined,
    #[error(
        "it belongs to a different cluster ({snapshot}) than this server's data ({held}). To replace that cluster, \
         such as an empty one that a reinstalled server has founded, add --accept-datastore={epoch} to this command; \
         its data, token and snapshots are kept"
    )]
    Foreign { snapshot: String, held: String, epoch: u64 },
    #[error(
        "an external etcd must be restored with its own tools: run etcdutl snapshot restore on each of its members. \
         With --datastore-endpoint= this command applies to the embedded datastore"
    )]
    ExternalEtcd,
    #[error(
        "{endpoint} holds {present}, which this restore would replace with another. Give this server a database of its \
         own with --datastore-endpoint. To replace that cluster, add --accept-datastore={}; its tables are kept",
        present.epoch
    )]
    DatabaseInUse { endpoint: String, present: ClusterIdentity },
    #[error("{endpoint}: {source}")]
    Database { endpoint: String, source: Box<skiff_sql::db::DbError> },
    #[error("the cluster's settings are malformed: {0}")]
    MalformedSettings(#[from] serde_json::Error),
    #[error("the cluster's settings have the unsupported version {0}")]
    SettingsVersion(u32),
    #[error("other servers keep changing the cluster's settings")]
    SettingsConflict,
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    /// The next epoch cannot be determined, or the previous one is still running.
    #[error("{0}")]
    Epoch(String),
    /// A file of the server is unusable; the text names it.
    #[error("{0}")]
    File(String),
}

impl Error {
    /// The message for the user.
    pub(super) fn refusal(self) -> String {
        format!("{self}. Nothing was changed")
    }
}
