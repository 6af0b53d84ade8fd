//! A store with fault injection, for tests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use parking_lot::Mutex;
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use skiff_store::pb::etcdserverpb::RangeRequest;
use skiff_store::watch::{WatchSpec, Watcher};
use skiff_store::{
    Access, Caller, NodeError, RangeStream, Read, ReadReply, Result, SnapshotSpec, SnapshotStream, Status,
    Store, Vitals, Write, WriteReply,
};

/// The fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// One request is not served.
    Refused,
    /// One request is served, but its response is lost.
    AnswerLost,
    /// The same, and nothing is served after it.
    GoneAfter,
}

struct Armed {
    fault: Fault,
    /// Requests to let through first.
    before: usize,
    hit: bool,
}

/// A store in memory that fails at a request.
pub(crate) struct FaultyStore {
    inner: Arc<LocalStore>,
    armed: Mutex<Option<Armed>>,
    learner: AtomicBool,
}

impl FaultyStore {
    pub(crate) fn new() -> Arc<FaultyStore> {
        let config = LocalConfig::default();
        let inner = LocalStore::open(Arc::new(MemEngine::new()), config, Arc::new(SystemClock::default()));
        Arc::new(FaultyStore {
            inner: inner.expect("a store in memory"),
            armed: Mutex::new(None),
            learner: AtomicBool::new(false),
        })
    }

    /// Fails after this many more requests.
    pub(crate) fn arm(&self, before: usize, fault: Fault) {
        *self.armed.lock() = Some(Armed { fault, before, hit: false });
    }

    /// Sets whether it reports as a learner.
    pub(crate) fn without_vote(&self, learner: bool) {
        self.learner.store(learner, Ordering::Relaxed);
    }

    /// Serves everything again; returns whether it has failed.
    pub(crate) fn heal(&self) -> bool {
        self.armed.lock().take().is_some_and(|armed| armed.hit)
    }

    /// Whether this request is served, and whether it gets a response.
    fn next(&self) -> (bool, bool) {
        let mut armed = self.armed.lock();
        match armed.as_mut() {
            Some(armed) if armed.before > 0 => armed.before -= 1,
            Some(armed) if !armed.hit => {
                armed.hit = true;
                return (armed.fault != Fault::Refused, false);
            }
            Some(Armed { fault: Fault::GoneAfter, .. }) => return (false, false),
            _ => {}
        }
        (true, true)
    }
}

#[async_trait]
impl Store for FaultyStore {
    async fn read(&self, caller: Option<&Caller>, read: Read) -> Result<ReadReply> {
        match self.next() {
            (_, true) => self.inner.read(caller, read).await,
            (_, false) => Err(NodeError::NoLeader.into()),
        }
    }

    async fn read_stream(&self, caller: Option<&Caller>, request: RangeRequest) -> Result<RangeStream> {
        self.inner.read_stream(caller, request).await
    }

    async fn write(&self, caller: Option<&Caller>, write: Write) -> Result<WriteReply> {
        let (served, answered) = self.next();
        let done =
            if served { self.inner.write(caller, write).await } else { Err(NodeError::NoLeader.into()) };
        if answered { done } else { Err(NodeError::Timeout.into()) }
    }

    fn authorize(&self, caller: &Caller, access: Access<'_>) -> Result<()> {
        self.inner.authorize(caller, access)
    }

    async fn resolve_token(&self, token: &str) -> Result<Caller> {
        self.inner.resolve_token(token).await
    }

    fn watch(&self, spec: WatchSpec) -> Watcher {
        self.inner.watch(spec)
    }

    fn status(&self) -> Status {
        self.inner.status()
    }

    fn vitals(&self) -> Vitals {
        Vitals { is_learner: self.learner.load(Ordering::Relaxed), ..self.inner.vitals() }
    }

    fn leader(&self) -> tokio::sync::watch::Receiver<u64> {
        self.inner.leader()
    }

    async fn snapshot(&self, spec: SnapshotSpec) -> Result<SnapshotStream> {
        self.inner.snapshot(spec).await
    }

    async fn defragment(&self) -> Result<()> {
        self.inner.defragment().await
    }
}
