//! The driver for MySQL and MariaDB.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use sqlx::error::DatabaseError;
use sqlx::mysql::{MySqlArguments, MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlRow};
use sqlx::{Arguments, AssertSqlSafe, ConnectOptions, Connection, Row as _, TypeInfo, ValueRef};

use super::dialect::{Mariadb, Mysql};
use super::pool::{Driver, Pool};
use super::relay::MysqlDialer;
use super::session::bounded;
use super::{Database, DbError, DbErrorKind, Dialect, PoolOptions, Row, Value, semi_sync};
use crate::endpoint::{MysqlAddress, MysqlEndpoint, MysqlOptions, MysqlTls};

/// TLS is required here.
const INSECURE: &str = "3159";
/// Unknown database.
const NO_DATABASE: &str = "1049";
const LOCK_WAIT_TIMEOUT: &str = "1205";

/// What every session has: times in UTC, text as UTF-8, errors instead of
/// silently changed data, and `||` and quotes as the server has them by default. A client that
/// dies in the middle of a packet keeps its locks for the `net_` timeouts.
const SETUP: &str = "SET NAMES utf8mb4, SESSION time_zone = '+00:00', \
     SESSION sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION,ERROR_FOR_DIVISION_BY_ZERO', \
     SESSION autocommit = 1, SESSION net_read_timeout = 8, SESSION net_write_timeout = 8, \
     SESSION innodb_lock_wait_timeout = 20";

/// Begin and end a transaction, and what follows its end.
struct Bounds {
    /// Follows the assignment of `wait_timeout`.
    begin_suffix: &'static str,
    commit: &'static str,
    rollback: &'static str,
    settle: Option<&'static str>,
}

/// A server that vanishes in a transaction keeps its locks for `wait_timeout`,
/// not for the hours after which an idle session is closed. Between
/// transactions it may be idle for as long as before (see [`IDLE`]).
const ALONE: Bounds = Bounds {
    begin_suffix: "",
    commit: "SET SESSION wait_timeout = @skiff_wait_timeout; COMMIT",
    rollback: "ROLLBACK; SET SESSION wait_timeout = @skiff_wait_timeout",
    settle: None,
};

/// Where several nodes take writes (Galera, group replication with several
/// primaries) a transaction is undone at any moment, for what another node has
/// committed. Were one statement not told, the rest would be a transaction of
/// its own: a savepoint shows that it is still the same one, and no statement
/// commits by itself. Nothing may follow COMMIT in one text: MariaDB then
/// does not tell that it failed.
const CERTIFIED: Bounds = Bounds {
    begin_suffix: ", SESSION autocommit = 0; SAVEPOINT skiff",
    commit: "RELEASE SAVEPOINT skiff; COMMIT",
    rollback: "ROLLBACK",
    settle: Some("SET SESSION wait_timeout = @skiff_wait_timeout, SESSION autocommit = 1"),
};

/// The name of a user-level lock has at most 64 characters.
const MAX_COMMIT_NAME: usize = 56;
/// Waits for a user-level lock as long as for a row's, and does not keep it.
const WAIT_FOR_LOCK: &str = "SELECT GET_LOCK(?, 20), RELEASE_LOCK(?)";

/// Notes for how long the session may be idle.
const IDLE: &str = "SET @skiff_wait_timeout = @@SESSION.wait_timeout";

struct MysqlDriver {
    options: MySqlConnectOptions,
    dialer: MysqlDialer,
    tls_mode: MysqlTls,
    connect_timeout: Duration,
    setup: String,
    mariadb: bool,
    /// Whether it is one of several nodes that take writes, whose order comes from
    /// certification.
    certifies: AtomicBool,
    /// Whether it has no binary log, whose two-phase commit would make a commit durable before it is visible.
    shows_early: AtomicBool,
    /// Whether any connection has found semi-synchronous replication.
    semi_sync: AtomicBool,
    binlog_warning: Once,
    shown: String,
}

/// Opens the database of `endpoint`, made where it is missing.
pub(super) async fn connect(
    endpoint: &MysqlEndpoint,
    options: &PoolOptions,
) -> Result<Arc<dyn Database>, DbError> {
    let mut driver = MysqlDriver {
        options: connect_options(endpoint),
        dialer: MysqlDialer::new(endpoint),
        tls_mode: endpoint.tls_mode,
        connect_timeout: endpoint.connect_timeout,
        setup: setup(endpoint),
        mariadb: false,
        certifies: AtomicBool::new(false),
        shows_early: AtomicBool::new(false),
        semi_sync: AtomicBool::new(false),
        binlog_warning: Once::new(),
        shown: format!("the database {}", crate::endpoint::Endpoint::Mysql(endpoint.clone())),
    };
    let mut opened = driver.open().await;
    // MariaDB says no more than this where it insists on TLS.
    if let Err(error) = &opened
        && endpoint.tls_mode == MysqlTls::Allowed
        && (error.kind() == DbErrorKind::Denied || error.code() == Some(INSECURE))
    {
        let again = driver.open_with(&driver.options, MysqlTls::Required).await;
        // That the database is missing is said to who may come in.
        if again.as_ref().map_or_else(|error| error.code() == Some(NO_DATABASE), |_| true) {
            (driver.tls_mode, opened) = (MysqlTls::Required, again);
        }
    }
    let mut first = match opened {
        Err(error) if options.create && error.code() == Some(NO_DATABASE) => {
            create(&driver, endpoint).await?;
            driver.open().await?
        }
        other => other?,
    };
    let version = bounded(driver.connect_timeout, driver.query(&mut first, "SELECT VERSION()", &[])).await?;
    let version = version.first().map_or(Ok(""), |row| row.text(0))?;
    driver.mariadb = version.contains("MariaDB");
    let identity = driver.identify(&mut first).await?;
    Ok(Pool::start_on(driver, options, first, identity))
}

fn connect_options(endpoint: &MysqlEndpoint) -> MySqlConnectOptions {
    let mut options = MySqlConnectOptions::new()
        .username(&endpoint.user)
        .database(&endpoint.database)
        // All of it is in `SETUP`, in one statement.
        .pipes_as_concat(false)
        .no_engine_substitution(false)
        .timezone(None)
        .set_names(false)
        .enable_cleartext_plugin(endpoint.cleartext_password)
        .disable_statement_logging();
    options = match &endpoint.address {
        MysqlAddress::Tcp(host, port) => options.host(host).port(*port),
        MysqlAddress::Unix(path) => options.socket(path),
    };
    if let Some(password) = &endpoint.password {
        options = options.password(password.reveal());
    }
    options
}

fn setup(endpoint: &MysqlEndpoint) -> String {
    let mut setup = SETUP.to_owned();
    for (name, value) in MysqlOptions::split(endpoint).1 {
        setup.push_str(&format!(", {name} = {value}"));
    }
    // Last, for what is above relies on it.
    setup.push_str(&format!("; SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED; {IDLE}"));
    setup
}

async fn create(driver: &MysqlDriver, endpoint: &MysqlEndpoint) -> Result<(), DbError> {
    let mut connection = driver.open_with(&driver.options.clone().database(""), driver.tls_mode).await?;
    let name = endpoint.database.replace('`', "``");
    let statement =
        format!("CREATE DATABASE IF NOT EXISTS `{name}` CHARACTER SET utf8mb4 COLLATE utf8mb4_bin");
    driver.simple(&mut connection, &statement).await?;
    // Its work is done; a farewell that fails changes nothing.
    let _ = connection.close().await;
    Ok(())
}

impl MysqlDriver {
    /// A Galera node outside the primary component reports a lock wait timeout for every causal read.
    fn failed(&self, error: &sqlx::Error) -> DbError {
        let error = failed(error);
        match self.commit_needs_proof() && error.code() == Some(LOCK_WAIT_TIMEOUT) {
            true => {
                error.with_kind(DbErrorKind::ConnectionLost).with_advice("the node may have left its cluster")
            }
            false => error,
        }
    }

    fn bounds(&self) -> &'static Bounds {
        if self.certifies.load(Ordering::Relaxed) { &CERTIFIED } else { &ALONE }
    }

    /// The user-level lock that a named commit holds until it is durable. A node of a multi-primary cluster needs
    /// none: the other nodes have its commit before it shows it.
    fn commit_lock(&self, name: &str) -> Option<String> {
        let needed = self.shows_early.load(Ordering::Relaxed) && !self.certifies.load(Ordering::Relaxed);
        let name = name.chars().filter(char::is_ascii_alphanumeric).take(MAX_COMMIT_NAME);
        needed.then(|| "skiff-".chars().chain(name).collect())
    }

    async fn open_with(
        &self,
        options: &MySqlConnectOptions,
        tls: MysqlTls,
    ) -> Result<MySqlConnection, DbError> {
        let opening = async {
            let mut connection = self.dialer.connect(options, tls).await.map_err(|error| failed(&error))?;
            self.simple(&mut connection, &self.setup).await?;
            let variables = self.query(&mut connection, VARIABLES, &[]).await?;
            self.join_cluster(&mut connection, &variables).await?;
            self.log_rows(&mut connection, &variables).await?;
            self.shows_early.fetch_or(variable(&variables, "log_bin") != Some("ON"), Ordering::Relaxed);
            Ok(connection)
        };
        let limit = self.connect_timeout;
        let opened = tokio::time::timeout(limit, opening).await.unwrap_or_else(|_| {
            Err(DbError::new(DbErrorKind::Unreachable, format!("no response within {limit:?}")))
        });
        opened.map_err(|error: DbError| error.while_opening(&self.shown))
    }
}

/// What a server is a node of, where it is, and how it writes its binary log.
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('wsrep_on', \
     'group_replication_group_name', 'group_replication_single_primary_mode', \
     'group_replication_auto_increment_increment', 'auto_increment_increment', 'log_bin', 'binlog_format', \
     'rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled')";

/// A statement cannot be written to the binary log.
const NOT_LOGGABLE: &str = "1665";
const STATEMENT_FORMAT: &str = "the database has binlog_format=STATEMENT, which cannot log the store's READ COMMITTED \
     transactions: set binlog_format to ROW or MIXED, or let this account set it for its sessions (BINLOG ADMIN on \
     MariaDB, SESSION_VARIABLES_ADMIN on MySQL)";

fn variable<'a>(rows: &'a [Row], name: &str) -> Option<&'a str> {
    rows.iter().find(|row| row.text(0).is_ok_and(|found| found == name)).and_then(|row| row.text(1).ok())
}

impl MysqlDriver {
    /// Has a session log rows where the server logs statements. Without the right to, it can still read, and write
    /// to a database that the binary log leaves out.
    async fn log_rows(&self, connection: &mut MySqlConnection, variables: &[Row]) -> Result<(), DbError> {
        if variable(variables, "log_bin") != Some("ON")
            || variable(variables, "binlog_format") != Some("STATEMENT")
        {
            return Ok(());
        }
        match self.simple(connection, "SET SESSION binlog_format = 'ROW'").await {
            Err(error) if error.kind() == DbErrorKind::Denied => {
                self.binlog_warning.call_once(|| tracing::warn!("{STATEMENT_FORMAT}"));
                Ok(())
            }
            other => other.map(drop),
        }
    }

    /// Sets up a session on a node of a cluster: a read waits there for what the
    /// other nodes have committed.
    async fn join_cluster(&self, connection: &mut MySqlConnection, variables: &[Row]) -> Result<(), DbError> {
        let value = |name: &str| variable(variables, name);
        let galera = value("wsrep_on") == Some("ON");
        let group = value("group_replication_group_name").is_some_and(|name| !name.is_empty());
        let several = group && value("group_replication_single_primary_mode") == Some("OFF");
        // Ids are counted in the group's steps as long as a server is in it; this is what anybody may see.
        if several
            && value("auto_increment_increment") == Some("1")
            && value("group_replication_auto_increment_increment") != Some("1")
        {
            return Err(DbError::new(DbErrorKind::Unreachable, "the server is not in its replication group"));
        }
        if galera || several {
            self.certifies.store(true, Ordering::Relaxed);
        }
        if galera {
            self.simple(connection, "SET SESSION wsrep_sync_wait = 1, @skiff_galera = 1").await?;
        } else if group {
            // The mark is for `Dialect::may_lag`.
            let wait = "SET SESSION group_replication_consistency = 'BEFORE', @skiff_group = 1";
            self.simple(connection, wait).await?;
        } else if value("rpl_semi_sync_source_enabled").or(value("rpl_semi_sync_master_enabled"))
            == Some("ON")
        {
            self.semi_sync.store(true, Ordering::Relaxed);
            self.simple(connection, semi_sync::SET_UP).await?;
        }
        Ok(())
    }
}

impl Driver for MysqlDriver {
    type Connection = MySqlConnection;

    fn dialect(&self) -> &dyn Dialect {
        if self.mariadb { &Mariadb } else { &Mysql }
    }

    fn open(&self) -> BoxFuture<'_, Result<MySqlConnection, DbError>> {
        Box::pin(self.open_with(&self.options, self.tls_mode))
    }

    fn identify<'a>(
        &'a self,
        connection: &'a mut MySqlConnection,
    ) -> BoxFuture<'a, Result<Option<String>, DbError>> {
        Box::pin(bounded(self.connect_timeout, async move {
            if self.commit_needs_proof() {
                return Ok(None);
            }
            // With the mode of replication, which a session learns only when it opens.
            let sql = format!(
                "SELECT CONCAT(@@hostname, ':', @@port, ', server_id ', @@global.server_id, IF(@skiff_semi_sync IS NULL, \
                 '', ', semi-synchronous')) FROM DUAL WHERE {} = 0",
                Mysql.may_lag()
            );
            self.query(connection, &sql, &[])
                .await?
                .first()
                .map(|row| Ok(row.text(0)?.to_owned()))
                .transpose()
        }))
    }

    fn query<'a>(
        &'a self,
        connection: &'a mut MySqlConnection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<Vec<Row>, DbError>> {
        Box::pin(async move {
            let query = sqlx::query_with(AssertSqlSafe(sql.to_owned()), bind(args)?);
            let rows = query.fetch_all(connection).await.map_err(|error| self.failed(&error))?;
            rows.iter().map(|row| decode(row).map_err(|error| failed(&error))).collect()
        })
    }

    fn execute<'a>(
        &'a self,
        connection: &'a mut MySqlConnection,
        sql: &'a str,
        args: &'a [Value],
    ) -> BoxFuture<'a, Result<u64, DbError>> {
        Box::pin(async move {
            let query = sqlx::query_with(AssertSqlSafe(sql.to_owned()), bind(args)?);
            query
                .execute(connection)
                .await
                .map(|done| done.rows_affected())
                .map_err(|error| self.failed(&error))
        })
    }

    fn simple<'a>(
        &'a self,
        connection: &'a mut MySqlConnection,
        sql: &'a str,
    ) -> BoxFuture<'a, Result<u64, DbError>> {
        Box::pin(async move {
            let done = sqlx::raw_sql(AssertSqlSafe(sql.to_owned())).execute(connection).await;
            done.map(|done| done.rows_affected()).map_err(|error| self.failed(&error))
        })
    }

    fn begin_sql(&self, idle_timeout: Duration) -> String {
        let (seconds, suffix) = (idle_timeout.as_secs(), self.bounds().begin_suffix);
        format!("START TRANSACTION; SET SESSION wait_timeout = {seconds}{suffix}")
    }

    fn commit_needs_proof(&self) -> bool {
        self.certifies.load(Ordering::Relaxed)
    }

    fn commit_sql(&self) -> &'static str {
        self.bounds().commit
    }

    /// One text, so that the database releases the lock even if this server freezes.
    fn commit_as_sql(&self, name: &str) -> Option<String> {
        if self.commit_needs_proof() {
            return None;
        }
        let commit = match self.commit_lock(name) {
            Some(lock) => format!("DO GET_LOCK('{lock}', 0); {}; DO RELEASE_LOCK('{lock}')", ALONE.commit),
            None => ALONE.commit.to_owned(),
        };
        // `read_only` does not stop an administrator's commit. The error leaves its outcome to the next primary.
        Some(format!(
            "{commit}; SET SESSION autocommit = IF({} = 0, 'ON', 'the server is read-only')",
            Mysql.may_lag()
        ))
    }

    fn wait_until_durable_sql(&self, name: &str) -> Option<(&'static str, Vec<Value>)> {
        Some((WAIT_FOR_LOCK, vec![Value::Text(self.commit_lock(name)?); 2]))
    }

    fn unconfirmed_sql(&self) -> Option<&'static str> {
        (self.mariadb && self.semi_sync.load(Ordering::Relaxed)).then_some(semi_sync::UNCONFIRMED)
    }

    fn rollback_sql(&self) -> &'static str {
        self.bounds().rollback
    }

    fn settle_sql(&self) -> Option<&'static str> {
        self.bounds().settle
    }

    fn snapshot_sql(&self) -> &'static str {
        // The level is that of the next transaction only; the savepoint is what ending it asks for.
        "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; START TRANSACTION WITH CONSISTENT SNAPSHOT, READ \
         ONLY; SAVEPOINT skiff"
    }
}

fn bind(args: &[Value]) -> Result<MySqlArguments, DbError> {
    let mut bound = MySqlArguments::default();
    for arg in args {
        match arg {
            Value::Null => bound.add(None::<i64>),
            Value::NoBytes => bound.add(None::<Vec<u8>>),
            Value::Int(value) => bound.add(*value),
            Value::Text(value) => bound.add(value.as_str()),
            Value::Bytes(value) => bound.add(value.as_ref()),
        }
        .map_err(|error| DbError::new(DbErrorKind::Other, format!("failed to bind an argument: {error}")))?;
    }
    Ok(bound)
}

fn decode(row: &MySqlRow) -> Result<Row, sqlx::Error> {
    (0..row.len()).map(|at| cell(row, at)).collect::<Result<_, _>>().map(Row)
}

fn cell(row: &MySqlRow, at: usize) -> Result<Value, sqlx::Error> {
    let wrong = |text: &str| sqlx::Error::Decode(format!("column {at} {text}").into());
    let raw = row.try_get_raw(at)?;
    if raw.is_null() {
        return Ok(Value::Null);
    }
    let type_info = raw.type_info();
    match type_info.name() {
        name if name.ends_with("INT UNSIGNED") => {
            let value: u64 = row.try_get_unchecked(at)?;
            i64::try_from(value).map(Value::Int).map_err(|_| wrong("is above 2^63-1"))
        }
        name if name.ends_with("INT") || name == "BOOLEAN" => row.try_get_unchecked(at).map(Value::Int),
        // What sums are; they come as text.
        "DECIMAL" => {
            let text: String = row.try_get_unchecked(at)?;
            text.parse().map(Value::Int).map_err(|_| wrong("is not an integer"))
        }
        "CHAR" | "VARCHAR" | "TINYTEXT" | "TEXT" | "MEDIUMTEXT" | "LONGTEXT" | "ENUM" => {
            row.try_get_unchecked(at).map(Value::Text)
        }
        "BINARY" | "VARBINARY" | "TINYBLOB" | "BLOB" | "MEDIUMBLOB" | "LONGBLOB" => {
            row.try_get_unchecked::<Vec<u8>, _>(at).map(|bytes| Value::Bytes(Bytes::from(bytes)))
        }
        other => Err(wrong(&format!("has unsupported type {other}"))),
    }
}

fn failed(error: &sqlx::Error) -> DbError {
    let error = DbError::from_driver(error, class);
    if error.code() == Some(NOT_LOGGABLE) { error.with_advice(STATEMENT_FORMAT) } else { error }
}

fn class(error: &dyn DatabaseError) -> (DbErrorKind, Option<String>) {
    let Some(number) = error.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number) else {
        return (DbErrorKind::Other, None);
    };
    (kind_of(number, error.message()), Some(number.to_string()))
}

const ENOSPC: u32 = 28;
const HA_ERR_LOCK_DEADLOCK: u32 = 149;

/// The number of the system's or the storage engine's error, which the protocol carries only in the message.
/// In every language of `lc_messages` it is a word of its own, after any file name.
fn cause_number(message: &str) -> Option<u32> {
    message.rsplit([' ', '：', ')']).find_map(|word| word.parse().ok())
}

fn kind_of(number: u16, message: &str) -> DbErrorKind {
    match number {
        1062 | 1169 | 1586 => DbErrorKind::UniqueViolation,
        // Deadlock (also a transaction that lost against another Galera or
        // group member), lock wait, and MariaDB's and MySQL's snapshot conflicts.
        1213 | 1205 | 1020 | 3101 | 3572 | 4085 => DbErrorKind::Retry,
        // A group that refuses a commit may say so by its engine's error, which is also a deadlock.
        1180 if cause_number(message) == Some(HA_ERR_LOCK_DEADLOCK) => DbErrorKind::Retry,
        // Of a savepoint: the transaction that had it was undone (see `CERTIFIED`).
        1305 if message.contains("SAVEPOINT") => DbErrorKind::Retry,
        // A member that leaves its group does not know what became of a commit.
        3100 => DbErrorKind::ConnectionLost,
        // Nor does it tell what the others have committed.
        3796..=3799 => DbErrorKind::Unreachable,
        1290 | 1836 | 1792 | 3707 | 1036 | 1874 => DbErrorKind::ReadOnly,
        1021 | 1114 => DbErrorKind::DiskFull,
        1030 | 1026 | 3 | 14 if cause_number(message) == Some(ENOSPC) => DbErrorKind::DiskFull,
        // Shutting down, killed, gone.
        1053 | 1079 | 1080 | 1180 | 1317 | 1927 | 2006 | 2013 | 3169 | 4031 => DbErrorKind::ConnectionLost,
        1040 | 1042 | 1043 | 1047 | 1129 | 1130 | 1203 | 1226 => DbErrorKind::Unreachable,
        1044 | 1045 | 1142 | 1143 | 1227 | 1251 | 1370 | 1698 | 3118 | 3159 => DbErrorKind::Denied,
        1049 | 1146 | 1051 => DbErrorKind::Missing,
        _ => DbErrorKind::Other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errno_28_is_a_full_disk() {
        for (number, message) in [
            (1030, "Got error 28 from storage engine"),
            (1030, "Got error 28 \"No space left on device\" from storage engine InnoDB"),
            (1026, "Error writing file 'binlog' (errno: 28 - No space left on device)"),
            (3, "Error writing file '/tmp/MYfd=41' (OS errno 28 - No space left on device)"),
            (14, "Can't change size of file (Errcode: 28)"),
            (1030, "Reçu l'erreur 28 - 'No space left on device' du handler de la table"),
            (1030, "28 - 'No space left on device' hibajelzes a tablakezelotol"),
            (1026, "写文件'binlog'错误（错误号码：28 \"No space left on device\"）"),
        ] {
            assert_eq!(kind_of(number, message), DbErrorKind::DiskFull, "{message}");
        }
        for (number, message) in [
            (1030, "Got error 128 from storage engine"),
            (1026, "Fehler beim Speichern der Datei 'db 28 binlog' (Fehler: 5 - Input/output error)"),
            (1026, "Error writing file 'binlog.000028' (errno: 5 - Input/output error)"),
            (3, "Error writing file '/tmp/MYfd=28' (OS errno 5 - Input/output error)"),
        ] {
            assert_eq!(kind_of(number, message), DbErrorKind::Other, "{message}");
        }
    }

    #[test]
    fn a_commit_that_a_group_refuses_may_be_tried_again() {
        let refused = "Got error 149 - 'Lock deadlock; Retry transaction' during COMMIT";
        assert_eq!(kind_of(1180, refused), DbErrorKind::Retry);
        assert_eq!(
            kind_of(1180, "Got error 5 - 'Input/output error' during COMMIT"),
            DbErrorKind::ConnectionLost
        );
    }
}
