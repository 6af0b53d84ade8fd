//! Heavy requests leave the async workers, which Raft and the health checks share.
//!
//! A request starts on an async worker. Once its body, or data read from the store, turns out to be large, it
//! waits for a share of a memory budget and finishes on a dedicated thread. Small requests never move. Reads
//! and writes have separate budgets, so a webhook can list while the write that called it waits.
//!
//! Upstream has no counterpart: Go preempts goroutines.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{self, Either};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};

use crate::error::{Error, Result};

/// Work that takes less memory than this, by estimate, stays on its worker.
const INLINE: usize = 2 << 20;
/// Estimated memory of all heavy writes together, and of all heavy reads.
const BUDGET: usize = 256 << 20;
/// The smallest share, which bounds the threads.
const MIN_SHARE: usize = BUDGET / 16;
/// The largest share of a read: one large list does not hold up all others.
const MAX_READ_SHARE: usize = BUDGET / 4;
/// The estimate for input that expands: YAML with aliases, a JSON patch that copies.
pub(crate) const EXPANDS: usize = BUDGET / 2;
/// How long a request waits for its share.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Memory for each byte of a text that is parsed and copied.
pub(crate) const PER_BYTE: usize = 16;

/// Process-wide, like memory.
static WRITES: Semaphore = Semaphore::const_new(BUDGET);
static READS: Semaphore = Semaphore::const_new(BUDGET);

tokio::task_local! {
    static REQUEST: Arc<Mutex<Phase>>;
}

enum Phase {
    /// Not authorized yet: it takes no share.
    Unauthorized,
    /// On its worker.
    Inline { writes: bool },
    /// It has its share, and moves when it next yields.
    Leaving(SemaphorePermit<'static>),
    /// On its own thread.
    Moved,
}

/// Runs a request, moving it to its own thread once it has [reserved](reserve) a share.
///
/// # Errors
/// 500: that thread has panicked, or the runtime is shutting down.
pub(crate) async fn run<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> Result<T> {
    let phase = Arc::new(Mutex::new(Phase::Unauthorized));
    let mut request = Box::pin(REQUEST.scope(phase.clone(), request));
    let inline = poll_fn(|context| {
        if let Poll::Ready(answer) = request.as_mut().poll(context) {
            return Poll::Ready(Either::Left(answer));
        }
        let mut phase = phase.lock();
        match std::mem::replace(&mut *phase, Phase::Moved) {
            Phase::Leaving(share) => return Poll::Ready(Either::Right(share)),
            other => *phase = other,
        }
        Poll::Pending
    });
    let share = match inline.await {
        Either::Left(answer) => return Ok(answer),
        Either::Right(share) => share,
    };
    // A client disconnect drops this future, and with it the sender.
    let (_waiting, abandoned) = oneshot::channel::<()>();
    let moved = tokio::task::spawn_blocking(move || {
        let _share = share;
        match Handle::current().block_on(future::select(abandoned, request)) {
            Either::Left(_) => None,
            Either::Right((answer, _)) => Some(answer),
        }
    });
    moved.await.ok().flatten().ok_or_else(|| Error::internal("the request was not completed"))
}

/// Lets the current request take a share from now on.
pub(crate) fn authorized(writes: bool) {
    let _ = REQUEST.try_with(|phase| {
        let mut phase = phase.lock();
        if matches!(*phase, Phase::Unauthorized) {
            *phase = Phase::Inline { writes };
        }
    });
}

/// Whether the current request writes; `None` where it cannot move, or this is no request.
fn movable() -> Option<bool> {
    let writes = |phase: &Arc<Mutex<Phase>>| match *phase.lock() {
        Phase::Inline { writes } => Some(writes),
        _ => None,
    };
    REQUEST.try_with(writes).ok().flatten()
}

/// Whether work of this estimate leaves the worker.
pub(crate) fn is_heavy(memory: usize) -> bool {
    memory >= INLINE
}

/// Reserves an estimated amount of memory. Only a request's first heavy reservation counts: waiting
/// for more while holding some could deadlock.
///
/// # Errors
/// 429: no share became free in time.
pub(crate) async fn reserve(memory: usize) -> Result<()> {
    let Some(writes) = is_heavy(memory).then(movable).flatten() else { return Ok(()) };
    let (budget, max) = if writes { (&WRITES, BUDGET) } else { (&READS, MAX_READ_SHARE) };
    let share = u32::try_from(memory.clamp(MIN_SHARE, max)).map_err(Error::internal)?;
    let Ok(Ok(share)) = tokio::time::timeout(MAX_WAIT, budget.acquire_many(share)).await else {
        return Err(Error::too_many_requests("too many large requests, please try again later"));
    };
    let _ = REQUEST.try_with(|phase| *phase.lock() = Phase::Leaving(share));
    tokio::task::yield_now().await;
    Ok(())
}

/// The memory that working on a stored object takes in the current request.
pub(crate) fn stored_weight(value: &[u8]) -> usize {
    match movable() {
        None => 0,
        Some(true) => weight(value),
        Some(false) => value.len() * PER_BYTE,
    }
}

/// The memory that writing an object takes, from its JSON, YAML or protobuf: values cost far more than bytes, and
/// objects, which gain defaults and managed fields, most.
pub(crate) fn weight(text: &[u8]) -> usize {
    let weight = |byte: &u8| match byte {
        b'{' | b'[' => 2048,
        // Line ends of YAML; tags and lengths of protobuf.
        0..0x20 => 1024,
        b',' => 512,
        _ => PER_BYTE,
    };
    text.iter().map(weight).fold(0, usize::saturating_add)
}

/// Estimates the memory for a text. A long one is not even scanned on a worker.
///
/// # Errors
/// 500: the runtime is shutting down.
pub(crate) async fn weigh(
    text: &Bytes,
    estimate: impl FnOnce(&[u8]) -> usize + Send + 'static,
) -> Result<usize> {
    static SCANS: Semaphore = Semaphore::const_new(2);
    if !is_heavy(text.len().saturating_mul(PER_BYTE)) {
        return Ok(estimate(text));
    }
    let (turn, text) = (SCANS.acquire().await.map_err(Error::internal)?, text.clone());
    let scan = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        estimate(&text)
    });
    scan.await.map_err(Error::internal)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use super::*;

    async fn thread_after(memory: usize) -> thread::ThreadId {
        let request = async move {
            authorized(true);
            reserve(memory).await.unwrap();
            thread::current().id()
        };
        run(request).await.unwrap()
    }

    #[tokio::test]
    async fn only_heavy_work_moves() {
        assert_eq!(thread_after(INLINE - 1).await, thread::current().id());
        assert_ne!(thread_after(INLINE).await, thread::current().id());
    }

    /// The runtime has one worker, and the heavy request blocks until the light one is done.
    #[tokio::test]
    async fn a_light_request_is_answered_while_a_heavy_one_computes() {
        let ((began, has_begun), (finish, may_finish)) = (oneshot::channel(), mpsc::channel());
        let heavy = tokio::spawn(run(async move {
            authorized(true);
            reserve(BUDGET).await.unwrap();
            began.send(()).unwrap();
            may_finish.recv_timeout(Duration::from_secs(60))
        }));
        has_begun.await.unwrap();
        assert_eq!(WRITES.available_permits(), 0, "another heavy write has to wait");
        thread_after(0).await;
        finish.send(()).unwrap();
        assert_eq!(heavy.await.unwrap().unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_panic_and_a_client_that_leaves_give_the_share_back() {
        let panics = run(async {
            authorized(true);
            reserve(BUDGET).await.unwrap();
            panic!("in a heavy request");
        });
        assert_eq!(panics.await.map(|(): ()| ()).unwrap_err().code(), 500);
        let (began, has_begun) = oneshot::channel();
        let left = tokio::spawn(run(async move {
            authorized(true);
            reserve(BUDGET).await.unwrap();
            began.send(()).unwrap();
            future::pending::<()>().await;
        }));
        has_begun.await.unwrap();
        left.abort();
        assert_ne!(thread_after(BUDGET).await, thread::current().id());
    }
}
