//! A bounded pool of connections.
//!
//! Why not sqlx's own: it hides why no connection could be had behind a
//! time-out, and has no limit on idle connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::Connection;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::gauges::{Counted, GAUGES};
use super::primary::{PROBE_TIMEOUT, Primary};
use super::session::PooledSession;
use super::{
    Database, DbError, DbErrorKind, Dialect, DialectKind, Listener, PoolOptions, Row, Session, Value,
};

/// A connection that was idle for longer is asked for a sign of life first.
const TRUSTED_IDLE: Duration = Duration::from_secs(5);

/// How long a sign of life, or a farewell, may take.
const PING_LIMIT: Duration = Duration::from_secs(5);

/// How often expired connections are looked for, at the least.
const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// How a driver runs a whole transaction in one call.
pub(super) enum OneCall {
    /// A statement outside of a transaction commits by itself.
    Autocommit,
    /// Several statements share a text and its arguments. The first error ends it, and leaves the transaction open.
    Script,
}

/// What a driver gives to the pool and its sessions.
pub(super) trait Driver: Send + Sync + 'static {
    /// The driver's connection.
    type Connection: Connection + Send;

    /// The dialect of the server found.
    fn dialect(&self) -> &dyn Dialect;
    /// Opens a connection and sets it up.
    fn open(&self) -> BoxFuture<'_, Result<Self::Connection, DbError>>;
    /// Opens a connection only to identify its server, without preferring that of the last one.
    fn discover(&self) -> BoxFuture<'_, Result<Self::Connection, DbError>> {
        self.open()
    }
    /// Names the connection's server, if that takes writes and no other does.
    fn identify<'a>(
        &'a self,
        _connection: &'a mut Self::Connection,
    ) -> BoxFuture<'a, Result<Option<String>, DbError>> {
        Box::pin(async { Ok(None) })
    }
    /// Runs a statement with rows.
    fn query<'a>(
        &'a self,
        connection: &'a mut Self::Connection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<Vec<Row>, DbError>>;
    /// Runs a statement without rows.
    fn execute<'a>(
        &'a self,
        connection: &'a mut Self::Connection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<u64, DbError>>;
    /// Runs text without arguments, unprepared.
    fn simple<'a>(
        &'a self,
        connection: &'a mut Self::Connection,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<u64, DbError>>;
    /// Begins a writing transaction, which a database server ends once it has been idle for so long.
    fn begin_sql(&self, idle_timeout: Duration) -> String;
    /// See [`Session::transact`].
    fn one_call(&self) -> Option<OneCall> {
        None
    }
    /// See [`Session::commit_needs_proof`].
    fn commit_needs_proof(&self) -> bool {
        false
    }
    /// Commits.
    fn commit_sql(&self) -> &'static str {
        "COMMIT"
    }
    /// Commits an entry, and fails if the server has become read-only. Where a commit is visible before it is durable,
    /// it holds a lock of this name.
    fn commit_as_sql(&self, _name: &str) -> Option<String> {
        None
    }
    /// There, waits for that lock; the first column is 1 once it was free.
    fn wait_until_durable_sql(&self, _name: &str) -> Option<(&'static str, Vec<Value>)> {
        None
    }
    /// A query that has a row if a commit may have succeeded without the standby that it should have waited for.
    fn unconfirmed_sql(&self) -> Option<&'static str> {
        None
    }
    /// Rolls back.
    fn rollback_sql(&self) -> &'static str {
        "ROLLBACK"
    }
    /// What is to follow the end of a transaction, in a call of its own.
    fn settle_sql(&self) -> Option<&'static str> {
        None
    }
    /// Begins a transaction that reads one moment.
    fn snapshot_sql(&self) -> &'static str;
    /// Whether a statement outside of a transaction needs one of its own.
    fn lone_needs_transaction(&self) -> bool {
        false
    }
    /// The queue of writing transactions, where the database has none that is
    /// fair.
    fn writer_queue(&self) -> Option<&Arc<Semaphore>> {
        None
    }
    /// Listens on `channel`.
    fn listen<'a>(&'a self, _channel: &'a str) -> BoxFuture<'a, Result<Option<Box<dyn Listener>>, DbError>> {
        Box::pin(async { Ok(None) })
    }
}

/// A connection and its age.
pub(super) struct Pooled<C> {
    pub(super) connection: C,
    /// See [`Primary::generation`].
    pub(super) generation: u64,
    opened: Instant,
    idle_since: Instant,
    _open: Counted,
    idle: Option<Counted>,
}

impl<C> Pooled<C> {
    fn new(connection: C, generation: u64) -> Self {
        let now = Instant::now();
        let open = Counted::new(&GAUGES.open, 1);
        Self { connection, generation, opened: now, idle_since: now, _open: open, idle: None }
    }
}

/// The pool; what sessions hold on to.
pub(super) struct Pool<D: Driver> {
    pub(super) driver: D,
    pub(super) options: PoolOptions,
    pub(super) primary: Arc<Primary>,
    idle: Mutex<Vec<Pooled<D::Connection>>>,
    permits: Arc<Semaphore>,
    closed: AtomicBool,
    _max_open: Counted,
}

impl<D: Driver> Pool<D> {
    /// A pool that has `first` idle.
    pub(super) fn start(driver: D, options: &PoolOptions, first: D::Connection) -> Arc<dyn Database> {
        Self::start_on(driver, options, first, None)
    }

    /// As [`Pool::start`], with what [`Driver::identify`] says of `first`.
    pub(super) fn start_on(
        driver: D,
        options: &PoolOptions,
        first: D::Connection,
        identity: Option<String>,
    ) -> Arc<dyn Database> {
        let pool = Arc::new(Self {
            driver,
            options: options.clone(),
            primary: Arc::default(),
            idle: Mutex::new(Vec::new()),
            permits: Arc::new(Semaphore::new(options.capacity())),
            closed: AtomicBool::new(false),
            _max_open: Counted::new(&GAUGES.max_open, options.capacity()),
        });
        pool.put_back(Pooled::new(first, pool.primary.observe(identity)));
        spawn_reaper(&pool);
        if pool.driver.dialect().kind() != DialectKind::Sqlite {
            spawn_monitor(&pool);
        }
        Arc::new(Handle(pool))
    }

    /// Takes back a connection that is idle and whole.
    pub(super) fn put_back(&self, mut pooled: Pooled<D::Connection>) {
        pooled.idle_since = Instant::now();
        if self.closed.load(Ordering::Relaxed) || self.too_old(&pooled) {
            return;
        }
        let mut idle = self.idle.lock();
        if idle.len() < self.options.max_idle {
            pooled.idle = Some(Counted::new(&GAUGES.idle, 1));
            idle.push(pooled);
        } else {
            GAUGES.closed_as_surplus.inc();
        }
    }

    /// A place for a connection, waited for where all are taken.
    async fn place(&self) -> Result<OwnedSemaphorePermit, DbError> {
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return Ok(permit);
        }
        let begun = Instant::now();
        let permit =
            tokio::time::timeout(self.options.acquire_timeout, self.permits.clone().acquire_owned()).await;
        GAUGES.waits.inc();
        GAUGES.wait_seconds.inc_by(begun.elapsed().as_secs_f64());
        permit
            .map_err(|_| {
                DbError::new(
                    DbErrorKind::Unreachable,
                    format!(
                        "timed out after {:?} waiting for a database connection: all {} are in use",
                        self.options.acquire_timeout,
                        self.options.capacity()
                    ),
                )
            })?
            .map_err(|_| DbError::new(DbErrorKind::Unreachable, "the database connection pool is closed"))
    }

    async fn take(&self) -> Result<(Pooled<D::Connection>, OwnedSemaphorePermit), DbError> {
        let permit = self.place().await?;
        while let Some(mut pooled) = self.pop() {
            if pooled.generation != self.primary.generation() || self.too_old(&pooled) {
                part(pooled.connection);
            } else if pooled.idle_since.elapsed() < TRUSTED_IDLE || self.is_alive(&mut pooled).await {
                return Ok((pooled, permit));
            } else {
                // The others are likely to be as dead, and each would take as long to find out.
                self.reap(true);
            }
        }
        Ok((self.connect(self.driver.open()).await?, permit))
    }

    async fn is_alive(&self, pooled: &mut Pooled<D::Connection>) -> bool {
        let ping = tokio::time::timeout(PING_LIMIT, pooled.connection.ping());
        matches!(self.primary.guard(pooled.generation, async { Ok(ping.await) }).await, Ok(Ok(Ok(()))))
    }

    /// Opens a connection. If it reaches another primary, all others are given up.
    async fn connect(
        &self,
        open: BoxFuture<'_, Result<D::Connection, DbError>>,
    ) -> Result<Pooled<D::Connection>, DbError> {
        let opening = async {
            let mut connection = open.await?;
            let identity = self.driver.identify(&mut connection).await?;
            Ok((connection, identity))
        };
        let (connection, identity) = self.primary.guard(self.primary.generation(), opening).await?;
        Ok(Pooled::new(connection, self.primary.observe(identity)))
    }

    /// The connection used last: it is the likeliest to be alive.
    fn pop(&self) -> Option<Pooled<D::Connection>> {
        self.idle.lock().pop().map(|pooled| Pooled { idle: None, ..pooled })
    }

    /// Whether a connection is to be closed for its age, which is counted.
    fn too_old(&self, pooled: &Pooled<D::Connection>) -> bool {
        let over = |limit: Duration, since: Instant| !limit.is_zero() && since.elapsed() >= limit;
        let (aged, idled) = (
            over(self.options.max_lifetime, pooled.opened),
            over(self.options.max_idle_time, pooled.idle_since),
        );
        if aged {
            GAUGES.closed_at_their_age.inc();
        } else if idled {
            GAUGES.closed_after_idling.inc();
        }
        aged || idled
    }

    /// Closes idle connections that are too old, or all of them.
    pub(super) fn reap(&self, all: bool) {
        let mut idle = self.idle.lock();
        let (gone, kept): (Vec<_>, Vec<_>) =
            std::mem::take(&mut *idle).into_iter().partition(|pooled| all || self.too_old(pooled));
        *idle = kept;
        drop(idle);
        gone.into_iter().for_each(|pooled| part(pooled.connection));
    }
}

/// Takes leave of the server, in the background.
fn part<C: Connection + Send + 'static>(connection: C) {
    tokio::spawn(async move {
        // Where the farewell fails, the connection is closed all the same.
        let _ = tokio::time::timeout(PING_LIMIT, connection.close()).await;
    });
}

fn spawn_reaper<D: Driver>(pool: &Arc<Pool<D>>) {
    let pool = Arc::downgrade(pool);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(REAP_INTERVAL).await;
            match pool.upgrade() {
                Some(pool) if !pool.closed.load(Ordering::Relaxed) => pool.reap(false),
                _ => return,
            }
        }
    });
}

/// Looks for another primary while any connection is lent.
fn spawn_monitor<D: Driver>(pool: &Arc<Pool<D>>) {
    let (primary, pool) = (pool.primary.clone(), Arc::downgrade(pool));
    tokio::spawn(async move {
        loop {
            primary.probe_due().await;
            let Some(pool) = pool.upgrade().filter(|pool| !pool.closed.load(Ordering::Relaxed)) else {
                return;
            };
            // In a multi-primary cluster any node will do.
            if pool.permits.available_permits() < pool.options.capacity()
                && !pool.driver.commit_needs_proof()
                && let Ok(Ok(probe)) =
                    tokio::time::timeout(PROBE_TIMEOUT, pool.connect(pool.driver.discover())).await
            {
                part(probe.connection);
            }
        }
    });
}

/// A listener that ends when the primary changes.
struct Following {
    listener: Box<dyn Listener>,
    primary: Arc<Primary>,
    generation: u64,
}

#[async_trait]
impl Listener for Following {
    async fn next(&mut self) -> Result<String, DbError> {
        tokio::select! {
            payload = self.listener.next() => payload,
            error = self.primary.changed(self.generation) => Err(error),
        }
    }
}

/// The pool as a [`Database`].
struct Handle<D: Driver>(Arc<Pool<D>>);

#[async_trait]
impl<D: Driver> Database for Handle<D> {
    fn dialect(&self) -> &dyn Dialect {
        self.0.driver.dialect()
    }

    async fn session(&self) -> Result<Box<dyn Session>, DbError> {
        let (pooled, permit) = self.0.take().await?;
        Ok(Box::new(PooledSession::new(self.0.clone(), pooled, permit)))
    }

    async fn listen(&self, channel: &str) -> Result<Option<Box<dyn Listener>>, DbError> {
        let (primary, generation) = (self.0.primary.clone(), self.0.primary.generation());
        let listener = primary.guard(generation, self.0.driver.listen(channel)).await?;
        Ok(listener
            .map(|listener| Box::new(Following { listener, primary, generation }) as Box<dyn Listener>))
    }

    async fn close(&self) {
        self.0.closed.store(true, Ordering::Relaxed);
        self.0.permits.close();
        self.0.reap(true);
    }
}
