//! Settings and habits of particular databases.

mod logins;
mod proxies;
mod replication;

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::{Arc, Once};

use skiff_sql::db::{self, Database, DbError, PoolOptions};
use skiff_sql::endpoint::{Endpoint, TlsFiles};
use skiff_sql::transfer::Replacement;
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::Store;
use skiff_store::clock::SystemClock;
use skiff_store::conformance::support::DEADLINE;
use tokio::task::block_in_place;
use tracing::field::Field;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

use crate::base::{Base, Kind};
use crate::mended::{number, run, until};
use crate::support::{Disk, PgBouncer, PostgresServer};

tokio::task_local!(static LOG: RefCell<String>);

/// Writes the preflight's events to the log of their task.
struct Capture;

impl<S: Subscriber> Layer<S> for Capture {
    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        metadata.target().ends_with("preflight")
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn Debug| {
            let _ = LOG.try_with(|log| writeln!(log.borrow_mut(), "{value:?}"));
        });
    }
}

fn endpoint(base: &Base) -> Endpoint {
    Endpoint::parse(base.endpoint(), TlsFiles::default()).unwrap()
}

async fn connect(base: &Base) -> Result<Arc<dyn Database>, DbError> {
    db::connect(&endpoint(base), &PoolOptions::default()).await
}

/// Starts and stops a server. Returns what the preflight logged, or why it did not start.
async fn start(base: &Base) -> Result<String, String> {
    static CAPTURE: Once = Once::new();
    CAPTURE.call_once(|| {
        tracing::subscriber::set_global_default(tracing_subscriber::registry().with(Capture)).unwrap();
    });
    let db = connect(base).await.map_err(|error| error.to_string())?;
    LOG.scope(RefCell::default(), async {
        let opened = SqlStore::open(db, SqlConfig::default(), Arc::new(SystemClock::default())).await;
        opened.map_err(|error| error.to_string())?.stop().await;
        Ok::<_, String>(LOG.with(RefCell::take))
    })
    .await
}

/// Runs statements on a connection of their own.
async fn administer(base: &Base, sql: &str) {
    let db = base.database().await;
    run(&*db, sql).await;
    db.close().await;
}

/// The same database as another user; `credentials` are `user:password`.
fn as_user(base: &Base, credentials: &str) -> Base {
    let (scheme, rest) = base.endpoint().split_once("://").unwrap();
    Base::at(&format!("{scheme}://{credentials}@{}", rest.split_once('@').unwrap().1))
}

/// A new account on MySQL or MariaDB, with rights on this database alone.
async fn unprivileged(base: &Base) -> Base {
    let name = base.endpoint().rsplit_once('/').unwrap().1;
    administer(base, &format!("CREATE USER {name} IDENTIFIED BY 'pw'; GRANT ALL ON {name}.* TO {name}"))
        .await;
    as_user(base, &format!("{name}:pw"))
}

#[track_caller]
fn assert_names(text: &str, parts: &[&str]) {
    assert!(parts.iter().all(|part| text.contains(*part)), "not all of {parts:?} in: {text}");
}

/// A server refuses the database, naming `parts`, and starts after the statements that it suggests.
async fn assert_refused_until_mended(base: &Base, parts: &[&str]) {
    let reason = start(base).await.unwrap_err();
    assert_names(&reason, parts);
    administer(base, reason.split_once("run: ").unwrap().1).await;
    start(base).await.unwrap();
}

async fn assert_restore_refused(base: &Base) {
    let error = Replacement::begin(&endpoint(base)).await.err().expect("a refusal");
    assert_names(&error.to_string(), &["stop all servers first"]);
}

async fn tables_need_transactions(base: Base) {
    let own = Base::at(&format!("{}?default_storage_engine=MyISAM", unprivileged(&base).await.endpoint()));
    start(&own).await.unwrap();
    let log = start(&own).await.unwrap();
    assert_names(&log, &["innodb_flush_log_at_trx_commit=2"]);
    let mariadb = base.kind() == Kind::MariaDb;
    // Only MySQL has a binary log by default, and hides from this account whether it is a replica.
    assert_eq!(log.contains("sync_binlog=0"), !mariadb, "{log}");
    assert_eq!(log.matches("skipped").count(), usize::from(!mariadb), "{log}");
    let engine = if mariadb { "Aria" } else { "MyISAM" };
    let sql = "CREATE TABLE unrelated (id INT) ENGINE=MyISAM; ALTER TABLE kine ENGINE=MyISAM";
    administer(&own, &format!("{sql}; ALTER TABLE skiff_head ENGINE={engine}")).await;
    assert_refused_until_mended(&own, &[&format!("(kine is MyISAM, skiff_head is {engine})")]).await;
}

async fn a_restore_finds_an_idle_server_of_another_account(base: Base) {
    let server = base.server().await;
    assert_restore_refused(&unprivileged(&base).await).await;
    server.stop().await;
}

async fn the_size_is_current(base: Base) {
    administer(&base, "CREATE TABLE filler (id INT PRIMARY KEY, value MEDIUMBLOB) STATS_PERSISTENT=0").await;
    let server = base.server().await;
    let before = server.status().db_size;
    // Enough changes for InnoDB to count again. ANALYZE would also refresh the cache of information_schema.
    for id in 0..40 {
        administer(&base, &format!("INSERT INTO filler VALUES ({id}, REPEAT('x', 100000))")).await;
    }
    until("the size has grown", async || server.status().db_size > before + (1 << 19)).await;
    server.stop().await;
}

async fn unlogged_tables_are_refused(base: Base) {
    start(&base).await.unwrap();
    administer(&base, "ALTER TABLE kine SET UNLOGGED; ALTER TABLE skiff_log SET UNLOGGED").await;
    assert_refused_until_mended(&base, &["UNLOGGED"]).await;
}

async fn settings_that_lose_commits_are_named(base: Base) {
    administer(&base, "CREATE ROLE plain LOGIN PASSWORD 'pw'; CREATE SCHEMA AUTHORIZATION plain").await;
    let own = as_user(&base, "plain:pw");
    let log = start(&own).await.unwrap();
    assert!(log.contains("fsync=off") && log.lines().count() == 1, "{log}");
    administer(&base, "ALTER ROLE plain SET synchronous_commit = off").await;
    assert_names(&start(&own).await.unwrap(), &["synchronous_commit=off"]);
}

async fn a_server_starts_during_a_vacuum(base: Base) {
    start(&base).await.unwrap();
    let mut vacuum = base.database().await.session().await.unwrap();
    vacuum.execute("BEGIN; LOCK TABLE kine, skiff_lease IN SHARE UPDATE EXCLUSIVE MODE", &[]).await.unwrap();
    tokio::time::timeout(DEADLINE, start(&base)).await.expect("no wait for the lock").unwrap();
    vacuum.execute("DROP INDEX kine_name_index; COMMIT", &[]).await.unwrap();
    start(&base).await.unwrap();
    vacuum.execute("DROP INDEX kine_name_index", &[]).await.expect("it was created again");
}

async fn a_connection_opens_during_a_write(base: Base) {
    let db = Base::at(&format!("{}?_busy_timeout=100", base.endpoint())).database().await;
    let mut writer = db.session().await.unwrap();
    writer.begin().await.unwrap();
    assert_eq!(number(&*db, "PRAGMA auto_vacuum").await, 2);
    assert_eq!(number(&*db, "SELECT journal_mode = 'wal' FROM pragma_journal_mode()").await, 1);
}

async fn defragmenting_turns_auto_vacuum_on(base: Base) {
    administer(&base, "CREATE TABLE t (id INT); PRAGMA auto_vacuum = NONE; VACUUM").await;
    let db = base.database().await;
    assert_eq!(number(&*db, "PRAGMA auto_vacuum").await, 0);
    run(&*db, "VACUUM").await;
    assert_eq!(number(&*db, "PRAGMA auto_vacuum").await, 2);
}

crate::on_each! { @kind sqlite Sqlite a_connection_opens_during_a_write defragmenting_turns_auto_vacuum_on }
crate::on_each! {
    @kind postgres Postgres
    unlogged_tables_are_refused settings_that_lose_commits_are_named a_server_starts_during_a_vacuum
}
crate::on_each! { @kind mariadb MariaDb tables_need_transactions a_restore_finds_an_idle_server_of_another_account }
crate::on_each! {
    @kind mysql_soak MySql
    #[ignore = "run by make soak"] tables_need_transactions
    #[ignore = "run by make soak"] a_restore_finds_an_idle_server_of_another_account
    #[ignore = "run by make soak"] the_size_is_current
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pooler_in_statement_mode_is_refused() {
    let server = block_in_place(|| PostgresServer::start(Disk::Relaxed));
    let pooler = block_in_place(|| PgBouncer::start(&server));
    let reason = start(&Base::at(&pooler.endpoint("statement_mode"))).await.unwrap_err();
    assert_names(&reason, &["pool_mode"]);
    let log = start(&Base::at(&pooler.endpoint("postgres"))).await.unwrap();
    assert!(!log.contains("skipped"), "{log}");
}
