//! The source of a migration, read into a private local replica.

use std::path::Path;
use std::sync::Arc;

use skiff_sql::db::{self, PoolOptions};
use skiff_sql::transfer::Reader;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::etcd_snapshot::Checksum;
use skiff_store::mvcc::{Mvcc, MvccConfig};

use super::client::Client;
use super::replica::EtcdReplica;
use super::{Error, Location, blocking};
use crate::etcdutl::{self, Input, ReadOptions};

/// An open source.
pub(super) enum Source {
    /// An SQL database.
    Database(Reader),
    /// A running etcd.
    Etcd(Box<EtcdReplica>),
    /// A data directory or a snapshot, which does not change.
    Files { mvcc: Arc<Mvcc>, _opened: Box<etcdutl::Source> },
}

impl Source {
    /// Reads everything at `location` into a replica under `scratch`.
    pub(super) async fn open(location: &Location, scratch: &Path, read: &ReadOptions) -> Result<Self, Error> {
        let dir = scratch.join("source");
        match location {
            Location::Database(endpoint) => {
                // A missing source database is an error; never create it.
                let options = PoolOptions { create: false, ..PoolOptions::default() };
                let db = db::connect(endpoint, &options).await?;
                Ok(Source::Database(Reader::open(db, dir).await?))
            }
            Location::Etcd(endpoint, access) => {
                let client = Client::connect(endpoint, access).await?;
                Ok(Source::Etcd(Box::new(EtcdReplica::start(client, dir).await?)))
            }
            Location::DataDir(path) => open_files(Input::DataDir(path.clone()), read.clone()).await,
            Location::Snapshot(path) => open_files(Input::Snapshot(path.clone()), read.clone()).await,
        }
    }

    /// The replica.
    pub(super) fn mvcc(&self) -> &Arc<Mvcc> {
        match self {
            Source::Database(reader) => reader.mvcc(),
            Source::Etcd(replica) => replica.mvcc(),
            Source::Files { mvcc, .. } => mvcc,
        }
    }

    /// The ID that distinguishes this store from others; 0 if it has none.
    pub(super) fn identity(&self) -> u64 {
        match self {
            Source::Database(reader) => reader.identity(),
            Source::Etcd(replica) => replica.cluster_id(),
            Source::Files { .. } => 0,
        }
    }

    /// Brings the replica up to the source's current revision. Transient errors are retried.
    pub(super) async fn advance(&mut self) -> Result<(), Error> {
        match self {
            Source::Database(reader) => Ok(reader.advance().await?),
            Source::Etcd(replica) => replica.advance().await,
            Source::Files { .. } => Ok(()),
        }
    }

    /// Like [`Source::advance`], and also waits for writes that may still be in flight.
    pub(super) async fn drain(&mut self) -> Result<(), Error> {
        match self {
            Source::Database(reader) => Ok(reader.settle().await?),
            _ => self.advance().await,
        }
    }

    /// Like [`Source::drain`], and also fetches what a watch does not report: leases without keys.
    pub(super) async fn sync_all(&mut self) -> Result<(), Error> {
        self.drain().await?;
        match self {
            Source::Etcd(replica) => replica.sync_leases().await,
            _ => Ok(()),
        }
    }

    /// Whether the source can still be written to.
    pub(super) fn is_live(&self) -> bool {
        !matches!(self, Source::Files { .. })
    }
}

async fn open_files(input: Input, read: ReadOptions) -> Result<Source, Error> {
    blocking(move || {
        let opened = etcdutl::Source::open(&input, &read)?;
        Ok(Source::Files { mvcc: opened.state()?.mvcc, _opened: Box::new(opened) })
    })
    .await
}

/// Unpacks a snapshot into `dir` and opens it.
pub(super) fn open_unpacked(path: &Path, dir: &Path) -> Result<Arc<Mvcc>, etcdutl::Error> {
    let failed = |error| etcdutl::Error::StoreAt(path.to_owned(), error);
    let file = etcdutl::open_snapshot(path)?;
    etcdutl::unpack_snapshot(file, Checksum::Compare, dir).map_err(failed)?;
    let options = RocksOptions { compact: false, ..RocksOptions::default() };
    let engine = RocksEngine::open(dir, &options).map_err(failed)?;
    Mvcc::open(Arc::new(engine), MvccConfig::default()).map_err(failed)
}
