//! Starting on, and restoring into, databases that replicate.

use skiff_sql::db::Row;
use tokio::task::block_in_place;

use super::{administer, as_user, assert_names, assert_refused_until_mended, assert_restore_refused, start};
use crate::base::Base;
use crate::mended::{number, until};
use crate::own_account::{stage, swap};
use crate::support::{Disk, GaleraCluster, MariadbServer, PostgresServer};

/// The rows of a table like `kine`; none if it is missing.
async fn rows(base: &Base, table: &str) -> Vec<Row> {
    let db = base.database().await;
    let sql = format!("SELECT id, name, value FROM {table} ORDER BY id");
    let rows = db.session().await.unwrap().query(&sql, &[]).await.unwrap_or_default();
    db.close().await;
    rows
}

/// A restore keeps the old rows in the table `old`, and `replica` gets the new ones and those written later.
async fn assert_follows_a_restore(primary: &Base, replica: &Base, old: &str) {
    let before = rows(primary, "kine").await;
    stage(primary, "restored").await.finish("old").await.unwrap();
    assert_eq!(rows(primary, old).await, before);
    assert_eq!(swap(primary, old).await.as_deref(), Some("restored"));
    let expected = rows(primary, "kine").await;
    until("the replica follows", async || rows(replica, "kine").await == expected).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_logical_subscriber_follows_a_restore_and_is_refused() {
    let settings = ["wal_level=logical", "wal_retrieve_retry_interval=100"];
    let server = block_in_place(|| PostgresServer::start_with(Disk::Relaxed, &settings));
    let [primary, replica] = ["source", "copy"].map(|name| Base::at(&server.endpoint(name)));
    administer(&primary, "CREATE ROLE own LOGIN PASSWORD 'pw'; GRANT ALL ON SCHEMA public TO own").await;
    let own = as_user(&primary, "own:pw");
    swap(&own, "before").await;
    start(&replica).await.unwrap();
    administer(&replica, "TRUNCATE kine, skiff_head, skiff_log, skiff_state, skiff_progress").await;
    administer(&primary, "CREATE PUBLICATION everything FOR ALL TABLES").await;
    administer(&primary, "SELECT pg_create_logical_replication_slot('follower', 'pgoutput')").await;
    let source = primary.endpoint();
    let subscribe = format!("CREATE SUBSCRIPTION follower CONNECTION '{source}' PUBLICATION everything");
    administer(&replica, &format!("{subscribe} WITH (create_slot = false)")).await;
    until("the first rows have arrived", async || !rows(&replica, "kine").await.is_empty()).await;

    // What a crash does to unlogged tables.
    let emptied = stage(&primary, "lost").await;
    administer(&primary, "TRUNCATE skiff_restoring.skiff_head").await;
    assert_names(&emptied.finish("old").await.unwrap_err().to_string(), &["restore again"]);
    assert_follows_a_restore(&primary, &replica, "skiff_old.kine").await;
    assert_follows_a_restore(&own, &replica, "skiff_old_kine").await;

    let db = replica.database().await;
    let copying = "SELECT COUNT(*) FROM pg_subscription_rel WHERE srsubstate NOT IN ('r', 's')";
    until("all tables are copied", async || number(&*db, copying).await == 0).await;
    assert_refused_until_mended(&replica, &["logical replica"]).await;
    administer(&replica, "ALTER SUBSCRIPTION follower ENABLE; CREATE PUBLICATION back FOR ALL TABLES").await;
    assert_names(&start(&replica).await.unwrap(), &["logical replica"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by make soak"]
async fn a_filtered_replica_follows_a_restore_and_is_named_soak() {
    let servers = [["--server-id=1", "--log-bin=log"], ["--server-id=2", "--replicate-do-db=k3s"]]
        .map(|arguments| block_in_place(|| MariadbServer::start_with(Disk::Relaxed, &arguments)));
    let [primary, replica] = servers.each_ref().map(|server| Base::at(&server.endpoint("k3s")));
    let source = format!("MASTER_HOST='127.0.0.1', MASTER_PORT={}", servers[0].port);
    let follow =
        format!("CHANGE MASTER TO {source}, MASTER_USER='skiff', MASTER_PASSWORD='skiff'; START SLAVE");
    administer(&replica, &follow).await;
    swap(&primary, "before").await;
    assert_follows_a_restore(&primary, &replica, "skiff_old_kine").await;
    assert_names(&start(&replica).await.unwrap(), &["running replica"]);

    let log = start(&primary).await.unwrap();
    assert!(log.contains("sync_binlog=0") && !log.contains("replica"), "{log}");
    let semi_sync =
        "SET GLOBAL rpl_semi_sync_master_wait_no_slave = OFF, GLOBAL rpl_semi_sync_master_enabled = ON";
    administer(&primary, semi_sync).await;
    assert_names(&start(&primary).await.unwrap(), &["master_timeout=10000", "wait_no_slave=OFF"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "run by make soak"]
async fn a_restore_finds_a_server_on_another_galera_node_soak() {
    let Some(cluster) = block_in_place(|| GaleraCluster::start(2)) else { return };
    let [here, there] = [0, 1].map(|node| Base::at(&cluster.endpoint(node, "k3s")));
    let server = there.server().await;
    assert_restore_refused(&here).await;
    server.stop().await;
    assert_follows_a_restore(&here, &there, "skiff_old_kine").await;
}
