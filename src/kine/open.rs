//! Opens the store in an SQL database, for `skiff kine` and `skiff server`.

use std::sync::Arc;
use std::time::Duration;

use skiff_control_plane::k3s_datastore;
use skiff_sql::db::{self, Database, DbError, DbErrorKind, PoolOptions};
use skiff_sql::endpoint::Endpoint;
use skiff_sql::{SqlConfig, SqlStore, StoreOptions};
use skiff_store::Error;
use skiff_store::clock::SystemClock;
use skiff_store::engine::rocks::RocksOptions;

use crate::config::CacheSizes;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How often a store is opened on a primary that then fails. Waiting for a primary does not count.
const OPEN_ATTEMPTS: u32 = 3;

/// An SQL datastore and the settings of its store.
pub(crate) struct SqlDatastore<'a> {
    pub(crate) endpoint: &'a Endpoint,
    pub(crate) pool: &'a PoolOptions,
    pub(crate) config: SqlConfig,
    pub(crate) caches: CacheSizes,
    pub(crate) stop_on_lost_commits: bool,
    /// Refuse a database that K3s has written, before anything is written to it.
    pub(crate) refuse_k3s: bool,
}

enum OpenError {
    /// Possibly a failover.
    Transient(String),
    Fatal(String),
}

impl SqlDatastore<'_> {
    /// Waits for the database's primary, and opens the store in it.
    ///
    /// # Errors
    /// The connection settings are invalid, or the database is unusable.
    pub(crate) async fn open(&self) -> Result<Arc<SqlStore>, String> {
        let mut attempt = 1;
        loop {
            match self.open_in(self.wait_for_primary().await?).await {
                Ok(store) => return Ok(store),
                Err(OpenError::Transient(error)) if attempt < OPEN_ATTEMPTS => {
                    tracing::warn!(%error, "failed to open the datastore; will retry");
                }
                Err(OpenError::Transient(error) | OpenError::Fatal(error)) => return Err(error),
            }
            attempt += 1;
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn open_in(&self, db: Arc<dyn Database>) -> Result<Arc<SqlStore>, OpenError> {
        if self.refuse_k3s
            && let Err(problem) = k3s_datastore::refuse_database(db.as_ref(), self.endpoint).await
        {
            return Err(match db::check_primary(db.as_ref()).await {
                Ok(()) => OpenError::Fatal(problem),
                Err(_) => OpenError::Transient(problem),
            });
        }
        let mut config = self.config.clone();
        config.mvcc.watch_history_bytes = self.caches.watch_history;
        let mut options = StoreOptions::default();
        options.stop_on_lost_commits = self.stop_on_lost_commits;
        options.rocks = RocksOptions {
            memtable_bytes: self.caches.memtables,
            block_cache_bytes: self.caches.block_cache,
            ..RocksOptions::default()
        };
        let opened = SqlStore::open_with(db, config, options, Arc::new(SystemClock::default())).await;
        opened.map_err(|error| match error {
            Error::Unavailable(_) => OpenError::Transient(error.to_string()),
            _ => OpenError::Fatal(error.to_string()),
        })
    }

    /// The database may be starting at the same time as this server, or failing over.
    async fn wait_for_primary(&self) -> Result<Arc<dyn Database>, String> {
        loop {
            match self.connect().await {
                Ok(db) => return Ok(db),
                Err(error) if error.kind() == DbErrorKind::Unreachable => {
                    tracing::warn!(%error, "failed to connect to the database; will retry");
                    tokio::time::sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return Err(error.to_string()),
            }
        }
    }

    async fn connect(&self) -> Result<Arc<dyn Database>, DbError> {
        let db = db::connect(self.endpoint, self.pool).await?;
        if let Err(error) = db::check_primary(db.as_ref()).await {
            // A database logs each connection that is dropped without a goodbye.
            let _ = tokio::time::timeout(RETRY_INTERVAL, db.close()).await;
            return Err(error);
        }
        Ok(db)
    }
}
