//! The work behind `skiff takeover`: reads the data of a stopped K3s server, and converts it into a snapshot that
//! `skiff server` restores like one of its own. K3s has no counterpart.
//!
//! * `source`, `etcd_wal`: K3s's datastore, read into a private replica.
//! * `k3s`, `unit`: K3s's settings, from its config files and its systemd unit; `config`: Skiff's config file.
//! * `bootstrap`: K3s's CAs, keys and tokens.
//! * `object`, `survey`, `packaged`: what the objects say of the cluster, and which of them only K3s can use.
//! * `cluster`: the converted state; `target`: the directory and files that it is written to.
//! * [`manifests`]: the files that users added to K3s's data directory.
//! * `notes`: what changes for charts and pods.
//! * [`remains`]: the later removal of K3s.
//!
//! A takeover only reads the source. Objects keep their keys, revisions and bytes, except those that `packaged` and
//! `charts` name, and Secrets, which are encrypted with a key of Skiff's.

mod bootstrap;
mod charts;
mod cluster;
mod config;
mod etcd_wal;
mod k3s;
pub mod manifests;
mod notes;
mod object;
mod options;
mod packaged;
pub mod remains;
mod source;
mod survey;
mod target;
pub mod unit;

use std::path::{Path, PathBuf};

pub use bootstrap::encryption_config;
pub use charts::Charts;
pub use cluster::{Cluster, Report};
pub use config::ConfigFile;
pub use k3s::{K3s, invalid_settings};
pub use notes::notes;
pub use options::{Commands, Options};
pub use source::{Replica, Source, is_empty};
pub use survey::Survey;
pub use target::{Target, finished_marker};

/// Why a takeover failed. No message contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file operation failed.
    #[error("{}: {}", .0.display(), .1)]
    Io(PathBuf, std::io::Error),
    /// K3s is running; the text says how that shows.
    #[error("K3s is still running: {0}. Stop it on every server first (systemctl stop k3s)")]
    Running(String),
    /// A process still runs one of K3s's programs.
    #[error("K3s or one of its pods still runs ({} is {}): disable K3s, and reboot", .process.display(), .program.display())]
    InUse {
        /// Its directory in `/proc`.
        process: PathBuf,
        /// Its program.
        program: PathBuf,
    },
    /// This file of K3s's datastore is newer than the takeover.
    #[error(
        "{} was written after the takeover, so Skiff lacks some of its data: move it away if you do not need that",
        .0.display()
    )]
    NewerData(PathBuf),
    /// The directory has no datastore.
    #[error(
        "{} has neither server/db/etcd nor server/db/state.db: pass K3s's data directory, its database's URL or a \
         snapshot with --from",
        .0.display()
    )]
    NoDatastore(PathBuf),
    /// The datastore is an external etcd.
    #[error(
        "an external etcd is not read or written directly; to read one, pass a snapshot of it (etcdctl snapshot save)"
    )]
    ExternalEtcd,
    /// The datastore has no bootstrap data of K3s.
    #[error("it contains no bootstrap data of K3s; restore other snapshots with skiff etcd-snapshot restore")]
    NotK3s,
    /// No token decrypts the bootstrap data.
    #[error(
        "no known token decrypts K3s's bootstrap data: pass the server token that K3s had when it wrote this data, \
         with --token or --token-file (see server/token in K3s's data directory)"
    )]
    WrongToken,
    /// The bootstrap data is unusable.
    #[error("K3s's bootstrap data is unusable: {0}")]
    Bootstrap(String),
    /// No key decrypts the object at this key.
    #[error(
        "{0} is encrypted with a key that K3s's bootstrap data does not contain: name its EncryptionConfiguration \
         with --set kube-apiserver-arg=encryption-provider-config=FILE"
    )]
    Undecryptable(String),
    /// etcd's write-ahead log is unusable.
    #[error("etcd's write-ahead log {0}: use another server's data directory, or a snapshot")]
    Wal(String),
    /// A store failed.
    #[error(transparent)]
    Store(#[from] skiff_store::Error),
    /// A database failed.
    #[error(transparent)]
    Database(#[from] skiff_sql::db::DbError),
    /// A snapshot cannot be unpacked.
    #[error(transparent)]
    Snapshot(#[from] skiff_backup::Error),
    /// Converting or writing failed.
    #[error("{0}")]
    Convert(String),
}

impl Error {
    fn io(path: &Path) -> impl Fn(std::io::Error) -> Error + use<> {
        let path = path.to_owned();
        move |error| Error::Io(path.clone(), error)
    }

    fn convert(problem: impl ToString) -> Error {
        Error::Convert(problem.to_string())
    }
}

/// Runs blocking work off the async workers.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(Error::convert)?
}
