//! Reads K3s's datastore into a private replica, without writing to it. K3s: `assignManagedDriver` of
//! `pkg/cluster`.

use std::fmt;
use std::fs::{self, File};
use std::io::Read;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{FlockType, fcntl_getlk};
use skiff_backup::place::Folder;
use skiff_backup::{Repository, Silent};
use skiff_control_plane::k3s_datastore;
use skiff_control_plane::layout::Layout;
use skiff_sql::db::{self, Database, DbError, DbErrorKind, PoolOptions};
use skiff_sql::endpoint::Endpoint;
use skiff_sql::transfer::Reader;
use skiff_store::engine::rocks::{RocksEngine, RocksOptions};
use skiff_store::etcd_snapshot::{Checksum, unpack};
use skiff_store::mvcc::{Mvcc, MvccConfig};

use crate::{Error, blocking, etcd_wal};

/// How long a database server must go without a write. A running K3s renews its Leases at least every 10 s.
const QUIET_PERIOD: Duration = Duration::from_secs(12);
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Where K3s's data is.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Source {
    /// The data directory of the embedded etcd.
    Etcd(PathBuf),
    /// An SQLite file.
    Sqlite(PathBuf),
    /// kine's table on a database server.
    Database(Box<Endpoint>),
    /// A snapshot of etcd, zipped or not.
    Snapshot(PathBuf),
}

/// A copy of K3s's datastore.
pub struct Replica {
    pub(crate) mvcc: Arc<Mvcc>,
    _reader: Option<Reader>,
}

impl Source {
    /// The datastore that K3s would use: existing etcd files, else its `--datastore-endpoint`, else SQLite.
    ///
    /// # Errors
    /// There is none, or K3s is running in this directory.
    pub fn of(data_dir: &Path, endpoint: Option<Endpoint>) -> Result<Source, Error> {
        let layout = Layout::new(data_dir);
        let socket = layout.server().join("kine.sock");
        if UnixStream::connect(&socket).is_ok() {
            return Err(Error::Running(format!("it listens on {}", socket.display())));
        }
        match endpoint {
            _ if layout.member().join("snap/db").exists() => Ok(Source::Etcd(layout.etcd())),
            Some(endpoint) => Source::at(endpoint),
            None if layout.sqlite().exists() => Ok(Source::Sqlite(layout.sqlite())),
            None => Err(Error::NoDatastore(data_dir.to_owned())),
        }
    }

    /// An SQLite database or a snapshot, as its first bytes say. Blocks.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn file(path: &Path) -> Result<Source, Error> {
        const SQLITE: &[u8] = b"SQLite format 3\0";
        let mut start = Vec::new();
        let read = File::open(path).and_then(|file| file.take(SQLITE.len() as u64).read_to_end(&mut start));
        read.map_err(Error::io(path))?;
        Ok(if start == SQLITE { Source::Sqlite(path.to_owned()) } else { Source::Snapshot(path.to_owned()) })
    }

    /// The database at an endpoint.
    ///
    /// # Errors
    /// It is an etcd.
    pub fn at(endpoint: Endpoint) -> Result<Source, Error> {
        match endpoint {
            Endpoint::Sqlite(sqlite) => Ok(Source::Sqlite(sqlite.path)),
            Endpoint::Etcd(_) => Err(Error::ExternalEtcd),
            endpoint => Ok(Source::Database(Box::new(endpoint))),
        }
    }

    /// Reads it into a replica below `scratch`.
    ///
    /// # Errors
    /// K3s is running, or the data is missing or corrupt.
    pub async fn read(&self, scratch: &Path) -> Result<Replica, Error> {
        let (dir, copy) = (scratch.join("replica"), scratch.join("copy.db"));
        match self.clone() {
            Source::Etcd(etcd) => blocking(move || read_etcd(&etcd.join("member"), &dir)).await,
            Source::Sqlite(path) => {
                let endpoint = blocking(move || copy_sqlite(&path, &copy)).await?;
                read_kine(connect(&endpoint).await?, dir).await
            }
            Source::Database(endpoint) => {
                let db = connect(&endpoint).await?;
                let (before, quiet) =
                    (newest_id(db.as_ref()).await?, tokio::time::Instant::now() + QUIET_PERIOD);
                let replica = read_kine(db.clone(), dir).await?;
                while newest_id(db.as_ref()).await? == before {
                    if tokio::time::Instant::now() >= quiet {
                        return Ok(replica);
                    }
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
                Err(Error::Running("its database is being written to".to_owned()))
            }
            Source::Snapshot(path) => {
                // Under a name that a repository accepts, and away from the files beside it.
                let original = fs::canonicalize(&path).map_err(Error::io(&path))?;
                std::os::unix::fs::symlink(original, scratch.join("snapshot")).map_err(Error::io(scratch))?;
                let repository = Repository::new(vec![Arc::new(Folder::new(scratch.to_owned()))]);
                repository.fetch("snapshot", &copy, &Silent).await?;
                let file = File::open(&copy).map_err(Error::io(&copy))?;
                blocking(move || read_bbolt(file, Checksum::Compare, &dir)).await
            }
        }
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Etcd(path) | Source::Sqlite(path) | Source::Snapshot(path) => path.display().fmt(f),
            Source::Database(endpoint) => endpoint.fmt(f),
        }
    }
}

/// Whether a database is missing, or has no row in kine's table. Creates nothing.
///
/// # Errors
/// It does not answer, or is an etcd.
pub async fn is_empty(endpoint: &Endpoint) -> Result<bool, Error> {
    let newest = match Source::at(endpoint.clone())? {
        // Opening a file may change it.
        Source::Sqlite(path) => return Ok(!path.exists()),
        _ => async { newest_id(connect(endpoint).await?.as_ref()).await }.await,
    };
    match newest {
        Err(error) if error.kind() == DbErrorKind::Missing => Ok(true),
        newest => Ok(newest?.is_none()),
    }
}

async fn connect(endpoint: &Endpoint) -> Result<Arc<dyn Database>, DbError> {
    db::connect(endpoint, &PoolOptions { create: false, ..PoolOptions::default() }).await
}

async fn newest_id(db: &dyn Database) -> Result<Option<i64>, DbError> {
    let rows = db.session().await?.query("SELECT MAX(id) FROM kine", &[]).await?;
    rows.first().map_or(Ok(None), |row| row.opt_int(0))
}

async fn read_kine(db: Arc<dyn Database>, dir: PathBuf) -> Result<Replica, Error> {
    let reader = Reader::open(db, dir).await?;
    Ok(Replica { mvcc: reader.mvcc().clone(), _reader: Some(reader) })
}

/// Copies a database with its write-ahead log: opening the original would move the log's commits into it.
fn copy_sqlite(path: &Path, copy: &Path) -> Result<Endpoint, Error> {
    // In WAL mode, every connection holds a read lock for as long as it is open.
    let check_closed = || {
        let file = File::open(path).map_err(Error::io(path))?;
        match fcntl_getlk(&file, &FlockType::WriteLock.into())
            .map_err(|errno| Error::io(path)(errno.into()))?
        {
            Some(_) => Err(Error::Running(format!("{} is open in another process", path.display()))),
            None => Ok(()),
        }
    };
    check_closed()?;
    let endpoint = k3s_datastore::copy_sqlite(path, copy)
        .map_err(|error| Error::Convert(format!("failed to copy it to {}: {error}", copy.display())))?;
    check_closed().map(|()| endpoint)
}

fn read_etcd(member: &Path, dir: &Path) -> Result<Replica, Error> {
    let path = member.join("snap/db");
    let file = File::open(&path).map_err(Error::io(&path))?;
    // etcd holds an exclusive lock. This one keeps it from starting meanwhile.
    match file.try_lock_shared() {
        Ok(()) => {}
        Err(fs::TryLockError::WouldBlock) => {
            return Err(Error::Running(format!("{} is locked", path.display())));
        }
        Err(fs::TryLockError::Error(error)) => return Err(Error::Io(path, error)),
    }
    let again = || file.try_clone().map_err(Error::io(&path));
    let replica = read_bbolt(again()?, Checksum::Ignore, dir)?;
    etcd_wal::replay(&member.join("wal"), again()?, &replica.mvcc)?;
    Ok(replica)
}

fn read_bbolt(file: File, checksum: Checksum, dir: &Path) -> Result<Replica, Error> {
    let engine = engine(dir)?;
    unpack(file, checksum, engine.clone())?;
    Ok(Replica { mvcc: Mvcc::open(engine, MvccConfig::default())?, _reader: None })
}

/// A new engine in a directory that does not exist yet.
pub(crate) fn engine(dir: &Path) -> Result<Arc<RocksEngine>, Error> {
    fs::create_dir(dir).map_err(Error::io(dir))?;
    Ok(Arc::new(RocksEngine::open(dir, &RocksOptions { compact: false, ..RocksOptions::default() })?))
}
