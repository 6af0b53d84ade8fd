//! Replacing all that a database holds, at once.
//!
//! The new store is written beside the old one: into another schema on Postgres, another
//! database on MySQL and MariaDB, another file for SQLite. In the end both are renamed in one
//! step, after which the old tables are still there, under another name.
//!
//! For an account that may create no schema or database, the new tables and then the old ones
//! lie in the store's own, with a prefix to their names. So they do on a MySQL that may have
//! replicas, which may follow that one database only.

pub(super) mod ping;
mod published;

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_store::{Error, Result};

use crate::core::schema::TABLES;
use crate::core::store_error;
use crate::db::{self, Database, DbError, DbErrorKind, DialectKind, PoolOptions, Session, Value};
use crate::endpoint::{Endpoint, MysqlEndpoint, PostgresEndpoint, SqliteEndpoint};

/// What the new store's place is called, or how its name ends.
const BESIDE: &str = "skiff_restoring";
/// What the names of the new tables begin with, where they lie among the old ones.
const PREFIX: &str = "skiff_restoring_";
/// MySQL: a database's name is too long.
const BAD_NAME: [&str; 2] = ["1059", "1102"];
/// How long SQLite's own files may stay after the last connection was closed.
const CLOSING: Duration = Duration::from_secs(10);
/// MySQL's `ER_CANNOT_CONVERT_STRING`.
const CANNOT_CONVERT_STRING: &str = "3854";
/// Time for a statement that moves tables.
const LIMIT: Duration = Duration::from_secs(3600);

/// A place beside the store of an endpoint, which is to become that endpoint's.
pub struct Replacement {
    target: Endpoint,
    beside: Endpoint,
    /// Whether the new tables lie among the old ones.
    prefixed: bool,
    /// Whether Postgres publishes the old tables.
    published: bool,
}

impl Replacement {
    /// Makes the place, empty. The old store stays as it is.
    ///
    /// # Errors
    /// Somebody uses the database, it does not answer, or does not let us make the place.
    pub async fn begin(target: &Endpoint) -> Result<Self> {
        let mut target = target.clone();
        if let Endpoint::Sqlite(sqlite) = &mut target
            && let Ok(path) = std::fs::canonicalize(&sqlite.path)
        {
            // The file is replaced, and not a link to it.
            sqlite.path = path;
        }
        let target = &target;
        let beside = match target {
            Endpoint::Sqlite(sqlite) => Some(Endpoint::Sqlite(begin_sqlite(sqlite).await?)),
            Endpoint::Postgres(postgres) => begin_postgres(target, postgres).await?.map(Endpoint::Postgres),
            Endpoint::Mysql(mysql) => begin_mysql(target, mysql).await?.map(Endpoint::Mysql),
            Endpoint::Etcd(_) => {
                return Err(Error::Other(
                    "an external etcd must be restored with its own tools: run etcdutl snapshot restore on \
                     each of its members"
                        .to_owned(),
                ));
            }
        };
        let prefixed = beside.is_none();
        let beside = beside.unwrap_or_else(|| db::with_table_prefix(target, PREFIX));
        let published =
            matches!(target, Endpoint::Postgres(_)) && stage_if_published(target, &beside).await?;
        Ok(Self { target: target.clone(), beside, prefixed, published })
    }

    /// What is to be filled.
    #[must_use]
    pub fn endpoint(&self) -> &Endpoint {
        &self.beside
    }

    /// Puts the new store in place of the old one, whose name gets this ending. Answers where
    /// the old one is now.
    ///
    /// # Errors
    /// Nothing was replaced.
    pub async fn finish(self, ending: &str) -> Result<String> {
        match (&self.target, &self.beside) {
            (Endpoint::Sqlite(target), Endpoint::Sqlite(beside)) => {
                settle(target).await?;
                settle(beside).await?;
                let old = with_ending(&target.path, &format!("-{ending}"));
                swap_files(&target.path, &beside.path, &old)
                    .map_err(|e| Error::Storage(format!("{}: {e}", target.path.display())))?;
                Ok(format!("the file {}", old.display()))
            }
            (Endpoint::Postgres(_) | Endpoint::Mysql(_), _) => {
                let db = open(&self.target).await?;
                unused(db.as_ref(), true).await?;
                let ending = ending.replace('-', "_");
                let moved = match (&self.target, &self.beside) {
                    (Endpoint::Mysql(target), Endpoint::Mysql(beside)) => {
                        let beside = Some(beside.database.as_str()).filter(|_| !self.prefixed);
                        rename_tables(db.as_ref(), &target.database, beside, &ending).await
                    }
                    _ if self.published => published::replace_rows(db.as_ref(), self.prefixed, &ending).await,
                    _ if self.prefixed => rename_relations(db.as_ref(), &ending).await,
                    _ => move_schemas(db.as_ref(), &format!("skiff_{ending}")).await,
                };
                db.close().await;
                moved.map_err(|error| store_error(&error))
            }
            _ => Err(Error::Other("the two databases are of different types".to_owned())),
        }
    }
}

async fn open(endpoint: &Endpoint) -> Result<Arc<dyn Database>> {
    let options = PoolOptions { max_idle: 0, ..PoolOptions::default() };
    db::connect(endpoint, &options).await.map_err(|error| store_error(&error))
}

/// Refuses a database to which servers are connected: they would go on with what is gone.
async fn unused(db: &dyn Database, again: bool) -> Result<()> {
    none_listed(db).await?;
    if matches!(db.dialect().kind(), DialectKind::Mysql | DialectKind::Mariadb)
        && ping::any_unlisted(db, again).await.map_err(|error| store_error(&error))?
    {
        return Err(Error::Other(
            "a server is using this database through another node or account: stop all servers first"
                .to_owned(),
        ));
    }
    Ok(())
}

/// Looks for servers in the list of sessions.
/// On PostgreSQL those of kine and K3s give no name; who looks at it with psql may stay.
async fn none_listed(db: &dyn Database) -> Result<()> {
    let sql = match db.dialect().kind() {
        DialectKind::Postgres => {
            "SELECT COUNT(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() \
             AND application_name IN ('', 'skiff', current_setting('application_name'))"
        }
        DialectKind::Mysql | DialectKind::Mariadb => {
            "SELECT COUNT(*) FROM information_schema.processlist WHERE db = DATABASE() AND id <> CONNECTION_ID()"
        }
        DialectKind::Sqlite => return Ok(()),
    };
    // Connections that were closed just now may still be listed.
    let begun = Instant::now();
    loop {
        let count = async {
            let mut session = db.session().await?;
            session.query(sql, &[]).await?.first().map_or(Ok(0), |row| row.int(0))
        };
        let in_time = begun.elapsed() < CLOSING;
        match count.await {
            Ok(0) => return Ok(()),
            Ok(_) if in_time => {}
            Ok(count) => {
                return Err(Error::Other(format!(
                    "{count} server connections are using this database: stop all servers first"
                )));
            }
            // MySQL cannot list its sessions while one of them, on any database, runs a statement with binary values.
            Err(error) if error.code() == Some(CANNOT_CONVERT_STRING) && begun.elapsed() < CLOSING * 2 => {}
            Err(error) => return Err(store_error(&error)),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Whether the account cannot have the schema or database that a statement names.
fn is_out_of_reach(error: &DbError) -> bool {
    error.kind() == DbErrorKind::Denied || error.code().is_some_and(|code| BAD_NAME.contains(&code))
}

/// Makes an empty schema or database by `statements`; false if the account cannot, or a replica might skip it.
/// Either way the prefixed tables of a restore that was interrupted are dropped.
async fn make_place(target: &Endpoint, statements: [String; 2]) -> Result<bool> {
    let db = open(target).await?;
    unused(db.as_ref(), false).await?;
    let work = async {
        let mut session = db.session().await?;
        session.set_limit(LIMIT);
        let tables = TABLES.map(|table| format!("{PREFIX}{table}")).join(", ");
        session.execute(&format!("DROP TABLE IF EXISTS {tables}"), &[]).await?;
        if matches!(target, Endpoint::Mysql(_)) && ping::may_replicate(session.as_mut()).await? {
            return Ok(false);
        }
        for sql in &statements {
            match session.execute(sql, &[]).await {
                Err(error) if is_out_of_reach(&error) => return Ok(false),
                other => other?,
            };
        }
        Ok(true)
    };
    let made = work.await.map_err(|error: DbError| store_error(&error));
    db.close().await;
    made
}

async fn begin_postgres(target: &Endpoint, postgres: &PostgresEndpoint) -> Result<Option<PostgresEndpoint>> {
    let statements = [format!("DROP SCHEMA IF EXISTS {BESIDE} CASCADE"), format!("CREATE SCHEMA {BESIDE}")];
    if !make_place(target, statements).await? {
        return Ok(None);
    }
    let mut beside = postgres.clone();
    beside.settings.retain(|(name, _)| name != "search_path");
    beside.settings.push(("search_path".to_owned(), BESIDE.to_owned()));
    let db = open(&Endpoint::Postgres(beside.clone())).await?;
    let schema = async {
        let mut session = db.session().await?;
        current_schema(session.as_mut()).await
    };
    let schema = schema.await.map_err(|error| store_error(&error));
    db.close().await;
    match schema?.as_str() {
        BESIDE => Ok(Some(beside)),
        _ => Err(Error::Other(
            "a proxy in front of PostgreSQL (PgBouncer?) does not forward search_path: connect to the \
             server directly"
                .to_owned(),
        )),
    }
}

/// Whether the old tables are published; if so, creates the new ones where no subscriber sees them.
async fn stage_if_published(target: &Endpoint, beside: &Endpoint) -> Result<bool> {
    let db = open(target).await?;
    let found = async { published::is_published(db.session().await?.as_mut()).await }.await;
    db.close().await;
    if !found.map_err(|error| store_error(&error))? {
        return Ok(false);
    }
    let db = open(beside).await?;
    let staged = published::stage(db.as_ref()).await;
    db.close().await;
    staged.map(|()| true).map_err(|error| store_error(&error))
}

async fn current_schema(session: &mut dyn Session) -> Result<String, DbError> {
    let rows = session.query("SELECT CAST(current_schema() AS TEXT)", &[]).await?;
    rows.first().map_or(Ok(String::new()), |row| row.text(0).map(|name| name.to_owned()))
}

/// Both moves in one transaction.
async fn move_schemas(db: &dyn Database, old: &str) -> Result<String, DbError> {
    let mut session = db.session().await?;
    session.set_limit(LIMIT);
    session.begin().await?;
    let session = session.as_mut();
    let here = quoted(&current_schema(session).await?, '"');
    let there = "SELECT CAST(tablename AS TEXT) FROM pg_tables WHERE schemaname = current_schema()";
    let there = names(session.query(there, &[]).await?)?;
    session.execute(&format!("CREATE SCHEMA {old}"), &[]).await?;
    for table in TABLES.iter().filter(|table| there.iter().any(|name| name == *table)) {
        session.execute(&format!("ALTER TABLE {here}.{table} SET SCHEMA {old}"), &[]).await?;
    }
    for table in TABLES {
        session.execute(&format!("ALTER TABLE {BESIDE}.{table} SET SCHEMA {here}"), &[]).await?;
    }
    session.execute(&format!("DROP SCHEMA {BESIDE}"), &[]).await?;
    session.commit().await?;
    Ok(format!("the schema {old} of the same database"))
}

/// What the names of the old tables begin with, where they stay among the new ones; and that, for the user.
fn old_prefix(ending: &str) -> (String, String) {
    (format!("skiff_{ending}_"), format!("the same database, as skiff_{ending}_*"))
}

/// Renames the old tables and then the new ones, with their indexes and sequences, in one transaction.
async fn rename_relations(db: &dyn Database, ending: &str) -> Result<String, DbError> {
    const RELATIONS: &str = "SELECT CAST(c.relname AS TEXT) FROM pg_class c, to_regclass(?) AS t(id) WHERE c.oid = t.id \
         OR c.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = t.id) OR (c.relkind = 'S' AND c.oid IN \
         (SELECT objid FROM pg_depend WHERE refobjid = t.id AND classid = 'pg_class'::regclass))";
    let (old, place) = old_prefix(ending);
    let mut session = db.session().await?;
    session.set_limit(LIMIT);
    session.begin().await?;
    let here = quoted(&current_schema(session.as_mut()).await?, '"');
    for (from, to) in [("", old.as_str()), (PREFIX, "")] {
        for table in TABLES {
            let relations = session.query(RELATIONS, &[Value::Text(format!("{here}.{from}{table}"))]).await?;
            if relations.is_empty() && from == PREFIX {
                return Err(DbError::new(
                    DbErrorKind::Missing,
                    format!("the table {from}{table} is missing"),
                ));
            }
            for name in names(relations)? {
                let new = quoted(&format!("{to}{}", name.strip_prefix(from).unwrap_or(&name)), '"');
                session
                    .execute(&format!("ALTER TABLE {here}.{} RENAME TO {new}", quoted(&name, '"')), &[])
                    .await?;
            }
        }
    }
    session.commit().await?;
    Ok(place)
}

async fn begin_mysql(target: &Endpoint, mysql: &MysqlEndpoint) -> Result<Option<MysqlEndpoint>> {
    let beside = MysqlEndpoint { database: format!("{}_{BESIDE}", mysql.database), ..mysql.clone() };
    let name = quoted(&beside.database, '`');
    let statements = [format!("DROP DATABASE IF EXISTS {name}"), format!("CREATE DATABASE {name}")];
    Ok(make_place(target, statements).await?.then_some(beside))
}

/// One statement renames all tables, or none. The new ones are in the database `beside`, or else prefixed.
async fn rename_tables(
    db: &dyn Database,
    here: &str,
    beside: Option<&str>,
    ending: &str,
) -> Result<String, DbError> {
    let mut session = db.session().await?;
    session.set_limit(LIMIT);
    let there =
        "SELECT CAST(table_name AS CHAR) FROM information_schema.tables WHERE table_schema = DATABASE()";
    let there = names(session.query(there, &[]).await?)?;
    let aside = format!("{here}_{ending}");
    let (old, place) = if beside.is_none() {
        old_prefix(ending)
    } else {
        match session.execute(&format!("CREATE DATABASE {}", quoted(&aside, '`')), &[]).await {
            Ok(_) => (format!("{}.", quoted(&aside, '`')), format!("the database {aside}")),
            Err(error) if is_out_of_reach(&error) => old_prefix(ending),
            Err(error) => return Err(error),
        }
    };
    let beside = beside.map(|name| quoted(name, '`'));
    let new = beside.as_ref().map_or_else(|| PREFIX.to_owned(), |name| format!("{name}."));
    let away = TABLES.iter().filter(|table| there.iter().any(|name| name == *table));
    let away = away.map(|table| format!("{table} TO {old}{table}"));
    let moves: Vec<String> =
        away.chain(TABLES.iter().map(|table| format!("{new}{table} TO {table}"))).collect();
    session.execute(&format!("RENAME TABLE {}", moves.join(", ")), &[]).await?;
    // It is empty, and the next one deletes it too: the new store is in place.
    if let Some(beside) = beside
        && let Err(error) = session.execute(&format!("DROP DATABASE {beside}"), &[]).await
    {
        tracing::warn!(%error, database = beside, "failed to drop an empty database");
    }
    Ok(place)
}

fn names(rows: Vec<crate::db::Row>) -> Result<Vec<String>, DbError> {
    rows.iter().map(|row| row.text(0).map(|name| name.to_owned())).collect()
}

fn quoted(name: &str, quote: char) -> String {
    format!("{quote}{}{quote}", name.replace(quote, &format!("{quote}{quote}")))
}

async fn begin_sqlite(target: &SqliteEndpoint) -> Result<SqliteEndpoint> {
    settle(target).await?;
    let beside = SqliteEndpoint { path: with_ending(&target.path, ".restoring"), ..target.clone() };
    let failed = |path: &Path, e: std::io::Error| Error::Storage(format!("{}: {e}", path.display()));
    for ending in ["", "-wal", "-shm"] {
        let path = with_ending(&beside.path, ending);
        match std::fs::remove_file(&path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(failed(&path, e)),
            _ => {}
        }
    }
    Ok(beside)
}

/// Sees to it that all of a store is in its file, and that nobody has that open.
async fn settle(endpoint: &SqliteEndpoint) -> Result<()> {
    let options = PoolOptions { create: false, max_idle: 0, ..PoolOptions::default() };
    let db = match db::connect(&Endpoint::Sqlite(endpoint.clone()), &options).await {
        Ok(db) => db,
        Err(error) if error.kind() == DbErrorKind::Missing => return Ok(()),
        Err(error) => return Err(store_error(&error)),
    };
    let written = async {
        let mut session = db.session().await?;
        session.query("PRAGMA wal_checkpoint(TRUNCATE)", &[]).await
    };
    let written = written.await.map_err(|error| store_error(&error));
    db.close().await;
    written?;
    // SQLite deletes it with the last connection.
    let shared = with_ending(&endpoint.path, "-shm");
    let begun = Instant::now();
    while shared.exists() {
        if begun.elapsed() >= CLOSING {
            return Err(Error::Other(format!(
                "{} is in use by another process: stop all servers first",
                endpoint.path.display()
            )));
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(ending);
    name.into()
}

/// The old file keeps a second name, and the new one replaces it under its first.
fn swap_files(target: &Path, beside: &Path, old: &Path) -> std::io::Result<()> {
    let folder = target.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    if let Ok(there) = std::fs::metadata(target) {
        // One that was killed between the two steps left a name that means this very file.
        let begin = with_ending(target, "-etcd-old-");
        for entry in std::fs::read_dir(folder)?.flatten() {
            let is_old = entry.path().to_string_lossy().starts_with(&*begin.to_string_lossy());
            if is_old && entry.metadata().is_ok_and(|data| data.ino() == there.ino()) {
                std::fs::remove_file(entry.path())?;
            }
        }
        std::fs::hard_link(target, old)?;
    }
    std::fs::File::open(beside)?.sync_all()?;
    std::fs::rename(beside, target)?;
    std::fs::File::open(folder)?.sync_all()
}
