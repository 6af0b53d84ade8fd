//! A PostgreSQL whose standby is promoted.

use std::time::Duration;

use skiff_sql::SqlConfig;
use skiff_store::conformance::support::*;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{Store, StoreExt};
use skiff_test_support::wait::expect_contains;
use tokio::task::block_in_place;

use super::{assert_compacted, contents, losses, on_disk, put_eventually};
use crate::base::{Base, Kind};
use crate::hosts::{administer, eventually, pair, wait_for_replay};
use crate::mended::number;
use crate::support::{PostgresServer, Proxy, Stop};

fn through(way: &Proxy, server: &PostgresServer, endpoint: &str) -> Base {
    Base::at(&endpoint.replace(&format!(":{}", server.port), &format!(":{}", way.port)))
}

/// For requests that are expected to time out.
fn impatient() -> SqlConfig {
    SqlConfig { request_timeout: Duration::from_secs(2), ..SqlConfig::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_knows_of_no_loss_reuses_no_revision_and_the_old_primary_is_not_taken_back() {
    let (mut primary, mut standby) = block_in_place(|| pair(false));
    let both = Base::at(&PostgresServer::endpoint_of(&[&primary, &standby], "kubernetes"));
    let (way, dir) = (Proxy::start(primary.port).await, tempfile::tempdir().unwrap());
    let witness =
        through(&way, &primary, &primary.endpoint("kubernetes")).server_with(on_disk(dir.path())).await;
    let kept = put(&*witness, "a", "1").await;
    wait_for_replay(&primary).await;
    block_in_place(|| standby.stop(Stop::Orderly));
    let served = put(&*witness, "a", "lost").await;
    block_in_place(|| {
        primary.stop(Stop::Kill);
        standby.resume();
        standby.promote();
    });
    let newcomer = both.server().await;
    assert!(put(&*newcomer, "b", "1").await > served);
    assert_compacted(newcomer.watch(watch_all(served + 1))).await;
    assert_eq!(losses(&newcomer), []);
    newcomer.stop().await;
    way.retarget(standby.port);
    assert_eq!(contents(&witness).await, ["a=1", "b=1"]);
    assert_eq!(losses(&witness), [(kept, served)]);

    block_in_place(|| primary.resume());
    way.retarget(primary.port);
    eventually("it is refused", async || {
        expect_contains(&witness.status().errors.concat(), "former primary")
    })
    .await;
    witness.put(put_request("c", "")).await.unwrap_err();
    witness.stop().await;
    let db = both.database().await;
    until("a list of both leads to the new one", async || {
        let Ok(mut session) = db.session().await else { return false };
        session.query("SELECT id FROM kine WHERE name = 'b'", &[]).await.is_ok_and(|rows| rows.len() == 1)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fenced_primary_gets_no_write() {
    let (primary, standby) = block_in_place(|| pair(false));
    let server = Base::at(&PostgresServer::endpoint_of(&[&primary, &standby], "kubernetes")).server().await;
    put(&*server, "a", "1").await;
    wait_for_replay(&primary).await;
    let old = Base::at(&primary.endpoint("kubernetes")).database().await;
    let mut open = old.session().await.unwrap();
    open.begin().await.unwrap();
    administer(&primary, "ALTER SYSTEM SET default_transaction_read_only = on").await;
    administer(&primary, "SELECT 1 FROM pg_reload_conf()").await;
    eventually("it is noticed", async || expect_contains(&server.status().errors.concat(), "read-only"))
        .await;
    let error = open.commit_as("late").await.unwrap_err();
    expect_contains(&error.to_string(), "default_transaction_read_only is on").unwrap();
    block_in_place(|| standby.promote());
    put_eventually(&server, "large", &"x".repeat(300_000)).await;
    let new = Base::at(&standby.endpoint("kubernetes")).database().await;
    assert!(number(new.as_ref(), "SELECT COUNT(*) FROM kine WHERE name = 'large'").await > 0);
    assert_eq!(losses(&server), []);
    server.stop().await;
}

/// The statement timeout is beyond the test's deadline, so only the search for another primary can end the wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_primary_is_left_and_one_that_lost_its_standby_is_not_read() {
    let (primary, standby) = block_in_place(|| pair(true));
    let way = Proxy::start(primary.port).await;
    let base = through(&way, &primary, &PostgresServer::endpoint_of(&[&primary, &standby], "kubernetes"));
    let server = base.server_with(SqlConfig { request_timeout: DEADLINE * 2, ..SqlConfig::default() }).await;
    let stuck = Base::at(&primary.endpoint("kubernetes")).server_with(impatient()).await;
    let before = put(&*server, "a", "1").await;
    assert_eq!(contents(&stuck).await, ["a=1"]);
    let mut watcher = server.watch(watch_all(before + 1));
    way.silence(true);
    block_in_place(|| standby.promote());
    assert_eq!(tokio::time::timeout(DEADLINE, put(&*server, "a", "2")).await.unwrap(), before + 1);
    assert_eq!(next_events(&mut watcher, 1).await[0].kv.as_ref().unwrap().mod_revision, before + 1);
    let unchanging = txn_of(vec![op_get("a"), op_delete("none", "")]);
    let (read, txn) = tokio::join!(stuck.range(everything()), stuck.txn(unchanging));
    assert!(read.is_err() && txn.is_err(), "{read:?} {txn:?}");
    block_in_place(|| drop(primary));
    tokio::join!(server.stop(), stuck.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_that_the_standby_lacks_is_neither_acknowledged_nor_shown() {
    let (primary, mut standby) = block_in_place(|| pair(true));
    let base = Base::at(&primary.endpoint("kubernetes"));
    let server = base.server_with(SqlConfig { request_timeout: DEADLINE, ..SqlConfig::default() }).await;
    let (other, db) = (base.server_with(impatient()).await, base.database().await);
    // The first takes one round trip, the others a transaction.
    for (key, signal) in [("a", "cancel"), ("b", "cancel"), ("c", "terminate")] {
        let before = put(&*server, "before", "").await;
        block_in_place(|| standby.stop(Stop::Orderly));
        let writer = server.clone();
        let write = tokio::spawn(async move { put(&*writer, key, "").await });
        until("the commit is visible", async || {
            let end = format!(
                "SELECT COUNT(pg_{signal}_backend(pid)) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
            );
            number(db.as_ref(), &end).await;
            number(db.as_ref(), "SELECT revision FROM skiff_head").await > before
        })
        .await;
        other.range(everything()).await.unwrap_err();
        assert!(!write.is_finished(), "{key}");
        for server in [&server, &other] {
            let stale = pb::RangeRequest { serializable: true, ..range_request(key, "") };
            assert_eq!(server.range(stale).await.unwrap().count, 0, "{key}");
        }
        block_in_place(|| standby.resume());
        assert_eq!(write.await.unwrap(), before + 1);
    }
    tokio::join!(server.stop(), other.stop());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_database_times_out_a_dead_client_unless_the_endpoint_says_otherwise() {
    let base = Base::new(Kind::Postgres).await;
    let own = Base::at(&format!("{}&options=-c%20tcp_user_timeout%3D60000", base.endpoint()));
    for (base, expected) in [(&base, 8000), (&own, 60_000)] {
        let sql = "SELECT current_setting('tcp_user_timeout')::int";
        assert_eq!(number(base.database().await.as_ref(), sql).await, expected);
    }
}
