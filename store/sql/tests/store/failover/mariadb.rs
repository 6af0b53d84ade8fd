//! MariaDB and MySQL with replication.

use skiff_sql::SqlConfig;
use skiff_store::conformance::support::*;
use skiff_store::{Store, StoreExt};
use skiff_test_support::wait::expect_contains;
use tokio::task::block_in_place;

use super::{contents, losses, put_eventually};
use crate::base::Base;
use crate::hosts::eventually;
use crate::mended::{number, run};
use crate::support::{Disk, MariadbServer, MysqlServer, Proxy};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_writable_replica_is_used_only_once_it_is_promoted() {
    let start = |id| block_in_place(|| MariadbServer::start_with(Disk::Relaxed, &["--log-bin=log", id]));
    let (primary, replica) = (start("--server-id=1"), start("--server-id=2"));
    let admin = Base::at(&replica.endpoint("mysql")).database().await;
    let source = "MASTER_HOST = '127.0.0.1', MASTER_USER = 'skiff', MASTER_PASSWORD = 'skiff'";
    run(admin.as_ref(), &format!("CHANGE MASTER TO {source}, MASTER_PORT = {}; START SLAVE", primary.port))
        .await;
    let way = Proxy::start(primary.port).await;
    let endpoint = primary.endpoint("kubernetes").replace(&primary.port.to_string(), &way.port.to_string());
    let server = Base::at(&endpoint).server().await;
    let before = put(&*server, "a", "1").await;
    until("the replica has it", async || {
        let sql = "SELECT id FROM kubernetes.kine WHERE name = 'a'";
        admin.session().await.unwrap().query(sql, &[]).await.is_ok_and(|rows| !rows.is_empty())
    })
    .await;
    way.retarget(replica.port);
    eventually("it is refused", async || {
        expect_contains(&server.status().errors.concat(), "running replica")
    })
    .await;
    server.put(put_request("b", "")).await.unwrap_err();
    run(admin.as_ref(), "STOP SLAVE").await;
    assert!(put_eventually(&server, "a", "2").await > before + 1000);
    assert_eq!((contents(&server).await, losses(&server)), (vec!["a=2".to_owned()], vec![]));
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_whose_wait_for_the_replica_is_killed_is_not_acknowledged() {
    let flags =
        ["--log-bin=log", "--rpl-semi-sync-master-wait-point=AFTER_SYNC", "--rpl-semi-sync-master-timeout=1"];
    let mariadb = block_in_place(|| MariadbServer::start_with(Disk::Relaxed, &flags));
    let base = Base::at(&mariadb.endpoint("kubernetes"));
    run(base.database().await.as_ref(), "SET GLOBAL rpl_semi_sync_master_enabled = ON").await;
    let server = base.server_with(SqlConfig { request_timeout: DEADLINE, ..SqlConfig::default() }).await;
    // The database has fallen back to asynchronous replication.
    let before = put(&*server, "a", "1").await;
    let admin = base.database().await;
    let mut session = admin.session().await.unwrap();
    let rearm = "SET GLOBAL rpl_semi_sync_master_timeout = 86400000, GLOBAL rpl_semi_sync_master_enabled = OFF, GLOBAL \
                 rpl_semi_sync_master_enabled = ON";
    session.execute(rearm, &[]).await.unwrap();
    let writer = server.clone();
    let write = tokio::spawn(async move { put(&*writer, "a", "2").await });
    let mut kills_since_visible = 0;
    until("it is visible, and confirmations were killed too", async || {
        let waiting = "SELECT MIN(id) FROM information_schema.processlist WHERE state LIKE '%semi-sync%'";
        let kill = format!("KILL QUERY {}", number(admin.as_ref(), waiting).await);
        let is_visible = number(admin.as_ref(), "SELECT revision FROM skiff_head").await > before;
        kills_since_visible += u32::from(session.execute(&kill, &[]).await.is_ok() && is_visible);
        kills_since_visible >= 4
    })
    .await;
    assert!(!write.is_finished() && server.status().revision == before);
    session.execute("SET GLOBAL rpl_semi_sync_master_enabled = OFF", &[]).await.unwrap();
    assert_eq!(write.await.unwrap(), before + 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn semi_synchronous_mysql_confirms() {
    let Some(mysql) = block_in_place(|| MysqlServer::start_with(Disk::Relaxed, &["--log-bin=log"])) else {
        return;
    };
    mysql.administer(
        "INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'; SET GLOBAL rpl_semi_sync_source_timeout = 1, \
         GLOBAL rpl_semi_sync_source_enabled = ON",
    );
    let base = Base::at(&mysql.endpoint("kubernetes"));
    let servers = [base.server().await, base.server().await];
    put(&*servers[0], "a", "1").await;
    assert_eq!(contents(&servers[1]).await, ["a=1"]);
    let confirmations = "SELECT SUM(value) FROM skiff_progress WHERE name LIKE 'confirm/%'";
    assert!(number(base.database().await.as_ref(), confirmations).await > 0);
    tokio::join!(servers[0].stop(), servers[1].stop());
}
