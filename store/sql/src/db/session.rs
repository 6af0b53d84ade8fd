//! One lent connection.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tokio::sync::OwnedSemaphorePermit;

use super::gauges::{Counted, GAUGES};
use super::notice::without_warning;
use super::observe::observe;
use super::pool::{Driver, OneCall, Pool, Pooled};
use super::{DbError, DbErrorKind, IDLE_TIMEOUT, Row, SHORT_IDLE_TIMEOUT, Session, Value};

/// Where the connection stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Outside of a transaction, and whole.
    Idle,
    /// In a transaction.
    Open,
    /// In a transaction of which a statement failed.
    Spoilt,
    /// In the middle of a call, or after one that was given up or broke.
    Broken,
}

/// A connection that goes back to its pool on drop if it is idle and whole, and
/// is closed otherwise.
pub(super) struct PooledSession<D: Driver> {
    pool: Arc<Pool<D>>,
    pooled: Option<Pooled<D::Connection>>,
    generation: u64,
    state: State,
    limit: Duration,
    /// The place in the queue of writers, while in a transaction.
    writer: Option<OwnedSemaphorePermit>,
    _in_use: Counted,
    // After `pooled`, so that a connection is gone before its place is free.
    _permit: OwnedSemaphorePermit,
}

/// Bounds a call, and turns running out of time into a lost connection.
pub(super) async fn bounded<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, DbError>>,
) -> Result<T, DbError> {
    tokio::time::timeout(limit, call).await.unwrap_or_else(|_| {
        Err(DbError::new(
            DbErrorKind::ConnectionLost,
            format!("the database did not respond within {limit:?}"),
        ))
    })
}

/// Runs a call on a connection of `generation`.
async fn call<D: Driver, T>(
    pool: &Pool<D>,
    (generation, limit): (u64, Duration),
    sql: &str,
    call: impl Future<Output = Result<T, DbError>>,
) -> Result<T, DbError> {
    let result = observe(&pool.options, sql, bounded(limit, pool.primary.guard(generation, call))).await;
    if result.as_ref().is_err_and(DbError::is_fatal) && generation == pool.primary.generation() {
        // The idle connections lead the same way, and each would take as long to find that out.
        pool.reap(true);
    }
    result
}

impl<D: Driver> PooledSession<D> {
    pub(super) fn new(
        pool: Arc<Pool<D>>,
        pooled: Pooled<D::Connection>,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        let limit = pool.options.statement_limit;
        Self {
            pool,
            generation: pooled.generation,
            pooled: Some(pooled),
            state: State::Idle,
            limit,
            writer: None,
            _in_use: Counted::new(&GAUGES.in_use, 1),
            _permit: permit,
        }
    }

    /// Notes that a call begins; its end sets the state again. A call that is
    /// given up half way leaves the connection broken.
    fn enter(&mut self) -> Result<State, DbError> {
        match self.state {
            State::Broken => {
                Err(DbError::new(DbErrorKind::ConnectionLost, "this database connection failed earlier"))
            }
            before => {
                self.state = State::Broken;
                Ok(before)
            }
        }
    }

    fn leave(&mut self, before: State, error: Option<&DbError>) {
        self.state = match error {
            None => before,
            Some(error) if error.is_fatal() => State::Broken,
            Some(_) if before == State::Idle => State::Idle,
            Some(_) => State::Spoilt,
        };
    }

    async fn simple(&mut self, sql: &str) -> Result<u64, DbError> {
        let pooled = connection(&mut self.pooled)?;
        call(&self.pool, (self.generation, self.limit), sql, self.pool.driver.simple(pooled, sql)).await
    }

    async fn begin_with(&mut self, sql: &str) -> Result<(), DbError> {
        if self.state != State::Idle {
            return Err(match self.enter() {
                Err(error) => error,
                Ok(before) => {
                    self.state = before;
                    DbError::new(DbErrorKind::Other, "a transaction is already open")
                }
            });
        }
        self.enter()?;
        let result = self.simple(sql).await;
        self.leave(State::Idle, result.as_ref().err());
        result?;
        self.state = State::Open;
        Ok(())
    }

    async fn begin_writing(&mut self, idle_timeout: Duration) -> Result<(), DbError> {
        if self.state == State::Idle {
            self.writer = self.turn().await?;
        }
        let result = self.begin_with(&self.pool.driver.begin_sql(idle_timeout)).await;
        if !self.in_transaction() {
            self.writer = None;
        }
        result
    }

    async fn end_with(&mut self, sql: &str) -> Result<(), DbError> {
        self.enter()?;
        // After an error nobody knows what is still open: only a success is
        // idle again.
        let ending = without_warning(self.pool.driver.simple(connection(&mut self.pooled)?, sql));
        let mut result = call(&self.pool, (self.generation, self.limit), sql, ending).await;
        if sql != self.pool.driver.rollback_sql() {
            result = self.if_confirmed(result).await;
        }
        match &result {
            Ok(_) => self.state = if self.settle().await { State::Idle } else { State::Broken },
            // Undone for certain: rolling back clears the rest.
            Err(error) if error.kind() == DbErrorKind::Retry => self.state = State::Spoilt,
            Err(_) => {}
        }
        self.writer = None;
        result.map(drop)
    }

    /// Leaves the outcome of a successful commit open, unless [`Driver::unconfirmed_sql`] finds nothing.
    async fn if_confirmed(&mut self, committed: Result<u64, DbError>) -> Result<u64, DbError> {
        let (Ok(_), Some(sql)) = (&committed, self.pool.driver.unconfirmed_sql()) else { return committed };
        let query = self.pool.driver.query(connection(&mut self.pooled)?, sql, &[]);
        let check = async {
            let why = match query.await {
                Ok(rows) if rows.is_empty() => return committed,
                Ok(_) => "the database has committed without its semi-synchronous replica".to_owned(),
                Err(error) => error.to_string(),
            };
            Err(DbError::new(DbErrorKind::ConnectionLost, why))
        };
        call(&self.pool, (self.generation, self.limit), sql, check).await
    }

    /// Makes the session what it is between transactions; false where it cannot be used any more. That a
    /// transaction has ended well is not touched by it.
    async fn settle(&mut self) -> bool {
        match self.pool.driver.settle_sql() {
            Some(sql) => self.simple(sql).await.is_ok(),
            None => true,
        }
    }

    /// Whether a call needs a transaction around it, which it then begins.
    async fn wrap(&mut self) -> Result<bool, DbError> {
        let wrap = self.state == State::Idle && self.pool.driver.lone_needs_transaction();
        if wrap {
            self.begin_with(&self.pool.driver.begin_sql(SHORT_IDLE_TIMEOUT)).await?;
        }
        Ok(wrap)
    }

    async fn unwrap<T>(&mut self, wrapped: bool, result: Result<T, DbError>) -> Result<T, DbError> {
        if wrapped {
            match &result {
                Ok(_) => self.end_with(self.pool.driver.commit_sql()).await?,
                // The first error is the one to tell.
                Err(_) => drop(self.rollback().await),
            }
        }
        result
    }

    /// Begins, runs `sql` and commits, in one call.
    async fn script(&mut self, sql: &str, args: &[Value]) -> Result<u64, DbError> {
        let script =
            format!("{}; {sql}; {}", self.pool.driver.begin_sql(IDLE_TIMEOUT), self.pool.driver.commit_sql());
        let _turn = self.turn().await?;
        self.state = State::Open;
        let result = self.execute(&script, args).await;
        match &result {
            Ok(_) => self.state = State::Idle,
            // If this fails too, the connection is closed.
            Err(_) => drop(self.rollback().await),
        }
        result
    }

    /// Waits for the turn to write, where writers queue.
    fn turn(&self) -> impl Future<Output = Result<Option<OwnedSemaphorePermit>, DbError>> + Send + use<D> {
        let (queue, limit) = (self.pool.driver.writer_queue().cloned(), self.limit);
        async move {
            let Some(queue) = queue else { return Ok(None) };
            let turn = tokio::time::timeout(limit, queue.acquire_owned()).await;
            turn.ok().and_then(Result::ok).map(Some).ok_or_else(|| {
                let text = format!("another transaction held the database lock for more than {limit:?}");
                DbError::new(DbErrorKind::Retry, text)
            })
        }
    }
}

fn connection<C>(pooled: &mut Option<Pooled<C>>) -> Result<&mut C, DbError> {
    match pooled {
        Some(pooled) => Ok(&mut pooled.connection),
        None => Err(DbError::new(DbErrorKind::ConnectionLost, "the connection to the database is closed")),
    }
}

#[async_trait]
impl<D: Driver> Session for PooledSession<D> {
    async fn query(&mut self, sql: &str, args: &[Value]) -> Result<Vec<Row>, DbError> {
        let wrapped = self.wrap().await?;
        let before = self.enter()?;
        let connection = connection(&mut self.pooled)?;
        let query = self.pool.driver.query(connection, sql, args);
        let result = call(&self.pool, (self.generation, self.limit), sql, query).await;
        self.leave(before, result.as_ref().err());
        self.unwrap(wrapped, result).await
    }

    async fn execute(&mut self, sql: &str, args: &[Value]) -> Result<u64, DbError> {
        // Without arguments nothing is prepared, and no transaction is needed
        // (nor allowed, for VACUUM).
        let wrapped = !args.is_empty() && self.wrap().await?;
        // It writes by itself, and would hardly get in between those that queue.
        let _turn = if self.state == State::Idle { self.turn().await? } else { None };
        let before = self.enter()?;
        let result = if args.is_empty() {
            self.simple(sql).await
        } else {
            let connection = connection(&mut self.pooled)?;
            let mut statement = self.pool.driver.execute(connection, sql, args);
            if before == State::Idle {
                statement = Box::pin(without_warning(statement));
            }
            let result = call(&self.pool, (self.generation, self.limit), sql, statement).await;
            if before == State::Idle { self.if_confirmed(result).await } else { result }
        };
        self.leave(before, result.as_ref().err());
        self.unwrap(wrapped, result).await
    }

    async fn transact(&mut self, sql: &str, args: &[Value]) -> Result<Option<u64>, DbError> {
        match self.pool.driver.one_call() {
            Some(OneCall::Autocommit) if self.state == State::Idle => self.execute(sql, args).await.map(Some),
            Some(OneCall::Script) if self.state == State::Idle => self.script(sql, args).await.map(Some),
            _ => Ok(None),
        }
    }

    async fn begin(&mut self) -> Result<(), DbError> {
        self.begin_writing(IDLE_TIMEOUT).await
    }

    async fn begin_short(&mut self) -> Result<(), DbError> {
        self.begin_writing(SHORT_IDLE_TIMEOUT).await
    }

    async fn begin_snapshot(&mut self) -> Result<(), DbError> {
        self.begin_with(self.pool.driver.snapshot_sql()).await
    }

    async fn commit(&mut self) -> Result<(), DbError> {
        match self.state {
            State::Open => self.end_with(self.pool.driver.commit_sql()).await,
            State::Spoilt => {
                self.rollback().await?;
                Err(DbError::new(
                    DbErrorKind::Other,
                    "the transaction was rolled back because one of its statements failed",
                ))
            }
            State::Idle => Err(DbError::new(DbErrorKind::Other, "no transaction is open")),
            State::Broken => self.enter().map(drop),
        }
    }

    async fn commit_as(&mut self, name: &str) -> Result<(), DbError> {
        match self.pool.driver.commit_as_sql(name) {
            Some(sql) if self.state == State::Open => self.end_with(&sql).await,
            _ => self.commit().await,
        }
    }

    async fn wait_until_durable(&mut self, name: &str) -> Result<(), DbError> {
        let Some((sql, args)) = self.pool.driver.wait_until_durable_sql(name) else { return Ok(()) };
        match self.query(sql, &args).await?.first().map(|row| row.opt_int(0)).transpose()? {
            Some(Some(1)) => Ok(()),
            _ => Err(DbError::new(
                DbErrorKind::Retry,
                "another server's commit is not yet on the database's disk",
            )),
        }
    }

    async fn rollback(&mut self) -> Result<(), DbError> {
        match self.state {
            State::Idle => Ok(()),
            State::Broken => self.enter().map(drop),
            State::Open | State::Spoilt => self.end_with(self.pool.driver.rollback_sql()).await,
        }
    }

    fn in_transaction(&self) -> bool {
        matches!(self.state, State::Open | State::Spoilt)
    }

    fn commit_needs_proof(&self) -> bool {
        self.pool.driver.commit_needs_proof()
    }

    fn discard(&mut self) {
        self.state = State::Broken;
        self.pool.reap(true);
    }

    fn set_limit(&mut self, limit: Duration) {
        self.limit = limit;
    }
}

impl<D: Driver> Drop for PooledSession<D> {
    fn drop(&mut self) {
        if self.state == State::Idle
            && let Some(pooled) = self.pooled.take()
        {
            self.pool.put_back(pooled);
        }
    }
}
