//! The driver for Postgres.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use skiff_store::failpoint::{Bug, is_planted};
use sqlx::error::DatabaseError;
use sqlx::postgres::{
    PgArguments, PgConnectOptions, PgConnection, PgDatabaseError, PgListener, PgPoolOptions, PgRow,
    PgSslMode, types::Oid,
};
use sqlx::{Arguments, AssertSqlSafe, Connection, Row as _, TypeInfo, ValueRef};

use super::dialect::Postgres;
use super::hosts::{self, Hosts};
use super::placeholders::Placeholders;
use super::pool::{Driver, OneCall, Pool};
use super::relay::{PostgresDialer, Relay};
use super::session::bounded;
use super::{
    Database, DbError, DbErrorKind, Dialect, LOCK_TIMEOUT, Listener, PoolOptions, Row, Value, probe,
};
use crate::endpoint::PostgresEndpoint;

/// SQLSTATE: the database does not exist.
const NO_DATABASE: &str = "3D000";

/// SQLSTATEs of a prepared statement that is not there, or is there already:
/// somebody swaps the server's sessions under us.
const FOREIGN_STATEMENT: [&str; 2] = ["26000", "42P05"];

/// Has the server end the session of a client that has died, also while it is sending to it or waiting for a lock, when
/// no idle timeout runs. Settings that the server lacks, or that the endpoint has, are left out.
const KEEPALIVE: &str = "SELECT set_config(name, wanted, false) FROM pg_settings JOIN (VALUES ('tcp_user_timeout', \
     '8000'), ('tcp_keepalives_idle', '4'), ('tcp_keepalives_interval', '1'), ('tcp_keepalives_count', '4'), \
     ('client_connection_check_interval', '2000')) AS ours (name, wanted) USING (name) WHERE source <> 'client'";
/// For [`super::notice`].
const WARNINGS: &str = "client_min_messages = warning";
/// Behind a pooler, which stops reading when its client has died.
const LOCAL_KEEPALIVE: &str = "SELECT set_config('tcp_user_timeout', '8000', true) WHERE current_setting('tcp_user_timeout', true) = '0'";
/// A transaction that began before the primary was closed could still commit. The cast fails if it was.
const COMMIT_UNLESS_FENCED: &str = "SELECT ('default_transaction_read_only is ' || \
     NULLIF(current_setting('default_transaction_read_only'), 'off'))::int; COMMIT";

struct PostgresDriver {
    dialect: Postgres,
    hosts: Hosts,
    connect_timeout: Duration,
    placeholders: Placeholders,
    /// Whether the server's session stays ours between transactions. Behind
    /// PgBouncer in transaction mode it does not.
    own_session: AtomicBool,
}

/// Opens the database of `endpoint`, made where it is missing.
pub(super) async fn connect(
    endpoint: &PostgresEndpoint,
    options: &PoolOptions,
) -> Result<Arc<dyn Database>, DbError> {
    let mut driver = PostgresDriver {
        dialect: Postgres::default(),
        hosts: Hosts::new(endpoint)?,
        connect_timeout: endpoint.connect_timeout,
        placeholders: Placeholders::default(),
        own_session: AtomicBool::new(endpoint.prepared_statements.unwrap_or(true)),
    };
    let mut first = match driver.discover().await {
        Err(error) if options.create && error.code() == Some(NO_DATABASE) => {
            create(&driver, endpoint).await?;
            driver.discover().await?
        }
        other => other?,
    };
    if endpoint.prepared_statements.is_none() && probe::sessions_are_shared(&driver, &mut first).await? {
        tracing::info!(
            "the connection to Postgres goes through a pooler in transaction mode: prepared statement \
             caching and LISTEN are disabled"
        );
        driver.own_session.store(false, Ordering::Relaxed);
    }
    driver.set_up(&mut first).await?;
    driver.dialect.has_timeline =
        bounded(driver.connect_timeout, hosts::timeline(&mut first)).await?.is_some();
    let identity = driver.identify(&mut first).await?;
    Ok(Pool::start_on(driver, options, first, identity))
}

async fn create(driver: &PostgresDriver, endpoint: &PostgresEndpoint) -> Result<(), DbError> {
    let mut maintenance = endpoint.clone();
    maintenance.database = "postgres".to_owned();
    let mut connection = Hosts::new(&maintenance)?.open(false).await?;
    let name = endpoint.database.replace('"', "\"\"");
    match driver.simple(&mut connection, &format!("CREATE DATABASE \"{name}\"")).await {
        // Another server made it in the meantime.
        Err(error) if matches!(error.code(), Some("42P04" | "23505")) => {}
        other => drop(other?),
    }
    // Its work is done; a farewell that fails changes nothing.
    let _ = connection.close().await;
    Ok(())
}

impl PostgresDriver {
    async fn set_up(&self, connection: &mut PgConnection) -> Result<(), DbError> {
        if !self.keeps_statements() {
            return Ok(());
        }
        for sql in [&format!("SET {WARNINGS}"), KEEPALIVE] {
            match bounded(self.connect_timeout, self.simple(connection, sql)).await {
                Err(error) if error.is_fatal() => return Err(self.hosts.while_opening(error)),
                Err(error) => tracing::debug!(%error, "failed to set the session's timeouts"),
                Ok(_) => {}
            }
        }
        Ok(())
    }

    fn keeps_statements(&self) -> bool {
        self.own_session.load(Ordering::Relaxed)
    }

    /// Classes an error, and learns from those that tell of a pooler. After
    /// them nothing has happened, so the transaction may be tried again.
    fn failed(&self, error: &sqlx::Error) -> DbError {
        let error = failed(error);
        if error.code().is_some_and(|code| FOREIGN_STATEMENT.contains(&code)) {
            self.own_session.store(false, Ordering::Relaxed);
            return error.with_kind(DbErrorKind::Retry);
        }
        error
    }
}

impl Driver for PostgresDriver {
    type Connection = PgConnection;

    fn dialect(&self) -> &dyn Dialect {
        &self.dialect
    }

    fn open(&self) -> BoxFuture<'_, Result<PgConnection, DbError>> {
        Box::pin(async {
            let mut connection = self.hosts.open(true).await?;
            self.set_up(&mut connection).await.map(|()| connection)
        })
    }

    fn discover(&self) -> BoxFuture<'_, Result<PgConnection, DbError>> {
        Box::pin(self.hosts.open(false))
    }

    fn identify<'a>(
        &'a self,
        connection: &'a mut PgConnection,
    ) -> BoxFuture<'a, Result<Option<String>, DbError>> {
        let sql = format!(
            "SELECT 'started at ' || EXTRACT(EPOCH FROM pg_postmaster_start_time()) WHERE {} = 0",
            self.dialect.may_lag()
        );
        Box::pin(async move { bounded(self.connect_timeout, hosts::ask(connection, &sql)).await })
    }

    fn query<'a>(
        &'a self,
        connection: &'a mut PgConnection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<Vec<Row>, DbError>> {
        Box::pin(async move {
            let text = self.placeholders.rewrite(sql, args)?;
            let query =
                sqlx::query_with(AssertSqlSafe(text), bind(args)?).persistent(self.keeps_statements());
            let rows = query.fetch_all(connection).await.map_err(|error| self.failed(&error))?;
            rows.iter().map(|row| decode(row).map_err(|error| failed(&error))).collect()
        })
    }

    fn execute<'a>(
        &'a self,
        connection: &'a mut PgConnection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<u64, DbError>> {
        Box::pin(async move {
            let text = self.placeholders.rewrite(sql, args)?;
            let query =
                sqlx::query_with(AssertSqlSafe(text), bind(args)?).persistent(self.keeps_statements());
            let done = query.execute(connection).await.map_err(|error| self.failed(&error))?;
            Ok(done.rows_affected())
        })
    }

    fn simple<'a>(
        &'a self,
        connection: &'a mut PgConnection,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<u64, DbError>> {
        Box::pin(async move {
            let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(connection).await;
            done.map(|done| done.rows_affected()).map_err(|error| self.failed(&error))
        })
    }

    fn begin_sql(&self, idle_timeout: Duration) -> String {
        let mut sql = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED{}; SET LOCAL idle_in_transaction_session_timeout = '{}s'; SET LOCAL \
             lock_timeout = '{LOCK_TIMEOUT}'",
            if is_planted(Bug::SqlWritesToFencedPrimary) { " READ WRITE" } else { "" },
            idle_timeout.as_secs()
        );
        if !self.keeps_statements() {
            sql.push_str(&format!("; SET LOCAL {WARNINGS}; {LOCAL_KEEPALIVE}"));
        }
        sql
    }

    fn commit_as_sql(&self, _name: &str) -> Option<String> {
        (!is_planted(Bug::SqlWritesToFencedPrimary)).then(|| COMMIT_UNLESS_FENCED.to_owned())
    }

    fn one_call(&self) -> Option<OneCall> {
        self.keeps_statements().then_some(OneCall::Autocommit)
    }

    fn snapshot_sql(&self) -> &'static str {
        "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY"
    }

    fn lone_needs_transaction(&self) -> bool {
        !self.keeps_statements()
    }

    fn listen<'a>(&'a self, channel: &'a str) -> BoxFuture<'a, Result<Option<Box<dyn Listener>>, DbError>> {
        Box::pin(async move {
            if !self.keeps_statements() {
                return Ok(None);
            }
            // Proves that a host can be had, and says why not; the driver's
            // listener takes its connection from a pool of its own.
            let mut last = None;
            for (host, way) in self.hosts.ways() {
                match listen_on(host, way, channel, self.connect_timeout).await {
                    Ok(listener) => return Ok(Some(Box::new(listener) as Box<dyn Listener>)),
                    Err(error) => last = Some(self.hosts.while_opening(error)),
                }
            }
            Err(last.unwrap_or_else(|| DbError::new(DbErrorKind::Other, "the endpoint has no host")))
        })
    }
}

async fn listen_on(
    host: &PostgresDialer,
    way: PgSslMode,
    channel: &str,
    limit: Duration,
) -> Result<PostgresListener, DbError> {
    let open = move |options: PgConnectOptions| -> BoxFuture<'static, Result<PgListener, sqlx::Error>> {
        let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(limit).connect_lazy_with(options);
        Box::pin(async move { PgListener::connect_with(&pool).await })
    };
    let (mut listener, relay) = host.connect(way, &open).await.map_err(|error| match error {
        sqlx::Error::PoolTimedOut => {
            DbError::new(DbErrorKind::Unreachable, format!("failed to connect within {limit:?}"))
        }
        error => failed(&error),
    })?;
    listener.eager_reconnect(false);
    bounded(limit, async { listener.listen(channel).await.map_err(|error| failed(&error)) }).await?;
    Ok(PostgresListener { listener, lost: false, _relay: relay })
}

struct PostgresListener {
    listener: PgListener,
    lost: bool,
    _relay: Option<Relay>,
}

#[async_trait]
impl Listener for PostgresListener {
    async fn next(&mut self) -> Result<String, DbError> {
        let lost = || DbError::new(DbErrorKind::ConnectionLost, "the Postgres LISTEN connection failed");
        if self.lost {
            return Err(lost());
        }
        match self.listener.try_recv().await {
            Ok(Some(notification)) => Ok(notification.payload().to_owned()),
            Ok(None) => {
                self.lost = true;
                Err(lost())
            }
            Err(error) => {
                self.lost = true;
                Err(failed(&error))
            }
        }
    }
}

fn bind(args: &[Value]) -> Result<PgArguments, DbError> {
    let mut bound = PgArguments::default();
    for arg in args {
        match arg {
            // Written into the text; see `Placeholders`.
            Value::Null => Ok(()),
            Value::NoBytes => bound.add(None::<Vec<u8>>),
            Value::Int(value) => bound.add(*value),
            Value::Text(value) => bound.add(value.as_str()),
            Value::Bytes(value) => bound.add(value.as_ref()),
        }
        .map_err(|error| DbError::new(DbErrorKind::Other, format!("failed to bind an argument: {error}")))?;
    }
    Ok(bound)
}

fn decode(row: &PgRow) -> Result<Row, sqlx::Error> {
    (0..row.len()).map(|at| cell(row, at)).collect::<Result<_, _>>().map(Row)
}

fn cell(row: &PgRow, at: usize) -> Result<Value, sqlx::Error> {
    let raw = row.try_get_raw(at)?;
    if raw.is_null() {
        return Ok(Value::Null);
    }
    let type_info = raw.type_info();
    match type_info.name() {
        "INT8" => row.try_get(at).map(Value::Int),
        "INT4" => row.try_get::<i32, _>(at).map(|value| Value::Int(value.into())),
        "INT2" => row.try_get::<i16, _>(at).map(|value| Value::Int(value.into())),
        "BOOL" => row.try_get::<bool, _>(at).map(|value| Value::Int(value.into())),
        "OID" => row.try_get::<Oid, _>(at).map(|value| Value::Int(value.0.into())),
        "TEXT" | "VARCHAR" | "CHAR" | "NAME" | "UNKNOWN" => row.try_get_unchecked(at).map(Value::Text),
        "BYTEA" => row.try_get::<Vec<u8>, _>(at).map(|bytes| Value::Bytes(Bytes::from(bytes))),
        "VOID" => Ok(Value::Null),
        other => Err(sqlx::Error::Decode(format!("column {at} has unsupported type {other}").into())),
    }
}

pub(super) fn failed(error: &sqlx::Error) -> DbError {
    DbError::from_driver(error, class)
}

fn class(error: &dyn DatabaseError) -> (DbErrorKind, Option<String>) {
    let code = error.code().map(|code| code.into_owned());
    let routine = error.try_downcast_ref::<PgDatabaseError>().and_then(PgDatabaseError::routine);
    (code.as_deref().map_or(DbErrorKind::Other, |code| kind_of(code, routine)), code)
}

fn kind_of(code: &str, routine: Option<&str>) -> DbErrorKind {
    match code {
        "23505" => DbErrorKind::UniqueViolation,
        "40003" => DbErrorKind::ConnectionLost,
        "40001" | "40P01" | "55P03" => DbErrorKind::Retry,
        "25006" => DbErrorKind::ReadOnly,
        // A standby refuses `READ WRITE` in the check of `transaction_read_only`. The message follows `lc_messages`.
        "0A000" if routine == Some("call_bool_check_hook") => DbErrorKind::ReadOnly,
        "53100" | "53400" => DbErrorKind::DiskFull,
        // Shut down or crashed in the middle of a call.
        "57P01" | "57P02" | "25P03" | "25P04" => DbErrorKind::ConnectionLost,
        "57P03" | "53300" | "57P05" => DbErrorKind::Unreachable,
        "42501" => DbErrorKind::Denied,
        "3D000" | "42P01" | "42704" => DbErrorKind::Missing,
        _ if code.starts_with("08") => DbErrorKind::ConnectionLost,
        _ if code.starts_with("28") => DbErrorKind::Denied,
        _ => DbErrorKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use skiff_test_support::databases::{Disk, PostgresServer};

    use super::*;

    #[tokio::test]
    async fn a_standby_refuses_a_writing_transaction_as_read_only() {
        let primary = PostgresServer::start(Disk::Relaxed);
        let standby = PostgresServer::standby_of(&primary, &[]);
        for (sql, kind) in [
            ("BEGIN READ WRITE", DbErrorKind::ReadOnly),
            // The same SQLSTATE, and the word that the standby's English message has.
            ("DO $$ BEGIN RAISE 'recovery' USING ERRCODE = '0A000'; END $$", DbErrorKind::Other),
        ] {
            let mut connection = PgConnection::connect(&standby.endpoint("postgres")).await.unwrap();
            let error = failed(&sqlx::raw_sql(sql).execute(&mut connection).await.unwrap_err());
            assert_eq!((error.kind(), error.code()), (kind, Some("0A000")), "{error}");
        }
    }
}
