//! Detects a K3s database before anything is written to it.

use skiff_sql::db::{self, Database, DbError, DbErrorKind, PoolOptions, Row};
use skiff_sql::endpoint::{Endpoint, TlsFiles};

use crate::bootstrap::{K3S_DATASTORE, is_k3s};
use crate::layout::Layout;

/// The live values below `/bootstrap/` in kine's table. K3s keeps one.
const BOOTSTRAP: &str = "SELECT value FROM kine k WHERE name LIKE '/bootstrap/%' AND deleted = 0 AND id = \
     (SELECT MAX(id) FROM kine WHERE name = k.name) LIMIT 16";

/// Refuses a data directory that is K3s's, or half taken over from it, without opening anything in it.
/// `has_endpoint` is set with `--datastore-endpoint`, whose database decides.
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
    if has_endpoint || layout.has_member() || layout.endpoints().exists() {
        return Ok(());
    }
    let etcd = layout.member().join("snap/db");
    if !etcd.exists() && !layout.server().join("cred/passwd").exists() {
        return Ok(());
    }
    let found = [etcd, layout.sqlite()].into_iter().find(|path| path.exists());
    Err(format!("{}: {K3S_DATASTORE}", found.as_deref().unwrap_or(layout.server()).display()))
}

/// Refuses a database that K3s has written, leaving it unchanged.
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
    if creates_cluster && let Ok(Endpoint::Sqlite(mut sqlite)) = Endpoint::parse("", TlsFiles::default()) {
        sqlite.path.clone_from(&path);
        let endpoint = Endpoint::Sqlite(sqlite);
        let remedy =
            |problem: String| format!("{problem}. To start an empty cluster instead, move that file away");
        let options = PoolOptions { create: false, ..PoolOptions::default() };
        let db =
            db::connect(&endpoint, &options).await.map_err(|error| remedy(format!("{endpoint}: {error}")))?;
        let checked = refuse_database(db.as_ref(), &endpoint).await;
        db.close().await;
        checked.map_err(remedy)?;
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
