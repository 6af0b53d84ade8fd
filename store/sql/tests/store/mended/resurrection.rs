//! Compaction never leaves rows from which a deleted key or an old value is loaded.

use std::sync::Arc;

use async_trait::async_trait;
use skiff_sql::db::DbError;
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::StoreExt;
use skiff_store::conformance::support::*;
use skiff_store::pb::etcdserverpb as pb;
use tokio::sync::watch;

use super::hooks::{self, Hook};
use super::{number, run};
use crate::base::Base;

crate::on_each! {
    a_compaction_during_another_resurrects_nothing
    a_compaction_that_the_database_lost_is_repeated
    versions_that_an_older_binary_skipped_are_removed
    a_resurrected_key_whose_lease_is_gone_is_removed
}

const EXTRA_ROWS: &str = "SELECT COUNT(*) FROM skiff_row";

/// Writes a key second in a transaction, which makes it a row of `skiff_row`.
async fn put_second(server: &SqlStore, key: &str, lease: i64) {
    let second = pb::PutRequest { lease, ..put_request(key, "v") };
    let puts = vec![op_put("other", "v"), op(pb::request_op::Request::RequestPut(second))];
    server.txn(txn_of(puts)).await.unwrap();
}

/// Writes and deletes a key; returns a revision after both.
async fn put_and_delete(server: &SqlStore, key: &str) -> i64 {
    put_second(server, key, 0).await;
    delete(server, key).await;
    put(server, "other", "v").await
}

async fn keys_after_a_restart(base: &Base, server: Arc<SqlStore>) -> Vec<String> {
    server.stop().await;
    let again = base.server().await;
    let found = keys(&again.range(everything()).await.unwrap());
    again.stop().await;
    found
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Waiting,
    Stepped,
    Paused,
    Released,
}

/// Pauses the first compaction after its step, outside of any transaction.
struct Pause(watch::Sender<Stage>);

#[async_trait]
impl Hook for Pause {
    async fn after(&self, sql: &str, _rows: usize) -> Result<(), DbError> {
        let stage = *self.0.borrow();
        if stage == Stage::Waiting && sql.starts_with("UPDATE skiff_progress SET value = ? WHERE") {
            self.0.send_replace(Stage::Stepped);
        } else if stage == Stage::Stepped && sql == "COMMIT" {
            self.0.send_replace(Stage::Paused);
            self.0.subscribe().wait_for(|stage| *stage == Stage::Released).await.expect("the sender");
        }
        Ok(())
    }
}

async fn a_compaction_during_another_resurrects_nothing(base: Base) {
    let pause = Arc::new(Pause(watch::Sender::new(Stage::Waiting)));
    let server = hooks::server(&base, &pause, SqlConfig::default()).await;
    let first = put_and_delete(&server, "a").await;
    put_and_delete(&server, "b").await;
    let second = put_and_delete(&server, "c").await;
    compact(&*server, first, false).await;
    until("the first compaction is paused", async || *pause.0.borrow() == Stage::Paused).await;
    compact(&*server, second, false).await;
    pause.0.send_replace(Stage::Released);
    compact(&*server, put(&*server, "other", "v").await, true).await;
    assert_eq!(keys_after_a_restart(&base, server).await, ["other"]);
}

async fn a_compaction_that_the_database_lost_is_repeated(base: Base) {
    let (server, db) = (base.server().await, base.database().await);
    let at = put_and_delete(&server, "a").await;
    run(db.as_ref(), "CREATE TABLE kept_kine AS SELECT * FROM kine WHERE name = 'a'").await;
    run(db.as_ref(), "CREATE TABLE kept_row AS SELECT * FROM skiff_row").await;
    compact(&*server, at, true).await;
    assert_eq!(number(db.as_ref(), EXTRA_ROWS).await, 0);
    // As after a failover to a standby that had the log's entry, but not the step that followed.
    run(db.as_ref(), "INSERT INTO kine SELECT * FROM kept_kine").await;
    run(db.as_ref(), "INSERT INTO skiff_row SELECT * FROM kept_row").await;
    run(db.as_ref(), "UPDATE skiff_progress SET value = 0 WHERE name LIKE 'compacted%'").await;
    compact(&*server, put(&*server, "other", "v").await, true).await;
    assert_eq!(keys_after_a_restart(&base, server).await, ["other"]);
}

async fn versions_that_an_older_binary_skipped_are_removed(base: Base) {
    let (server, db) = (base.server().await, base.database().await);
    put_second(&server, "a", 0).await;
    put(&*server, "a", "newer").await;
    let at = put(&*server, "other", "v").await;
    server.stop().await;
    // Its progress is beyond the first version, which is still there.
    run(db.as_ref(), &format!("INSERT INTO skiff_progress (name, value) VALUES ('compacted', {at})")).await;
    let server = base.server().await;
    compact(&*server, at, true).await;
    delete(&*server, "a").await;
    compact(&*server, put(&*server, "other", "v").await, true).await;
    assert_eq!(keys_after_a_restart(&base, server).await, ["other"]);
}

async fn a_resurrected_key_whose_lease_is_gone_is_removed(base: Base) {
    let (server, db) = (base.server().await, base.database().await);
    for (lease, key) in [(7, "gone"), (8, "leased")] {
        grant(&*server, lease, 600).await;
        put_second(&server, key, lease).await;
    }
    run(db.as_ref(), "CREATE TABLE kept_row AS SELECT * FROM skiff_row").await;
    server.lease_revoke(pb::LeaseRevokeRequest { id: 7 }).await.unwrap();
    compact(&*server, put(&*server, "other", "v").await, true).await;
    run(db.as_ref(), "DELETE FROM skiff_row").await;
    run(db.as_ref(), "INSERT INTO skiff_row SELECT * FROM kept_row").await;
    assert_eq!(keys_after_a_restart(&base, server).await, ["leased", "other"]);
    assert_eq!(number(db.as_ref(), EXTRA_ROWS).await, 1);
}
