//! A server's datastore: embedded, that of other servers, an SQL database or an external etcd.

use std::sync::Arc;

use skiff_control_plane::etcd::remote::RemoteDatastore;
use skiff_raft::Node;
use skiff_remote::{Options, RemoteStore};
use skiff_sql::endpoint::{Endpoint as Datastore, EtcdEndpoint};
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::{Cluster, Store};
use tokio::sync::watch;

use super::config::Config;
use crate::config::CacheSizes;
use crate::etcd::Running;
use crate::kine::{SqlDatastore, upstream};

/// An open datastore.
pub(super) enum Data {
    /// This server's own etcd member.
    Embedded(Box<Running>),
    /// The other servers' members, with `--disable-etcd`.
    Remote(RemoteDatastore),
    /// A database.
    Sql(Arc<SqlStore>),
    /// An external etcd.
    Etcd(Arc<RemoteStore>),
}

impl Data {
    /// Opens an external datastore. Waits for an SQL database; an etcd is connected in the background.
    ///
    /// # Errors
    /// The connection settings are invalid, or the database is unusable or K3s's.
    pub(super) async fn external(datastore: &Datastore, config: &Config) -> Result<Data, String> {
        if let Datastore::Etcd(etcd) = datastore {
            return Data::etcd(etcd).map(Data::Etcd);
        }
        let sql = SqlDatastore {
            endpoint: datastore,
            pool: &config.pool,
            config: SqlConfig { replica_dir: Some(config.layout.db()), ..SqlConfig::default() },
            caches: CacheSizes::embedded(skiff_kube::memory::limit()),
            stop_on_lost_commits: config.stop_on_lost_commits,
            refuse_k3s: true,
        };
        sql.open().await.map(Data::Sql)
    }

    fn etcd(etcd: &EtcdEndpoint) -> Result<Arc<RemoteStore>, String> {
        let (endpoints, tls) = upstream::endpoints(etcd)?;
        RemoteStore::connect(watch::channel(endpoints).1, Options { tls, ..Options::default() })
    }

    /// The store.
    pub(super) fn store(&self) -> Arc<dyn Store> {
        match self {
            Data::Embedded(running) => running.node(),
            Data::Remote(remote) => remote.store(),
            Data::Sql(store) => store.clone(),
            Data::Etcd(store) => store.clone(),
        }
    }

    /// The members of the store, where these are servers of the cluster.
    pub(super) fn cluster(&self) -> Option<Arc<dyn Cluster>> {
        match self {
            Data::Embedded(running) => Some(running.node()),
            Data::Remote(remote) => Some(remote.store()),
            Data::Sql(_) | Data::Etcd(_) => None,
        }
    }

    /// The member, where the store is the server's own.
    pub(super) fn node(&self) -> Option<Arc<Node>> {
        match self {
            Data::Embedded(running) => Some(running.node()),
            _ => None,
        }
    }

    /// Waits until the embedded member stops on its own.
    pub(super) async fn ended(&self) -> Result<(), String> {
        match self {
            Data::Embedded(running) => running.ended().await,
            _ => std::future::pending().await,
        }
    }

    /// Shuts it down gracefully.
    pub(super) async fn stop(&mut self) {
        match self {
            Data::Embedded(running) => running.stop().await,
            Data::Remote(remote) => remote.store().stop(),
            Data::Sql(store) => store.stop().await,
            Data::Etcd(store) => store.stop(),
        }
    }
}
