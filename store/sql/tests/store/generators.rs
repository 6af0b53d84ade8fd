//! Databases that leave out ids for other servers.

use std::sync::Arc;

use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::*;

use crate::base::{Base, Kind};

/// Why a store is not opened.
async fn refusal(base: &Base) -> String {
    let clock = Arc::new(SystemClock::default());
    match SqlStore::open(base.database().await, SqlConfig::default(), clock).await {
        Ok(_) => panic!("it was opened"),
        Err(error) => error.to_string(),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sequence_in_steps_is_refused() {
    let base = Base::new(Kind::Postgres).await;
    base.server().await.stop().await;
    let db = base.database().await;
    let run = async |sql: &str| db.session().await.unwrap().execute(sql, &[]).await.unwrap();
    run("ALTER SEQUENCE kine_id_seq INCREMENT BY 2").await;
    let reason = refusal(&base).await;
    let (_, remedy) = reason.split_once("run: ").unwrap_or_else(|| panic!("{reason}"));
    assert!(reason.contains("steps of 2"), "{reason}");
    run(remedy).await;
    let server = base.server().await;
    assert_eq!(put(&*server, "a", "").await, 2);
    server.stop().await;
}

async fn increments_in_steps_are_refused(kind: Kind) {
    let base = Base::new(kind).await;
    // As the server's own setting would be.
    let stepping = Base::at(&format!("{}?auto_increment_increment=3", base.endpoint()));
    let reason = refusal(&stepping).await;
    assert!(reason.contains("steps of 3") && reason.contains("auto_increment_increment=1"), "{reason}");
    let server = Base::at(&format!("{}?auto_increment_increment=1", base.endpoint())).server().await;
    assert_eq!(put(&*server, "a", "").await, 2);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn increments_of_mariadb_in_steps_are_refused() {
    increments_in_steps_are_refused(Kind::MariaDb).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn increments_of_mysql_in_steps_are_refused() {
    increments_in_steps_are_refused(Kind::MySql).await;
}
