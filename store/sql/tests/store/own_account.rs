//! An account with all rights on its one database or schema, and no others.

use std::sync::Arc;

use skiff_sql::db::{self, PoolOptions};
use skiff_sql::endpoint::{Endpoint, TlsFiles};
use skiff_sql::transfer::{Import, Reader, Replacement};
use skiff_store::conformance::support::*;

use crate::base::{Base, Kind};
use crate::support::{Disk, MariadbServer};

async fn run(base: &Base, statements: &[&str]) {
    let db = base.database().await;
    let mut session = db.session().await.unwrap();
    for sql in statements {
        session.execute(sql, &[]).await.unwrap();
    }
    db.close().await;
}

/// Makes the account `own` for the database of `base`.
async fn account(base: &Base) -> Base {
    let (server, rest) = base.endpoint().rsplit_once('/').unwrap();
    let name = rest.split('?').next().unwrap();
    let address = server.split_once('@').unwrap().1;
    if server.starts_with("postgres") {
        run(base, &["CREATE ROLE own LOGIN PASSWORD 'own'", "CREATE SCHEMA \"K3s\" AUTHORIZATION own"]).await;
        return Base::at(&format!(
            "postgres://own:own@{address}/{rest}&options=-c%20search_path%3D%22K3s%22"
        ));
    }
    run(base, &["CREATE USER own@'%' IDENTIFIED BY 'own'", &format!("GRANT ALL ON {name}.* TO own@'%'")])
        .await;
    Base::at(&format!("mysql://own:own@{address}/{name}"))
}

/// Writes `value` to the key `a` by a server of its own, and returns what was there.
pub(crate) async fn swap(base: &Base, value: &str) -> Option<String> {
    let db = base.database().await;
    let clock = Arc::new(skiff_store::clock::SystemClock::default());
    let store = skiff_sql::SqlStore::open(db.clone(), Default::default(), clock).await.unwrap();
    let before = get(&*store, "a").await.map(|kv| text(&kv.value));
    put(&*store, "a", value).await;
    store.stop().await;
    db.close().await;
    before
}

/// Writes a store with `a` = `value` beside that of `base`.
pub(crate) async fn stage(base: &Base, value: &str) -> Replacement {
    let (source, folder) = (Base::new(Kind::Sqlite).await, tempfile::tempdir().unwrap());
    swap(&source, value).await;
    let reader = Reader::open(source.database().await, folder.path().join("replica")).await.unwrap();
    let export = Arc::new(reader.mvcc().export_view());
    let target = Endpoint::parse(base.endpoint(), TlsFiles::default()).unwrap();
    let replacement = Replacement::begin(&target).await.unwrap();
    let db = db::connect(replacement.endpoint(), &PoolOptions::default()).await.unwrap();
    let mut import = Import::begin(db.clone(), 1, 0, false).await.unwrap();
    import.append(export.clone(), |_| {}).await.unwrap();
    import.finish(&export).await.unwrap();
    import.release().await.unwrap();
    db.close().await;
    replacement
}

async fn restores(base: Base) {
    swap(&base, "before").await;
    let place = stage(&base, "by the administrator").await.finish("etcd-old-0").await.unwrap();
    // MySQL has a binary log by default.
    assert_eq!(place.starts_with("the same database"), base.kind() == Kind::MySql, "{place}");
    assert_eq!(swap(&base, "after").await.as_deref(), Some("by the administrator"));

    let own = account(&base).await;
    swap(&own, "old").await;
    drop(stage(&own, "interrupted").await);
    assert_eq!(swap(&own, "kept").await.as_deref(), Some("old"));
    for (ending, value) in [("etcd-old-1", "first"), ("etcd-old-2", "second")] {
        let place = stage(&own, value).await.finish(ending).await.unwrap();
        assert!(place.contains(&ending.replace('-', "_")), "{place}");
        assert_eq!(swap(&own, "later").await.as_deref(), Some(value));
    }
    // The old tables' names are taken: no table is renamed.
    stage(&own, "refused").await.finish("etcd-old-1").await.unwrap_err();
    assert_eq!(swap(&own, "last").await.as_deref(), Some("later"));
    let mut session = own.database().await.session().await.unwrap();
    let old =
        session.query("SELECT value FROM skiff_etcd_old_1_kine ORDER BY id DESC LIMIT 1", &[]).await.unwrap();
    assert_eq!(old[0].bytes(0).unwrap(), "kept");
}

crate::on_each! { @kind postgres Postgres restores }
crate::on_each! { @kind mariadb MariaDb restores }
crate::on_each! { @kind mysql_soak MySql #[ignore = "run by make soak"] restores }

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn statement_based_binary_logging_works_or_is_named() {
    let arguments = ["--log-bin=log", "--server-id=1", "--binlog-format=STATEMENT"];
    let server = tokio::task::block_in_place(|| MariadbServer::start_with(Disk::Relaxed, &arguments));
    let admin = Base::at(&server.endpoint("k3s"));
    swap(&admin, "1").await;
    assert_eq!(swap(&admin, "2").await.as_deref(), Some("1"));

    let db = account(&admin).await.database().await;
    let error = db.session().await.unwrap().execute("DELETE FROM skiff_log", &[]).await.unwrap_err();
    assert!(error.to_string().contains("set binlog_format to ROW or MIXED"), "{error}");
}
