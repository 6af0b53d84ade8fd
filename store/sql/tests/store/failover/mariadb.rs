//! A MariaDB whose replica is promoted.

use skiff_store::conformance::support::*;
use skiff_store::{Store, StoreExt};
use skiff_test_support::wait::expect_contains;
use tokio::task::block_in_place;

use super::{contents, losses, put_eventually};
use crate::base::Base;
use crate::hosts::eventually;
use crate::mended::run;
use crate::support::{Disk, MariadbServer, Proxy};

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
