//! Heavy requests leave the async workers, which Raft and the health checks share.
//!
//! A request starts on an async worker. Once its body, or data read from the store, turns out to be large, it
//! waits for a share of a memory budget and finishes on a dedicated thread. Small requests never move.
//!
//! Upstream has no counterpart: Go preempts goroutines.

use std::future::poll_fn;
use std::sync::{Arc, LazyLock, OnceLock};
use std::task::Poll;

use bytes::Bytes;
use futures::future::{self, Either};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};

use crate::budget::{Flow, READS, RESPONSES, SMALL_WRITES, Share, UNMETERED, WRITES};
use crate::error::{Error, Result};

/// Work that takes less memory than this, by estimate, stays on its worker.
const INLINE: usize = 2 << 20;
/// A write that takes less takes no share.
const SMALL: usize = 512 << 10;
/// The smallest share is this fraction of its budget, which bounds the threads.
const MAX_THREADS: usize = 16;
/// The estimate for input that expands: YAML with aliases, a JSON patch that copies.
pub(crate) const EXPANDS: usize = 128 << 20;
/// Memory for each byte of a text that is parsed and copied.
pub(crate) const PER_BYTE: usize = 16;
/// A write has about this many decoded copies of its object, where a read has one.
const WRITE_COPIES: usize = 3;
/// Freed memory is returned to the kernel before and after a request of this estimate.
const PURGES: usize = 32 << 20;

static PURGE: OnceLock<fn()> = OnceLock::new();

/// Sets the function that makes the allocator return freed memory. Each very large request runs on another thread,
/// whose arena cannot reuse what the one before has freed. Only the first call counts.
pub fn set_allocator_purge(purge: fn()) {
    let _ = PURGE.set(purge);
}

/// Returns freed memory to the kernel if work outside a request had a very large estimate.
pub(crate) fn purge_after(memory: usize) {
    if memory >= PURGES
        && let Some(purge) = PURGE.get()
    {
        purge();
    }
}

tokio::task_local! {
    static REQUEST: Arc<Mutex<Account>>;
}

/// The shares of a request.
#[derive(Default)]
struct Account {
    phase: Phase,
    flow: Flow,
    /// Of [`SMALL_WRITES`].
    small: Option<Share>,
    /// Of [`RESPONSES`], and the bytes that it stands for.
    held: Option<Share>,
    held_bytes: usize,
    /// Whether its estimate reaches [`PURGES`].
    purges: bool,
}

#[derive(Default)]
enum Phase {
    /// Not authorized yet: it takes no share.
    #[default]
    Unauthorized,
    /// On its worker.
    Inline { writes: bool },
    /// It has its share, and moves when it next yields.
    Leaving(Share),
    /// On its own thread.
    Moved,
}

/// `None` outside a request.
fn account<T>(with: impl FnOnce(&mut Account) -> T) -> Option<T> {
    REQUEST.try_with(|account| with(&mut account.lock())).ok()
}

/// Runs a request, moving it to its own thread once it has [reserved](reserve) a share.
///
/// # Errors
/// 500: that thread has panicked, or the runtime is shutting down.
pub(crate) async fn run<T: Send + 'static>(request: impl Future<Output = T> + Send + 'static) -> Result<T> {
    // A request that another makes runs on that one's shares: waiting for its own could deadlock.
    if flow().is_some() {
        return Ok(request.await);
    }
    let account = Arc::new(Mutex::new(Account::default()));
    let mut request = Box::pin(REQUEST.scope(account.clone(), request));
    let inline = poll_fn(|context| {
        if let Poll::Ready(answer) = request.as_mut().poll(context) {
            return Poll::Ready(Either::Left(answer));
        }
        let mut account = account.lock();
        match std::mem::replace(&mut account.phase, Phase::Moved) {
            Phase::Leaving(share) => return Poll::Ready(Either::Right(share)),
            other => account.phase = other,
        }
        Poll::Pending
    });
    let share = match inline.await {
        Either::Left(answer) => return Ok(answer),
        Either::Right(share) => share,
    };
    // A client disconnect drops this future, and with it the sender.
    let (_waiting, abandoned) = oneshot::channel::<()>();
    let purges = account.lock().purges;
    let purge = move || {
        if purges && let Some(purge) = PURGE.get() {
            purge();
        }
    };
    let moved = tokio::task::spawn_blocking(move || {
        let _share = share;
        purge();
        let answer = match Handle::current().block_on(future::select(abandoned, request)) {
            Either::Left(_) => None,
            Either::Right((answer, _)) => Some(answer),
        };
        purge();
        answer
    });
    moved.await.ok().flatten().ok_or_else(|| Error::internal("the request was not completed"))
}

/// Lets the current request take a share from now on.
pub(crate) fn authorized(writes: bool, flow: Flow) {
    account(|account| {
        if matches!(account.phase, Phase::Unauthorized) {
            (account.phase, account.flow) = (Phase::Inline { writes }, flow);
        }
    });
}

/// Declares that the current request writes nothing, whatever its verb, so that it does not wait for heavy writes.
pub(crate) fn read_only() {
    account(|account| {
        if let Phase::Inline { writes } = &mut account.phase {
            *writes = false;
        }
    });
}

/// The flow of the current request, if this is one.
pub(crate) fn flow() -> Option<Flow> {
    account(|account| account.flow)
}

/// Whether the current request writes; `None` where it cannot move, or this is no request.
fn movable() -> Option<bool> {
    account(|account| if let Phase::Inline { writes } = account.phase { Some(writes) } else { None })?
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
    if is_heavy(memory) {
        return Box::pin(reserve_heavy(memory)).await;
    }
    if memory >= SMALL && movable() == Some(true) && account(|account| account.small.is_none()) == Some(true)
    {
        let share = Box::pin(SMALL_WRITES.acquire(flow().unwrap_or_default(), memory)).await?;
        account(|account| account.small = Some(share));
    }
    Ok(())
}

/// As [`reserve`], for work that is long however little memory it takes.
pub(crate) async fn reserve_heavy(memory: usize) -> Result<()> {
    let Some(writes) = movable() else { return Ok(()) };
    let budget = if writes { &WRITES } else { &READS };
    let share = budget.acquire(flow().unwrap_or_default(), memory.max(budget.size() / MAX_THREADS)).await?;
    if writes {
        // Its response can no longer be refused once it has written.
        hold((memory / PER_BYTE).min(skiff_apimachinery::limits::BYTES))?;
    }
    account(|account| {
        (account.phase, account.small) = (Phase::Leaving(share), None);
        account.purges = memory >= PURGES;
    });
    tokio::task::yield_now().await;
    Ok(())
}

/// Reserves the memory for working on stored objects, one at a time: `bytes` in all, of which this is the largest.
///
/// # Errors
/// 429: they cannot be kept while the request waits, or no share became free in time.
pub(crate) async fn reserve_stored(bytes: usize, largest: &Bytes) -> Result<()> {
    let Some(writes) = movable() else { return Ok(()) };
    if bytes <= UNMETERED {
        return if writes { reserve(weight(largest)).await } else { Ok(()) };
    }
    let _waiting = RESPONSES.try_acquire(flow().unwrap_or_default(), bytes)?;
    let memory = weigh(largest, if writes { weight } else { read_weight }).await?;
    Box::pin(reserve_heavy(memory.saturating_add(bytes))).await
}

/// Counts memory that the current request keeps until its response is sent.
///
/// # Errors
/// 429: it is not free.
pub(crate) fn hold(bytes: usize) -> Result<()> {
    let held = account(|account| {
        account.held_bytes = account.held_bytes.saturating_add(bytes);
        if account.held_bytes > UNMETERED {
            RESPONSES.try_acquire(account.flow, bytes)?.add_to(&mut account.held);
        }
        Ok(())
    });
    held.unwrap_or(Ok(()))
}

/// Takes the share of what the current request [holds](hold).
pub(crate) fn take_held() -> Option<Share> {
    account(|account| account.held.take())?
}

/// The memory that decoding an object takes.
pub(crate) fn read_weight(text: &[u8]) -> usize {
    weight(text) / WRITE_COPIES
}

/// The memory that writing an object takes, from its JSON, YAML or protobuf: values cost far more than bytes, and
/// objects, which gain defaults and managed fields, most.
pub(crate) fn weight(text: &[u8]) -> usize {
    // A table, because branches on these bytes cannot be predicted.
    static WEIGHTS: LazyLock<[u16; 256]> = LazyLock::new(|| {
        std::array::from_fn(|byte| match byte as u8 {
            b'{' | b'[' => 2048,
            // Line ends of YAML; tags and lengths of protobuf.
            0..0x20 => 1024,
            b',' => 512,
            _ => PER_BYTE as u16,
        })
    });
    let weights = &*WEIGHTS;
    let sum: u64 = text.iter().map(|byte| u64::from(weights[usize::from(*byte)])).sum();
    usize::try_from(sum).unwrap_or(usize::MAX)
}

/// Estimates the memory for a text. A long one is not even scanned on a worker.
///
/// # Errors
/// 500: the runtime is shutting down.
pub(crate) async fn weigh(
    text: &Bytes,
    estimate: impl FnOnce(&[u8]) -> usize + Send + 'static,
) -> Result<usize> {
    if !is_heavy(text.len().saturating_mul(PER_BYTE)) {
        return Ok(estimate(text));
    }
    let text = text.clone();
    compute(move || estimate(&text)).await
}

/// Runs work on a large object off the workers, two at a time.
///
/// # Errors
/// 500: it has panicked, or the runtime is shutting down.
pub(crate) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    static TURNS: Semaphore = Semaphore::const_new(2);
    let turn = TURNS.acquire().await.map_err(Error::internal)?;
    let computed = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    computed.await.map_err(Error::internal)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::*;

    async fn thread_after(memory: usize) -> thread::ThreadId {
        let request = async move {
            authorized(true, Flow::default());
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
            authorized(true, Flow::default());
            reserve(WRITES.size()).await.unwrap();
            began.send(()).unwrap();
            may_finish.recv_timeout(Duration::from_secs(60))
        }));
        has_begun.await.unwrap();
        assert!(WRITES.try_acquire(Flow::default(), INLINE).is_err(), "another heavy write has to wait");
        thread_after(0).await;
        finish.send(()).unwrap();
        assert_eq!(heavy.await.unwrap().unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_panic_and_a_client_that_leaves_give_the_share_back() {
        let panics = run(async {
            authorized(true, Flow::default());
            reserve(WRITES.size()).await.unwrap();
            panic!("in a heavy request");
        });
        assert_eq!(panics.await.map(|(): ()| ()).unwrap_err().code(), 500);
        let (began, has_begun) = oneshot::channel();
        let left = tokio::spawn(run(async move {
            authorized(true, Flow::default());
            reserve(WRITES.size()).await.unwrap();
            began.send(()).unwrap();
            future::pending::<()>().await;
        }));
        has_begun.await.unwrap();
        left.abort();
        assert_ne!(thread_after(WRITES.size()).await, thread::current().id());
    }

    #[tokio::test]
    async fn a_read_only_request_does_not_wait_for_heavy_writes() {
        let _writing = WRITES.acquire(Flow::default(), WRITES.size()).await.unwrap();
        let request = run(async {
            authorized(true, Flow::default());
            read_only();
            reserve(INLINE).await
        });
        request.await.unwrap().unwrap();
    }
}
