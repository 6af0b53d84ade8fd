//! Why a server must not serve, with the remedies.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::ClusterIdentity;
use crate::join::ServerUrl;

const RESTORE: &str = "restore a snapshot with `skiff etcd-snapshot restore`";

/// A server of a later epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Successor {
    pub(super) epoch: u64,
    pub(super) url: String,
    /// It runs on a database or an external etcd.
    pub(super) is_external: bool,
    /// This server found it at an address of its cluster. Any other may be a copy that was restored for a test.
    pub(super) is_known: bool,
}

impl Successor {
    /// Its supervisor, if a server that is configured to join may join it unasked.
    #[must_use]
    pub fn joinable(&self) -> Option<ServerUrl> {
        ServerUrl::parse(&self.url).ok().filter(|_| self.is_known && !self.is_external)
    }

    fn remedy(&self) -> String {
        match self.is_external {
            true => "Give this server the --datastore-endpoint of that one".to_owned(),
            false => format!(
                "Start this server with --server {} and no --datastore-endpoint to join it; the local data is then \
                 moved aside",
                self.url
            ),
        }
    }
}

/// Why a server must not serve. In each case its data is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The datastore is empty, foreign or outdated.
    #[error(
        "this server has held {held} in {before}, but {problem}. Nothing was changed. Give it the datastore that it \
         had (check --datastore-endpoint and the disks), move the data with `skiff datastore migrate`, {RESTORE}, or \
         join a running server of the cluster with --server. To give up that data, start with \
         --accept-datastore={}",
        held.epoch
    )]
    Mismatch {
        /// What the data directory has held.
        held: ClusterIdentity,
        /// Where.
        before: String,
        /// What is there now.
        problem: String,
    },
    /// The same, for a data directory that a release without identities has left.
    #[error(
        "this server has held a cluster, but {0} is empty. Nothing was changed. Give it the datastore that it had \
         (check --datastore-endpoint and the disks), or {RESTORE}. To create a new cluster, start with \
         --accept-datastore=0"
    )]
    Emptied(String),
    /// The machine is an agent, with this record of its join.
    #[error(
        "this machine is an agent of a cluster, and would create a second one. To make it a server of its cluster, \
         pass the server token, and --server URL or the servers' --datastore-endpoint. To create a new cluster, \
         delete {}",
        .0.display()
    )]
    Agent(PathBuf),
    /// The data directory is not on the disk that it was on.
    #[error(
        "this server has held {held} on the disk at {}, which is not mounted or was replaced. Nothing was changed. \
         Mount it, {RESTORE}, or join a running server of the cluster with --server. To create a new cluster, start \
         with --accept-datastore={}",
        mount.display(),
        held.epoch
    )]
    DiskMissing {
        /// What the disk has held.
        held: ClusterIdentity,
        /// Its mount point.
        mount: PathBuf,
    },
    /// A cluster answers at the virtual address of the one that would be created.
    #[error(
        "not creating a new cluster, since one answers at --control-plane-vip. Join it with --server {0} and its \
         token, or with its --datastore-endpoint. For a separate cluster, choose another address"
    )]
    AddressAnswers(ServerUrl),
    /// The same at `--server`, which a server with an external datastore does not join.
    #[error(
        "not creating a new cluster in an empty datastore, since one answers at --server {0}. To join it, give this \
         server that one's --datastore-endpoint, or none if it has none; SQLite serves only one machine, so move such a \
         cluster with `skiff datastore migrate` first. For a separate cluster, remove --server"
    )]
    ServerAnswers(ServerUrl),
    /// The datastore is a copy, and the original is in use.
    #[error(
        "the cluster is still running at {0}, on another datastore. Nothing was changed. Give this server the \
         datastore of that one, or stop all servers before you copy their data. For a separate copy, as for a test, \
         {RESTORE} and --cluster-reset-new-id"
    )]
    StillRunning(ServerUrl),
    /// The first start after a reset finds that the cluster runs without it.
    #[error(
        "this server was reset or restored, but its cluster is running at {server} with other data. Nothing was \
         changed. To replace that data, stop all of those servers and start this one first. To give up the reset, move \
         server/db/etcd away, and start with --server {server} or that one's --datastore-endpoint, and with \
         --accept-datastore={epoch}"
    )]
    RunningSinceReset {
        /// One of the running servers.
        server: ServerUrl,
        /// The epoch that the reset has chosen.
        epoch: u64,
    },
    /// A later epoch has replaced this server's.
    #[error(
        "this server's cluster was reset, restored or migrated, and continues without it at {} (epoch {}). The data \
         of epoch {own} is kept. {}. To continue with this server's data instead, stop that cluster and start with \
         --accept-datastore={own}",
        successor.url,
        successor.epoch,
        successor.remedy()
    )]
    Superseded {
        /// This server's epoch.
        own: u64,
        /// A server of the later one.
        successor: Successor,
    },
    /// The datastore's contents were replaced while the server ran. A new start decides.
    #[error("the datastore no longer holds {0}")]
    Changed(ClusterIdentity),
    /// A datastore request failed.
    #[error("{0}")]
    Store(#[from] skiff_store::Error),
    /// A file or record is unusable.
    #[error("{0}")]
    Failed(String),
}

impl From<String> for Error {
    fn from(problem: String) -> Error {
        Error::Failed(problem)
    }
}
