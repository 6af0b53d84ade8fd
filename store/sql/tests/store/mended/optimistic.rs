//! Writes that are checked and committed in one call.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_sql::db::{Database, DbError, DbErrorKind, Session, Value};
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::conformance::support::*;

use super::hooks::{self, Hook};
use super::{number, run};
use crate::base::Base;

macro_rules! on_both {
    ($($name:ident)*) => {
        crate::on_each! { @kind sqlite Sqlite $($name)* }
        crate::on_each! { @kind postgres Postgres $($name)* }
    };
}

on_both! {
    one_call_writes_the_rows_of_an_ordinary_transaction
    a_write_happens_once_whatever_becomes_of_its_call
    a_call_checks_the_head_its_writer_and_kines_rows
}

/// What becomes of the next call.
enum Fate {
    ResponseLost,
    /// The connection breaks, and the call arrives just before the writer's retry.
    ArrivesLate,
    /// Another server writes the key first, and this one reads it while the call waits.
    Overtaken {
        this: Arc<SqlStore>,
        other: Arc<SqlStore>,
    },
    /// The response waits until a reader has applied the commit.
    ReadFirst(Arc<SqlStore>),
    /// The call is reported as rejected, and kept.
    Recorded,
}

type Call = (String, Vec<Value>);

#[derive(Default)]
struct Calls {
    fate: Mutex<Option<Fate>>,
    committed: AtomicUsize,
    late: Mutex<Option<Call>>,
    /// Times that the head was locked since the late call was sent.
    locks: AtomicUsize,
    recorded: Mutex<Option<Call>>,
}

#[async_trait]
impl Hook for Calls {
    async fn before(&self, sql: &str, session: &mut dyn Session) -> Result<(), DbError> {
        if session.in_transaction() && sql.starts_with("SELECT log_index, revision") {
            self.locks.fetch_add(1, Ordering::SeqCst);
        }
        if sql == "BEGIN" && self.locks.load(Ordering::SeqCst) > 0 {
            let late = self.late.lock().take();
            if let Some(call) = late {
                commits(session, &call).await;
            }
        }
        Ok(())
    }

    async fn transact(
        &self,
        sql: &str,
        args: &[Value],
        session: &mut dyn Session,
    ) -> Result<Option<u64>, DbError> {
        let lost = DbError::new(DbErrorKind::ConnectionLost, "the connection broke");
        let fate = self.fate.lock().take();
        match &fate {
            Some(Fate::ArrivesLate) => {
                self.locks.store(0, Ordering::SeqCst);
                *self.late.lock() = Some((sql.to_owned(), args.to_vec()));
                return Err(lost);
            }
            Some(Fate::Recorded) => {
                *self.recorded.lock() = Some((sql.to_owned(), args.to_vec()));
                return Ok(Some(0));
            }
            Some(Fate::Overtaken { this, other }) => {
                let revision = put(&**other, "a", "other").await;
                assert_eq!(get(&**this, "a").await.unwrap().mod_revision, revision);
            }
            _ => {}
        }
        let count = session.transact(sql, args).await?;
        self.committed.fetch_add(usize::from(count > Some(0)), Ordering::SeqCst);
        match fate {
            Some(Fate::ResponseLost) => return Err(lost),
            Some(Fate::ReadFirst(server)) => assert!(get(&*server, "a").await.is_some()),
            _ => {}
        }
        Ok(count)
    }
}

/// Leaves every write to the ordinary transaction.
struct Ordinary;

impl Hook for Ordinary {}

async fn commits(session: &mut dyn Session, (sql, args): &Call) -> bool {
    matches!(session.transact(sql, args).await, Ok(Some(1..)))
}

/// Puts the key `a` until a call has met `fate`, and returns the number of puts.
async fn put_until(server: &SqlStore, calls: &Calls, fate: Fate) -> i64 {
    *calls.fate.lock() = Some(fate);
    for count in 1..100 {
        let revision = put(server, "a", "this").await;
        assert_eq!(get(server, "a").await.unwrap().mod_revision, revision);
        if calls.fate.lock().is_none() {
            return count;
        }
    }
    panic!("no write was sent as one call");
}

async fn one_call_writes_the_rows_of_an_ordinary_transaction(base: Base) {
    let (calls, reference) = (Arc::new(Calls::default()), Base::new(base.kind()).await);
    let servers = [
        hooks::server(&base, &calls, SqlConfig::default()).await,
        hooks::server(&reference, &Arc::new(Ordinary), SqlConfig::default()).await,
    ];
    for server in servers {
        grant(&*server, 7, 3600).await;
        for key in ["a", "b", "a", "not\0in kine", "b"] {
            put(&*server, key, "1").await;
            put(&*server, key, "").await;
            delete(&*server, key).await;
            put_leased(&*server, key, 7).await;
        }
        server.stop().await;
    }
    assert!(calls.committed.load(Ordering::SeqCst) > 0);
    let (ours, theirs) = (base.database().await, reference.database().await);
    let (mut ours, mut theirs) = (ours.session().await.unwrap(), theirs.session().await.unwrap());
    for sql in [
        "SELECT * FROM kine ORDER BY id",
        "SELECT * FROM skiff_version ORDER BY id",
        "SELECT * FROM skiff_row ORDER BY revision",
        "SELECT idx, entry FROM skiff_log ORDER BY idx",
        "SELECT log_index, revision, state FROM skiff_head",
    ] {
        assert_eq!(ours.query(sql, &[]).await.unwrap(), theirs.query(sql, &[]).await.unwrap(), "{sql}");
    }
}

async fn a_write_happens_once_whatever_becomes_of_its_call(base: Base) {
    let calls = Arc::new(Calls::default());
    let this = hooks::server(&base, &calls, SqlConfig::default()).await;
    let other = base.server().await;
    let mut version = 0;
    for (fate, others_puts) in [
        (Fate::ResponseLost, 0),
        (Fate::ArrivesLate, 0),
        (Fate::ReadFirst(this.clone()), 0),
        (Fate::Overtaken { this: this.clone(), other: other.clone() }, 1),
    ] {
        version += put_until(&this, &calls, fate).await + others_puts;
        assert!(calls.late.lock().is_none());
        for server in [&this, &other] {
            let found = get(&**server, "a").await.unwrap();
            assert_eq!((found.version, text(&found.value).as_str()), (version, "this"));
        }
    }
    this.stop().await;
    other.stop().await;
}

async fn a_call_checks_the_head_its_writer_and_kines_rows(base: Base) {
    let calls = Arc::new(Calls::default());
    let server = hooks::server(&base, &calls, SqlConfig::default()).await;
    put_until(&server, &calls, Fate::Recorded).await;
    server.stop().await;
    let call = calls.recorded.lock().take().unwrap();
    let db: Arc<dyn Database> = base.database().await;
    // Back to where the call was made.
    run(&*db, "UPDATE skiff_head SET log_index = log_index - 1, revision = revision - 1").await;
    run(&*db, "DELETE FROM skiff_log WHERE idx > (SELECT log_index FROM skiff_head)").await;
    for table in ["kine", "skiff_version"] {
        run(&*db, &format!("DELETE FROM {table} WHERE id > (SELECT revision FROM skiff_head)")).await;
    }
    let rows = "SELECT (SELECT COUNT(*) FROM kine) + (SELECT COUNT(*) FROM skiff_log)";
    let before = number(&*db, rows).await;
    let mut session = db.session().await.unwrap();
    for (change, undo) in [
        (
            "UPDATE skiff_head SET log_index = log_index + 5",
            "UPDATE skiff_head SET log_index = log_index - 5",
        ),
        ("UPDATE skiff_log SET writer = 'x' || writer", "UPDATE skiff_log SET writer = SUBSTR(writer, 2)"),
        ("INSERT INTO kine (id, name) VALUES (1000, 'b')", "DELETE FROM kine WHERE id = 1000"),
    ] {
        run(&*db, change).await;
        assert!(!commits(session.as_mut(), &call).await, "{change}");
        run(&*db, undo).await;
        assert_eq!(number(&*db, rows).await, before, "{change}");
    }
    assert!(commits(session.as_mut(), &call).await);
    assert_eq!(number(&*db, rows).await, before + 2);
}
