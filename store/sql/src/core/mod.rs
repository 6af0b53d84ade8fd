//! What the store's tasks share.

pub(crate) mod adopt;
pub(crate) mod batch;
mod compaction;
mod confirm;
mod db_clock;
mod doubt;
mod engines;
pub(crate) mod failover;
mod failure;
pub(crate) mod foreign;
mod generators;
mod head;
mod health;
mod hold;
mod housekeeping;
mod jobs;
mod leases;
mod load;
pub(crate) mod log;
pub(crate) mod names;
mod open;
mod optimistic;
mod position_file;
mod preflight;
mod progress;
mod pruning;
mod reads;
pub(crate) mod repair;
mod replica;
pub(crate) mod replica_disk;
mod reserved_ids;
mod resurrected;
pub(crate) mod rows;
pub(crate) mod schema;
mod shrink;
mod space;
mod statements;
mod supervise;
mod sync;
pub(crate) mod tail;
mod takeover;
mod turn;
mod writer;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::{Duration, Instant};

use skiff_store::auth::SimpleTokens;
use skiff_store::clock::Clock;
use skiff_store::mvcc::Mvcc;
use skiff_store::pb::etcdserverpb as pb;
use skiff_store::{ApiError, Error, NodeError, Result};
use tokio::sync::{MutexGuard, watch};

pub(crate) use self::db_clock::DbClock;
pub(crate) use self::engines::Engines;
pub(crate) use self::head::read_head;
pub(crate) use self::health::DatabaseHealth;
pub(crate) use self::jobs::{Job, Work};
pub(crate) use self::leases::{KeepAlives, TimeLeft};
pub(crate) use self::load::{load, read_only};
pub(crate) use self::open::{give_space_back, open, spawn};
pub(crate) use self::reads::Reads;
pub(crate) use self::replica::Replica;
pub(crate) use self::takeover::cluster_id;

use self::failover::{LostCommits, Position};
use self::failure::Failure;
use self::head::Head;
use crate::config::SqlConfig;
use crate::db::{Database, DbError, DbErrorKind, DialectKind, Session};

/// How long a transaction that holds the head waits for the replica, and how many
/// entries it may read for it.
const REPLICA_PATIENCE: Duration = Duration::from_millis(100);
const FEW_ENTRIES: u64 = 32;

/// The least time that a statement of a request gets.
const MIN_STATEMENT_TIMEOUT: Duration = Duration::from_secs(7);

/// The term of a store that has no elections.
pub(crate) const TERM: u64 = 1;

/// What requests and tasks share.
pub(crate) struct Core {
    pub(crate) config: SqlConfig,
    pub(crate) db: Arc<dyn Database>,
    pub(crate) mvcc: Arc<Mvcc>,
    pub(crate) tokens: SimpleTokens,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cluster_id: u64,
    pub(crate) member: pb::Member,
    /// The right to apply entries to the replica.
    pub(crate) replica: tokio::sync::Mutex<Replica>,
    /// Who wrote the last applied entry.
    pub(crate) tail: tail::Tail,
    /// What the replica has served.
    pub(crate) position: watch::Sender<Position>,
    pub(crate) lost_commits: watch::Sender<Vec<LostCommits>>,
    /// The primary that [`confirm::confirm_primary`] confirmed last, and until when.
    read_lease: parking_lot::Mutex<Option<(i64, Instant)>>,
    pub(crate) stop_on_lost_commits: bool,
    /// How often the replica has applied what another server or a kine wrote.
    pub(crate) catch_ups: AtomicU64,
    pub(crate) jobs: tokio::sync::mpsc::Sender<Job>,
    pub(crate) reads: Reads,
    pub(crate) keep_alives: KeepAlives,
    pub(crate) health: DatabaseHealth,
    pub(crate) db_clock: DbClock,
    pub(crate) db_size: AtomicI64,
    /// Everything up to this revision has been compacted in the database.
    pub(crate) compacted: watch::Sender<i64>,
    /// The replica may lack changes before this revision; 0 once it is reloaded.
    pub(crate) replica_compacted: AtomicI64,
    pub(crate) stop: watch::Receiver<bool>,
}

impl Core {
    /// A session for work that requests wait for. A statement that outlasts them counts as a lost connection.
    pub(crate) async fn session(&self) -> Result<Box<dyn Session>, DbError> {
        let mut session = self.db.session().await?;
        self.limit(session.as_mut(), Duration::ZERO);
        Ok(session)
    }

    /// Gives statements the time of a request, and `extra`. SQLite has no connection to lose.
    fn limit(&self, session: &mut dyn Session, extra: Duration) {
        if self.db.dialect().kind() != DialectKind::Sqlite {
            session.set_limit(self.config.request_timeout.max(MIN_STATEMENT_TIMEOUT).saturating_add(extra));
        }
    }

    /// Whether `head` is this cluster's, on the primary that is on record.
    fn may_serve(&self, head: &Head) -> bool {
        head.cluster_id == self.cluster_id && head.is_recorded()
    }

    /// Waits for an event, or for the store to stop: `None`.
    pub(crate) async fn until_stop<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            _ = stop.wait_for(|stop| *stop) => None,
            done = work => Some(done),
        }
    }

    /// Sleeps; false where the store stops meanwhile.
    pub(crate) async fn sleep(&self, time: Duration) -> bool {
        self.until_stop(tokio::time::sleep(time)).await.is_some()
    }

    /// # Errors
    /// [`NodeError::Stopped`]; why the store does not serve any more.
    pub(crate) fn check_running(&self) -> Result<()> {
        if *self.stop.borrow() {
            return Err(NodeError::Stopped.into());
        }
        self.health.check()
    }

    /// True while no lease ends, and every one can be renewed: the database was
    /// away, or its clock has jumped.
    pub(crate) fn leases_rest(&self) -> bool {
        self.health.in_grace() || self.db_clock.has_jumped()
    }

    /// Locks the replica within a transaction that others wait for: not for as
    /// long as filling it takes, or following a long log.
    ///
    /// # Errors
    /// [`Failure::Busy`]: to be tried again after [`replica::follow`].
    pub(crate) async fn lock_replica_briefly(&self, head: &Head) -> Result<MutexGuard<'_, Replica>, Failure> {
        if head.index.saturating_sub(self.mvcc.applied_index()) > FEW_ENTRIES {
            return Err(Failure::Busy);
        }
        tokio::time::timeout(REPLICA_PATIENCE, self.replica.lock()).await.map_err(|_| Failure::Busy)
    }

    /// Waits for something as long as a request may take.
    pub(crate) async fn in_time<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        match tokio::time::timeout(self.config.request_timeout, self.until_stop(work)).await {
            Ok(Some(done)) => done,
            Ok(None) => Err(NodeError::Stopped.into()),
            Err(_) => Err(self.health.timeout_error()),
        }
    }
}

/// Runs blocking work on the replica.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let work = tokio::task::spawn_blocking(work);
    work.await.map_err(|error| Error::Other(format!("request task failed: {error}")))?
}

/// What a client is told when the database fails.
pub(crate) fn store_error(error: &DbError) -> Error {
    match error.kind() {
        DbErrorKind::DiskFull => ApiError::NoSpace.into(),
        _ => Error::Unavailable(format!("the datastore failed: {error}")),
    }
}
