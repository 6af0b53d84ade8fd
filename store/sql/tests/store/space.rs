//! What the database holds after many changes of few keys.

use skiff_sql::db::{Database, DialectKind};
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::StoreExt;
use skiff_store::conformance::support::*;

use crate::base::{Base, Kind};
use crate::mended::{number, until};

crate::on_each! { the_log_stays_short_without_compaction compaction_gives_space_back }

/// Keys that are changed all the time, and the size of their values.
const KEYS: usize = 40;
const VALUE: usize = 512;
/// Bytes that the log may hold here.
const LOG: i64 = 200_000;
/// Pages of `kine` on Postgres: more than 1,100 after 200 rounds, about half of them at most once it has shrunk.
const TABLE_PAGES: &str = "SELECT pg_relation_size('kine') / 8192";
const SHRUNK: i64 = 700;

fn short_log() -> SqlConfig {
    SqlConfig { max_log_bytes: LOG, ..SqlConfig::default() }
}

/// Changes each key, `rounds` times; answers the last revision.
async fn churn(server: &SqlStore, rounds: usize) -> i64 {
    let value = "x".repeat(VALUE);
    let mut last = 0;
    for _ in 0..rounds {
        let puts = (0..KEYS).map(|key| server.put(put_request(&format!("churn/{key}"), &value)));
        for put in futures::future::join_all(puts).await {
            last = last.max(revision(&put.expect("a change").header));
        }
    }
    last
}

async fn the_log_stays_short_without_compaction(base: Base) {
    let server = base.server_with(short_log()).await;
    // Ten times of what it may hold.
    churn(&server, 100).await;
    let db = base.database().await;
    let bytes = "SELECT SUM(LENGTH(entry)) FROM skiff_log";
    until("the log is short", async || number(db.as_ref(), bytes).await <= LOG).await;
    // Only what is too much goes: a server that was away for a moment finds the rest.
    let kept = number(db.as_ref(), bytes).await;
    assert!(kept > LOG / 2, "{kept} bytes are kept");
    // One that needs what is gone fills its replica.
    let other = base.server().await;
    assert_eq!(other.range(everything()).await.unwrap().count, KEYS as i64);
    other.stop().await;
    server.stop().await;
}

/// Pages of the database; 0 where it takes free pages again by itself, and tells late of it.
async fn pages(db: &dyn Database) -> i64 {
    let sql = match db.dialect().kind() {
        DialectKind::Sqlite => "SELECT page_count FROM pragma_page_count()",
        DialectKind::Postgres => "SELECT pg_database_size(current_database()) / 8192",
        _ => return 0,
    };
    number(db, sql).await
}

async fn compaction_gives_space_back(base: Base) {
    let server = base.server_with(short_log()).await;
    let db = base.database().await;
    let empty = pages(db.as_ref()).await;
    let mut sizes = Vec::new();
    for round in 1..=4 {
        let last = churn(&server, 200).await;
        let full = pages(db.as_ref()).await;
        compact(&*server, last, true).await;
        // Each key, and kine's own row.
        assert_eq!(number(db.as_ref(), "SELECT COUNT(*) FROM kine").await, KEYS as i64 + 1);
        assert_eq!(number(db.as_ref(), "SELECT COUNT(*) FROM skiff_version").await, KEYS as i64);
        match db.dialect().kind() {
            // All but a little is given to the system.
            DialectKind::Sqlite => {
                until("the file shrinks", async || pages(db.as_ref()).await < empty + 1_600).await;
                assert!(full > empty + 1_600, "{full} pages are no churn");
            }
            // Of the table itself; the rows to come take the pages of the others.
            DialectKind::Postgres => {
                let done = "SELECT MIN(vacuum_count) FROM pg_stat_user_tables";
                until("the tables are vacuumed", async || number(db.as_ref(), done).await >= round).await;
                until("the table shrinks", async || number(db.as_ref(), TABLE_PAGES).await < SHRUNK).await;
            }
            _ => {}
        }
        sizes.push(full - empty);
    }
    assert!(sizes[3] <= sizes[0] * 2, "pages after each churn: {sizes:?}");
    server.stop().await;
}

/// A backup's snapshot, or a short one while any database of the server has an old transaction.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn postgres_shrinks_the_table_once_an_old_snapshot_has_ended() {
    let base = Base::new(Kind::Postgres).await;
    let server = base.server_with(short_log()).await;
    let db = base.database().await;
    let last = churn(&server, 200).await;
    let full = number(db.as_ref(), TABLE_PAGES).await;
    let mut reader = db.session().await.expect("a session");
    reader.begin_snapshot().await.expect("a transaction");
    reader.query("SELECT 1", &[]).await.expect("a snapshot");
    compact(&*server, last, true).await;
    let vacuums = "SELECT vacuum_count FROM pg_stat_user_tables WHERE relname = 'kine'";
    until("the first attempt is over", async || number(db.as_ref(), vacuums).await >= 2).await;
    let blocked = number(db.as_ref(), TABLE_PAGES).await;
    assert!((full..full + 100).contains(&blocked), "{full} pages became {blocked}");
    reader.rollback().await.expect("the end of the snapshot");
    until("the table shrinks", async || number(db.as_ref(), TABLE_PAGES).await < SHRUNK).await;
    drop(reader);
    server.stop().await;
}
