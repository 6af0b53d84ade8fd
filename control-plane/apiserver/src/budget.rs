//! The process-wide memory budgets of requests. Each is a fraction of the memory that the process has now.
//!
//! Upstream has no counterpart; API Priority and Fairness counts seats, not bytes.

use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use prometheus::{IntCounterVec, Opts};
use skiff_kube::memory;
use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::error::{Error, Result};

/// Request bodies, most of which wait for a share of [`WRITES`].
pub(crate) static BODIES: Budget = Budget::new("bodies", || memory::budget(16, 8 << 20, 256 << 20));
/// The decoded objects of heavy writes. More of those at once would only compete for the CPU.
pub(crate) static WRITES: Budget = Budget::new("writes", || memory::budget(8, 16 << 20, 256 << 20));
/// Those of the writes that stay on their worker.
pub(crate) static SMALL_WRITES: Budget =
    Budget::new("small-writes", || memory::budget(16, 16 << 20, 1 << 30));
/// Those of heavy reads. They are apart from writes, so a webhook can list while the write that called it waits.
pub(crate) static READS: Budget = Budget::new("reads", || memory::budget(8, 16 << 20, 256 << 20));
/// What requests have read from the datastore, and their responses until those are sent.
pub(crate) static RESPONSES: Budget = Budget::new("responses", || memory::budget(5, 32 << 20, usize::MAX));
/// Large watch events until they are sent.
pub(crate) static EVENTS: Budget = Budget::new("watch-events", || memory::budget(32, 8 << 20, 256 << 20));

/// A body, a response or an event of at most this size takes no share: the seats bound their sum.
pub(crate) const UNMETERED: usize = 128 << 10;
/// How long a request waits for a share.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A budget is counted in parts of itself, so that its size can change while shares are held.
const PARTS: u32 = 1 << 20;
/// What one flow may hold. The rest is for the others, however slowly its clients send or read.
const FLOW_PARTS: u32 = PARTS / 4 * 3;
const FLOWS: usize = 1024;

static REJECTED: LazyLock<IntCounterVec> = LazyLock::new(|| {
    let help = "Number of API requests that were answered 429 because a memory budget was exhausted.";
    let options = Opts::new("skiff_apiserver_memory_rejected_requests_total", help);
    skiff_metrics::register(IntCounterVec::new(options, &["budget"]))
});

/// Counts a rejection by a budget, and returns its error.
pub(crate) fn rejected(budget: &str, message: &str) -> Error {
    REJECTED.with_label_values(&[budget]).inc();
    Error::too_many_requests(message)
}

/// The requests that count as one tenant's.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flow(usize);

impl Flow {
    /// That of a namespace, or of a user for requests outside namespaces. Administrators and nodes are `privileged`,
    /// and do not queue behind a namespace's own users.
    pub(crate) fn new(namespace: &str, user: &str, privileged: bool) -> Flow {
        // Randomly keyed, so that clients cannot choose names that collide with those of others.
        static HASHES: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        let user = if namespace.is_empty() { user } else { "" };
        Flow(HASHES.hash_one((namespace, user, privileged)) as usize % FLOWS)
    }
}

/// An amount of memory that requests take shares of.
pub(crate) struct Budget {
    name: &'static str,
    size: fn() -> usize,
    free: Semaphore,
    flows: LazyLock<Vec<FlowState>>,
}

struct FlowState {
    free: Semaphore,
    /// One request of each flow waits for the budget, so flows take turns.
    turn: Mutex<()>,
}

impl Budget {
    const fn new(name: &'static str, size: fn() -> usize) -> Budget {
        fn flows() -> Vec<FlowState> {
            (0..FLOWS)
                .map(|_| FlowState { free: Semaphore::new(FLOW_PARTS as usize), turn: Mutex::new(()) })
                .collect()
        }
        Budget { name, size, free: Semaphore::const_new(PARTS as usize), flows: LazyLock::new(flows) }
    }

    /// Its current size in bytes.
    pub(crate) fn size(&self) -> usize {
        (self.size)()
    }

    fn parts(&self, bytes: usize) -> u32 {
        let parts = (bytes as u64).saturating_mul(PARTS.into()).div_ceil(self.size() as u64);
        parts.min(PARTS.into()) as u32
    }

    fn exhausted(&self) -> Error {
        let message = format!(
            "too many large requests, please try again later: the server's memory budget for {} is {} MiB",
            self.name,
            self.size() >> 20
        );
        rejected(self.name, &message)
    }

    /// Waits for a share. A request for more than a flow may hold gets all that it may.
    ///
    /// # Errors
    /// 429: none became free in time.
    pub(crate) async fn acquire(&'static self, flow: Flow, bytes: usize) -> Result<Share> {
        let (flow, parts) = (&self.flows[flow.0], self.parts(bytes).min(FLOW_PARTS));
        let acquired = async {
            let _turn = flow.turn.lock().await;
            let of_flow = flow.free.acquire_many(parts).await.ok()?;
            Some(Share { of_flow, of_all: self.free.acquire_many(parts).await.ok()? })
        };
        tokio::time::timeout(MAX_WAIT, acquired).await.ok().flatten().ok_or_else(|| self.exhausted())
    }

    /// Takes a share of memory that is in use already, and so cannot wait.
    ///
    /// # Errors
    /// 429: it is not free.
    pub(crate) fn try_acquire(&'static self, flow: Flow, bytes: usize) -> Result<Share> {
        let parts = self.parts(bytes);
        let of_flow = self.flows[flow.0].free.try_acquire_many(parts).map_err(|_| self.exhausted())?;
        Ok(Share { of_flow, of_all: self.free.try_acquire_many(parts).map_err(|_| self.exhausted())? })
    }
}

/// A part of a budget, which is released on drop.
#[derive(Debug)]
pub(crate) struct Share {
    of_flow: SemaphorePermit<'static>,
    of_all: SemaphorePermit<'static>,
}

impl Share {
    /// Adds this share to one of the same budget and flow.
    pub(crate) fn add_to(self, sum: &mut Option<Share>) {
        match sum {
            Some(sum) => {
                sum.of_flow.merge(self.of_flow);
                sum.of_all.merge(self.of_all);
            }
            None => *sum = Some(self),
        }
    }

    /// The same bytes, which hold this share for as long as they exist.
    pub(crate) fn attach(self: Arc<Self>, bytes: Bytes) -> Bytes {
        struct Owner {
            bytes: Bytes,
            _share: Arc<Share>,
        }

        impl AsRef<[u8]> for Owner {
            fn as_ref(&self) -> &[u8] {
                &self.bytes
            }
        }

        Bytes::from_owner(Owner { bytes, _share: self })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_flow_leaves_a_quarter_to_the_others_and_the_size_can_change() {
        static SIZE: AtomicUsize = AtomicUsize::new(1024);
        static BUDGET: Budget = Budget::new("test", || SIZE.load(Ordering::Relaxed));
        let bytes = Arc::new(BUDGET.try_acquire(Flow(1), 768).unwrap()).attach(Bytes::from_static(b"sent"));
        assert_eq!(BUDGET.try_acquire(Flow(1), 1).unwrap_err().code(), 429);
        assert!(BUDGET.try_acquire(Flow(2), 257).is_err() && BUDGET.try_acquire(Flow(2), 256).is_ok());
        drop(bytes);
        SIZE.store(512, Ordering::Relaxed);
        assert!(BUDGET.try_acquire(Flow(1), 385).is_err() && BUDGET.try_acquire(Flow(1), 384).is_ok());
    }

    #[tokio::test]
    async fn a_flow_does_not_wait_behind_the_queue_of_another() {
        static BUDGET: Budget = Budget::new("test", || 1024);
        let held = BUDGET.acquire(Flow(1), usize::MAX).await.unwrap();
        let mut waiting = [1, 1, 1, 2].map(|flow| BUDGET.acquire(Flow(flow), usize::MAX).boxed());
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        drop(held);
        let served = waiting.each_mut().map(|request| request.now_or_never().is_some());
        assert_eq!(served, [false, false, false, true]);
    }
}
