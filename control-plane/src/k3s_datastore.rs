//! Detects a K3s database before anything is written to it.

use std::fs::{File, Permissions};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_sql::db::{self, Database, DbError, DbErrorKind, PoolOptions, Row};
use skiff_sql::endpoint::{Endpoint, SqliteEndpoint, Synchronous};

use crate::bootstrap::{K3S_DATASTORE, is_k3s};
use crate::layout::Layout;

/// The live values below `/bootstrap/` in kine's table. K3s keeps one.
const BOOTSTRAP: &str = "SELECT value FROM kine k WHERE name LIKE '/bootstrap/%' AND deleted = 0 AND id = \
     (SELECT MAX(id) FROM kine WHERE name = k.name) LIMIT 16";
/// How SQLite's schema names Skiff's first table.
const SKIFF_SCHEMA: &[u8] = b"CREATE TABLE skiff_head (";
/// SQLite's largest page.
const PAGE_BYTES: u64 = 64 << 10;

/// Refuses a data directory that is K3s's, or half taken over from it, without opening anything in it.
/// `has_endpoint` is set with `--datastore-endpoint`.
///
/// # Errors
/// It is either; the message names the command to run.
pub fn check_data_dir(layout: &Layout, has_endpoint: bool) -> Result<(), String> {
    if layout.unfinished_takeover().exists() {
        return Err(
            "a takeover into this data directory has not finished: run the same `skiff takeover` again"
                .to_owned(),
        );
    }
    // A server with an external datastore leaves no other trace of its own.
    let has_started = has_endpoint && layout.tls().join("client-skiff-controller.crt").exists();
    if has_started || layout.has_member() || layout.endpoints().exists() {
        return Ok(());
    }
    let etcd = layout.member().join("snap/db");
    if !etcd.exists() && !layout.server().join("cred/passwd").exists() {
        return Ok(());
    }
    let found = [etcd, layout.sqlite()].into_iter().find(|path| path.exists());
    Err(format!("{}: {K3S_DATASTORE}", found.as_deref().unwrap_or(layout.server()).display()))
}

/// Refuses a database that K3s has written. Call [`refuse_sqlite`] before opening a file.
///
/// # Errors
/// It belongs to K3s (the message explains the migration), or the query failed.
pub async fn refuse_database(db: &dyn Database, endpoint: &Endpoint) -> Result<(), String> {
    match belongs_to_k3s(db).await {
        Ok(true) => Err(format!("{endpoint}: {K3S_DATASTORE}")),
        Ok(false) => Ok(()),
        Err(error) => Err(format!("{endpoint}: {error}")),
    }
}

/// Refuses an SQLite file that K3s has written. Opening it would move the commits of its write-ahead log into it,
/// so one that is not Skiff's is checked on a temporary copy.
///
/// # Errors
/// It belongs to K3s (the message explains the migration), or cannot be read.
pub async fn refuse_sqlite(path: &Path) -> Result<(), String> {
    let (original, failed) = (path.to_owned(), |error: String| format!("{}: {error}", path.display()));
    let copied = crate::blocking(move || {
        if !original.is_file() || has_skiff_schema(&original).map_err(|error| error.to_string())? {
            return Ok(None);
        }
        let copied = tempfile::Builder::new()
            .permissions(Permissions::from_mode(0o700))
            .tempdir()
            .and_then(|dir| Ok(Some((copy_sqlite(&original, &dir.path().join("copy.db"))?, dir))));
        copied.map_err(|error| format!("failed to copy it to {}: {error}", std::env::temp_dir().display()))
    });
    let Some((copy, _dir)) = copied.await.map_err(failed)? else { return Ok(()) };
    let options = PoolOptions { create: false, ..PoolOptions::default() };
    let db = db::connect(&copy, &options).await.map_err(|error| failed(error.to_string()))?;
    let is_k3s = belongs_to_k3s(db.as_ref()).await;
    db.close().await;
    match is_k3s.map_err(|error| failed(error.to_string()))? {
        true => Err(failed(K3S_DATASTORE.to_owned())),
        false => Ok(()),
    }
}

/// Copies an SQLite file with its write-ahead log or journal, and returns the copy's endpoint. Blocks.
///
/// # Errors
/// A file operation failed.
pub fn copy_sqlite(path: &Path, copy: &Path) -> io::Result<Endpoint> {
    // The log is beside a symlink's target.
    let path = path.canonicalize()?;
    for suffix in ["", "-wal", "-journal"] {
        let [from, to] = [path.as_path(), copy].map(|path| {
            let mut path = path.as_os_str().to_owned();
            path.push(suffix);
            PathBuf::from(path)
        });
        if from.exists() {
            // Unlike fs::copy, this does not carry over a read-only mode.
            io::copy(&mut File::open(from)?, &mut File::create(to)?)?;
        }
    }
    let (busy_timeout, synchronous) = (Duration::from_secs(30), Synchronous::Off);
    Ok(Endpoint::Sqlite(SqliteEndpoint { path: copy.to_owned(), busy_timeout, synchronous }))
}

/// Searches the file's pages; in one that Skiff has created, the first few have it.
fn has_skiff_schema(path: &Path) -> io::Result<bool> {
    let (file, mut pages) = (File::open(path)?, Vec::new());
    while (&file).take(PAGE_BYTES).read_to_end(&mut pages)? > 0 {
        if pages.windows(SKIFF_SCHEMA.len()).any(|bytes| bytes == SKIFF_SCHEMA) {
            return Ok(true);
        }
        pages.clear();
    }
    Ok(false)
}

/// For a server without `--datastore-endpoint`, which does not use `server/db/state.db`, K3s's default
/// datastore. Refuses to create a new cluster next to K3s's, and warns of any other such file.
///
/// # Errors
/// The file belongs to K3s, or cannot be opened.
pub async fn check_state_db(layout: &Layout, creates_cluster: bool) -> Result<(), String> {
    let path = layout.sqlite();
    if !path.exists() {
        return Ok(());
    }
    if creates_cluster {
        let checked = refuse_sqlite(&path).await;
        checked.map_err(|problem| {
            format!("{problem}. To start an empty cluster instead, move that file away")
        })?;
    }
    tracing::warn!(
        "{} is not used: without --datastore-endpoint the embedded datastore is used",
        path.display()
    );
    Ok(())
}

/// The rows of a query; none where its table is missing.
async fn rows(db: &dyn Database, sql: &str) -> Result<Vec<Row>, DbError> {
    match db.session().await?.query(sql, &[]).await {
        Err(error) if error.kind() == DbErrorKind::Missing => Ok(Vec::new()),
        other => other,
    }
}

async fn belongs_to_k3s(db: &dyn Database) -> Result<bool, DbError> {
    // In a Skiff database kine's table is only part of the store; the bootstrap checks all of it.
    if !rows(db, "SELECT id FROM skiff_head").await?.is_empty() {
        return Ok(false);
    }
    Ok(rows(db, BOOTSTRAP).await?.iter().any(|row| row.bytes(0).is_ok_and(|value| is_k3s(&value))))
}
