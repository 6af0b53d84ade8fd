//! Tables that go back in place, so that only the servers can tell.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use skiff_sql::db::{DbError, DbErrorKind, Session};
use skiff_sql::{SqlConfig, SqlStore, StoreOptions};
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::*;
use skiff_store::{Store, StoreExt};
use skiff_test_support::wait::expect_contains;

use super::{assert_compacted, contents, losses, on_disk};
use crate::base::Base;
use crate::hosts::eventually;
use crate::mended::hooks::{self, Hook};
use crate::mended::run;

crate::on_each! { running_servers_go_on_above_what_they_served a_restarted_server_does_so_too }
crate::on_each! {
    @kind any Sqlite the_flag_stops_at_any_loss a_database_far_behind_stops_a_server so_does_another_cluster
    another_history_is_noticed_whatever_its_length a_lost_compaction_deletes_nothing
    refused_writes_are_a_fault_until_they_work
}

crate::on_each! { @kind mariadb_dump MariaDb a_half_loaded_dump_stops_a_server }
crate::on_each! { @kind postgres_dump Postgres a_dump_is_waited_for }

const TABLES: [&str; 8] = [
    "skiff_head",
    "kine",
    "skiff_log",
    "skiff_version",
    "skiff_row",
    "skiff_lease",
    "skiff_state",
    "skiff_progress",
];

async fn save(base: &Base) {
    let db = base.database().await;
    for table in TABLES {
        run(db.as_ref(), &format!("CREATE TABLE saved_{table} AS SELECT * FROM {table}")).await;
    }
}

async fn roll_back(base: &Base) {
    let db = base.database().await;
    // It may deadlock with a compaction.
    eventually("the tables are put back", async || {
        let mut session = db.session().await?;
        session.begin().await?;
        for table in TABLES {
            session.execute(&format!("DELETE FROM {table}"), &[]).await?;
            session.execute(&format!("INSERT INTO {table} SELECT * FROM saved_{table}"), &[]).await?;
        }
        session.commit().await
    })
    .await;
}

async fn assert_stops(server: &SqlStore, reason: &str) {
    expect_contains(&server.put(put_request("z", "")).await.unwrap_err().to_string(), reason).unwrap();
    expect_contains(&server.range(everything()).await.unwrap_err().to_string(), reason).unwrap();
    expect_contains(&server.storage_fault().unwrap(), reason).unwrap();
    server.stop().await;
}

async fn running_servers_go_on_above_what_they_served(base: Base) {
    let servers = [base.server().await, base.server().await];
    put(&*servers[0], "a", "1").await;
    grant(&*servers[0], 7, 600).await;
    let kept = put_leased(&*servers[0], "b", 7).await;
    let before = contents(&servers[0]).await;
    save(&base).await;
    delete(&*servers[0], "b").await;
    let served = put(&*servers[1], "a", "lost").await;
    let watchers = servers.each_ref().map(|server| server.watch(watch_all(served + 1)));
    roll_back(&base).await;
    for (server, watcher) in servers.iter().zip(watchers) {
        assert_eq!(contents(server).await, before);
        assert_compacted(watcher).await;
    }
    assert_eq!(losses(&servers[1]), [(kept, served)]);
    let next = put(&*servers[0], "c", "").await;
    assert!(next > served);
    assert_eq!(put(&*servers[1], "a", "2").await, next + 1);
    compact(&*servers[0], next + 1, true).await;
    let fresh = base.server().await;
    assert_eq!(contents(&fresh).await, contents(&servers[0]).await);
    assert_eq!((losses(&fresh), lease_keys(&*fresh, 7).await), (vec![(kept, served)], vec!["b".to_owned()]));
    tokio::join!(fresh.stop(), servers[0].stop(), servers[1].stop());
}

async fn a_restarted_server_does_so_too(base: Base) {
    let dir = tempfile::tempdir().unwrap();
    let mut server = base.server_with(on_disk(dir.path())).await;
    let kept = put(&*server, "a", "1").await;
    save(&base).await;
    // The second time, the raised revision is lost too.
    for _ in 0..2 {
        let served = put(&*server, "a", "lost").await;
        server.stop().await;
        drop(server);
        roll_back(&base).await;
        server = base.server_with(on_disk(dir.path())).await;
        assert_eq!(contents(&server).await, ["a=1"]);
        assert_eq!(losses(&server), [(kept, served)]);
        assert!(server.status().revision > served);
        assert_compacted(server.watch(watch_all(served + 1))).await;
    }
    server.stop().await;
}

async fn the_flag_stops_at_any_loss(base: Base) {
    let dir = tempfile::tempdir().unwrap();
    let open = async || {
        let mut options = StoreOptions::default();
        options.stop_on_lost_commits = true;
        let clock = Arc::new(SystemClock::default());
        SqlStore::open_with(base.database().await, on_disk(dir.path()), options, clock).await.unwrap()
    };
    let server = open().await;
    save(&base).await;
    let served = put(&*server, "a", "lost").await;
    roll_back(&base).await;
    assert_stops(&server, "--datastore-stop-on-lost-commits").await;
    let server = open().await;
    assert!(put(&*server, "b", "").await > served);
    server.stop().await;
}

async fn a_database_far_behind_stops_a_server(base: Base) {
    let server = base.server().await;
    put(&*server, "a", "1").await;
    save(&base).await;
    put(&*server, "a", "six minutes ago").await;
    run(base.database().await.as_ref(), "UPDATE skiff_log SET written_at = written_at - 360000").await;
    put(&*server, "a", "now").await;
    server.stop().await;
    let server = base.server().await;
    roll_back(&base).await;
    assert_stops(&server, "rolled back from revision 4 to 2, by more than").await;
}

async fn a_half_loaded_dump_stops_a_server(base: Base) {
    let server = base.server().await;
    put(&*server, "a", "1").await;
    save(&base).await;
    put(&*server, "a", "lost").await;
    let swap = "RENAME TABLE kine TO k, saved_kine TO kine, skiff_head TO h, saved_skiff_head TO skiff_head";
    run(base.database().await.as_ref(), swap).await;
    assert_stops(&server, "by replacing its tables").await;
}

async fn a_dump_is_waited_for(base: Base) {
    let (server, db) = (base.server().await, base.database().await);
    put(&*server, "a", "1").await;
    save(&base).await;
    let served = put(&*server, "a", "lost").await;
    run(db.as_ref(), "DROP TABLE skiff_version; CREATE TABLE skiff_version (LIKE saved_skiff_version)").await;
    roll_back(&base).await;
    expect_contains(&server.put(put_request("b", "")).await.unwrap_err().to_string(), "dump").unwrap();
    run(db.as_ref(), "ALTER TABLE skiff_version ADD PRIMARY KEY (id)").await;
    assert_eq!(contents(&server).await, ["a=1"]);
    assert!(server.status().revision > served);
    server.stop().await;
}

async fn so_does_another_cluster(base: Base) {
    let server = base.server().await;
    run(base.database().await.as_ref(), "UPDATE skiff_head SET cluster_id = 171").await;
    assert_stops(&server, "holds the cluster ab").await;
}

/// While it is on, fails the statements that have a text.
struct Fails(&'static str, AtomicBool);

#[async_trait]
impl Hook for Fails {
    async fn before(&self, sql: &str, _session: &mut dyn Session) -> Result<(), DbError> {
        match self.1.load(Ordering::SeqCst) && sql.contains(self.0) {
            true => Err(DbError::new(DbErrorKind::DiskFull, "the disk is full")),
            false => Ok(()),
        }
    }
}

async fn another_history_is_noticed_whatever_its_length(base: Base) {
    let away = Arc::new(Fails("", AtomicBool::new(false)));
    base.server().await.stop().await;
    save(&base).await;
    for more in [1, 2] {
        roll_back(&base).await;
        let server = hooks::server(&base, &away, SqlConfig::default()).await;
        put(&*server, "a", "lost").await;
        away.1.store(true, Ordering::SeqCst);
        roll_back(&base).await;
        let other = base.server().await;
        for _ in 0..more {
            put(&*other, "b", "1").await;
        }
        away.1.store(false, Ordering::SeqCst);
        for server in [server, other] {
            assert_eq!(contents(&server).await, ["b=1"]);
            assert_eq!(losses(&server), [(1, 2)]);
            server.stop().await;
        }
    }
}

/// Holds up recovery, and compaction until it is let go.
#[derive(Default)]
struct CompactionFirst {
    holds_recovery: AtomicBool,
    may_compact: AtomicBool,
    has_compacted: AtomicBool,
}

#[async_trait]
impl Hook for CompactionFirst {
    async fn before(&self, sql: &str, _session: &mut dyn Session) -> Result<(), DbError> {
        let may_compact = self.may_compact.load(Ordering::SeqCst);
        if sql.contains("FROM kine AS later") && !may_compact
            || sql.contains("failover/") && self.holds_recovery.load(Ordering::SeqCst)
        {
            return Err(DbError::new(DbErrorKind::Retry, "not yet"));
        }
        self.has_compacted.fetch_or(may_compact && ["COMMIT", "ROLLBACK"].contains(&sql), Ordering::SeqCst);
        Ok(())
    }
}

/// The replica has a version as replaced and compacted that is the newest in the database.
async fn a_lost_compaction_deletes_nothing(base: Base) {
    let hook = Arc::new(CompactionFirst::default());
    let server = hooks::server(&base, &hook, SqlConfig::default()).await;
    put(&*server, "a", "1").await;
    save(&base).await;
    compact(&*server, put(&*server, "a", "lost").await, false).await;
    hook.holds_recovery.store(true, Ordering::SeqCst);
    roll_back(&base).await;
    hook.may_compact.store(true, Ordering::SeqCst);
    until("a step of compaction ends", async || hook.has_compacted.load(Ordering::SeqCst)).await;
    hook.holds_recovery.store(false, Ordering::SeqCst);
    assert_eq!(contents(&server).await, ["a=1"]);
    server.stop().await;
}

async fn refused_writes_are_a_fault_until_they_work(base: Base) {
    let full = Arc::new(Fails("INSERT INTO kine", AtomicBool::new(false)));
    let server = hooks::server(&base, &full, SqlConfig::default()).await;
    full.1.store(true, Ordering::SeqCst);
    server.put(put_request("a", "1")).await.unwrap_err();
    let fault = eventually("there is a fault", async || server.write_fault().ok_or("none")).await;
    assert_eq!(fault, "the datastore is refusing writes: the disk is full");
    server.delete_range(delete_request("none", "")).await.unwrap_err();
    assert!(contents(&server).await.is_empty() && server.storage_fault().is_none());
    assert_eq!(server.status().errors, [fault]);
    full.1.store(false, Ordering::SeqCst);
    until("it ends without a client's write", async || server.write_fault().is_none()).await;
    assert_eq!(put(&*server, "a", "1").await, 2);
    server.stop().await;
}
