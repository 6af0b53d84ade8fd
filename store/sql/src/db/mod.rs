//! The databases behind one thin, object-safe layer.
//!
//! What is above sees statements with `?` for arguments, plain cells, and
//! errors by kind; the driver (sqlx) shows nowhere. A [`Session`] is one
//! connection, lent from a bounded pool; it goes back only idle and whole.
//!
//! Contract on errors: inside a transaction any failed statement spoils the
//! transaction, on every database (as Postgres has it), and [`Session::commit`]
//! then rolls back and fails. A commit that fails with
//! [`DbErrorKind::ConnectionLost`] may have happened; with any other kind it
//! has not.

mod dialect;
mod error;
mod gauges;
mod hosts;
mod mysql;
mod notice;
mod observe;
mod options;
mod placeholders;
mod pool;
mod postgres;
mod prefixed;
mod primary;
mod probe;
mod relay;
mod semi_sync;
mod session;
mod sqlite;
mod value;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::endpoint::Endpoint;

pub use dialect::{Dialect, DialectKind};
pub use error::{DbError, DbErrorKind};
pub use options::PoolOptions;
pub(crate) use prefixed::with_table_prefix;
pub use primary::check_primary;
pub(crate) use primary::not_primary;
pub use value::{Row, Value};

/// How long a client may be silent in a transaction before the database ends it. A server that vanishes must not hold
/// its locks until the operating system notices, which may take hours.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The same after [`Session::begin_short`].
pub(crate) const SHORT_IDLE_TIMEOUT: Duration = Duration::from_secs(5);
/// Postgres's `lock_timeout` in a writing transaction.
pub(crate) const LOCK_TIMEOUT: &str = "20s";

/// One connection, in or out of a transaction.
#[async_trait]
pub trait Session: Send {
    /// Runs a statement that returns rows.
    async fn query(&mut self, sql: &str, args: &[Value]) -> Result<Vec<Row>, DbError>;

    /// Runs a statement and returns how many rows it touched (or matched, for
    /// an update that changes nothing).
    async fn execute(&mut self, sql: &str, args: &[Value]) -> Result<u64, DbError>;

    /// Runs `sql` as a whole transaction in one round trip: one statement, or on SQLite several. Returns how many
    /// rows it touched (on SQLite an upper bound), or `None`, having sent nothing, if this connection
    /// cannot do that. After [`DbErrorKind::ConnectionLost`] it may have committed, or may yet.
    async fn transact(&mut self, _sql: &str, _args: &[Value]) -> Result<Option<u64>, DbError> {
        Ok(None)
    }

    /// Begins a writing transaction that reads what is committed (on SQLite one
    /// that holds the write lock from the start).
    async fn begin(&mut self) -> Result<(), DbError>;

    /// As [`Session::begin`], for a transaction that all servers wait for: the database ends it after five idle seconds.
    async fn begin_short(&mut self) -> Result<(), DbError> {
        self.begin().await
    }

    /// Begins a reading transaction whose statements all see one moment.
    async fn begin_snapshot(&mut self) -> Result<(), DbError>;

    /// Makes the transaction's work last. Fails, having undone it, where an
    /// earlier statement of it failed.
    async fn commit(&mut self) -> Result<(), DbError>;

    /// Commits under a name that no other transaction has, for [`Session::wait_until_durable`].
    async fn commit_as(&mut self, _name: &str) -> Result<(), DbError> {
        self.commit().await
    }

    /// Waits until a commit that this session has seen, and every earlier one, survives a crash of the database.
    /// InnoDB without a binary log shows a commit to other sessions before it has written it to its redo log.
    async fn wait_until_durable(&mut self, _name: &str) -> Result<(), DbError> {
        Ok(())
    }

    /// Whether a commit that succeeded is to be looked for in the database: a
    /// node of a cluster may undo it for what another node has committed.
    fn commit_needs_proof(&self) -> bool;

    /// Undoes the transaction's work.
    async fn rollback(&mut self) -> Result<(), DbError>;

    /// Whether a transaction is open.
    fn in_transaction(&self) -> bool;

    /// Sets how long one call may take before the connection counts as lost.
    fn set_limit(&mut self, limit: Duration);

    /// Gives up this connection and the idle ones, which lead to the wrong server.
    fn discard(&mut self) {}
}

/// A database and the pool of its connections.
#[async_trait]
pub trait Database: Send + Sync + 'static {
    /// How this database's SQL differs.
    fn dialect(&self) -> &dyn Dialect;

    /// Lends a connection. Dropped inside a transaction or in the middle of a
    /// call it is closed, and the database undoes the transaction.
    async fn session(&self) -> Result<Box<dyn Session>, DbError>;

    /// Listens for notifications on `channel`; `None` where the database, or
    /// the way to it, has none.
    async fn listen(&self, channel: &str) -> Result<Option<Box<dyn Listener>>, DbError>;

    /// Closes idle connections, and the others as they come back.
    async fn close(&self);
}

/// A connection that waits for notifications.
#[async_trait]
pub trait Listener: Send {
    /// Waits for the next notification's payload. After an error nothing more
    /// comes, and notifications may have been missed.
    async fn next(&mut self) -> Result<String, DbError>;
}

/// Opens the database of `endpoint`, which it creates where it is missing (if that is wanted), and
/// makes sure that one connection works.
///
/// Boxed, so that the drivers are compiled here, and not once more wherever somebody connects.
pub fn connect<'a>(
    endpoint: &'a Endpoint,
    options: &'a PoolOptions,
) -> BoxFuture<'a, Result<Arc<dyn Database>, DbError>> {
    if let Some((plain, prefix)) = prefixed::split(endpoint) {
        return async move { connect(&plain, options).await.map(|db| prefixed::wrap(db, prefix)) }.boxed();
    }
    match endpoint {
        Endpoint::Sqlite(endpoint) => sqlite::connect(endpoint, options).boxed(),
        Endpoint::Postgres(endpoint) => postgres::connect(endpoint, options).boxed(),
        Endpoint::Mysql(endpoint) => mysql::connect(endpoint, options).boxed(),
        Endpoint::Etcd(_) => {
            let error = DbError::new(DbErrorKind::Other, "an external etcd is not a SQL database");
            std::future::ready(Err(error)).boxed()
        }
    }
}
