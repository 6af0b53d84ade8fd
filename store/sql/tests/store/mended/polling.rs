//! How often a server polls for the commits of others.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_sql::db::{DbError, Session};
use skiff_sql::{SqlConfig, SqlStore};
use skiff_store::StoreExt;
use skiff_store::conformance::support::put_request;
use skiff_test_support::wait::expect_that;

use super::POLL;
use super::hooks::{self, Hook};
use crate::base::Base;

crate::on_each! { @kind sqlite Sqlite own_commits_leave_polling_at_the_idle_interval }

const IDLE_INTERVAL: Duration = Duration::from_millis(60);

/// Commits a write of the server during each of its polls.
#[derive(Default)]
struct WriteDuringPoll {
    server: Mutex<Option<Arc<SqlStore>>>,
    written_at: Mutex<Option<Instant>>,
    /// Polls that came at least [`IDLE_INTERVAL`] after such a write.
    idle_polls: AtomicUsize,
}

#[async_trait]
impl Hook for WriteDuringPoll {
    async fn before(&self, sql: &str, session: &mut dyn Session) -> Result<(), DbError> {
        let polls = !session.in_transaction() && sql.starts_with("SELECT log_index, revision");
        let server = self.server.lock().clone();
        let Some(server) = server.filter(|_| polls) else { return Ok(()) };
        let written_at = self.written_at.lock().take();
        if written_at.is_some_and(|at| at.elapsed() >= IDLE_INTERVAL) {
            self.idle_polls.fetch_add(1, Ordering::SeqCst);
        }
        // Some reads of the head hold the replica, which the write needs.
        let written = tokio::time::timeout(Duration::from_secs(2), server.put(put_request("a", "1"))).await;
        *self.written_at.lock() = matches!(written, Ok(Ok(_))).then(Instant::now);
        Ok(())
    }
}

async fn own_commits_leave_polling_at_the_idle_interval(base: Base) {
    let hook = Arc::new(WriteDuringPoll::default());
    let server = hooks::server(&base, &hook, SqlConfig::default()).await;
    *hook.server.lock() = Some(server.clone());
    POLL.until_async("polls at the idle interval", async || {
        expect_that(hook.idle_polls.load(Ordering::SeqCst), |polls| *polls >= 5)
    })
    .await;
    *hook.server.lock() = None;
    server.stop().await;
}
