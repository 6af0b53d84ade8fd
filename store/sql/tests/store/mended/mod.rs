//! Faults that were found by reading: each test fails without its mend.

mod behind;
mod clock;
mod compaction;
mod crowd;
mod doubt;
mod foreign;
pub(crate) mod hooks;
mod leases;
mod loaders;
mod optimistic;
mod polling;
mod resurrection;
mod sessions;
mod takeover;
mod tasks;
mod texts;

use std::time::Duration;

use skiff_sql::db::{Database, Value};
use skiff_store::conformance::support::DEADLINE;
use skiff_test_support::wait::{Poll, ensure};

const POLL: Poll = Poll::new(DEADLINE, Duration::from_millis(10));

/// Waits until something is so that has no state to show.
pub(crate) async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    POLL.until_async(what, async || ensure(is_so().await, "it is not so")).await;
}

/// The number that a query answers.
pub(crate) async fn number(db: &dyn Database, sql: &str) -> i64 {
    let mut session = db.session().await.expect("a session");
    let rows = session.query(sql, &[]).await.expect("a number");
    rows[0].opt_int(0).expect("a number").unwrap_or_default()
}

/// Runs a statement.
pub(crate) async fn run(db: &dyn Database, sql: &str) {
    let mut session = db.session().await.expect("a session");
    let no_arguments: &[Value] = &[];
    session.execute(sql, no_arguments).await.expect("a statement");
}
