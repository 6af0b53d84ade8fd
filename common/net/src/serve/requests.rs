//! Requests run in the task of their connection.
//!
//! With a task per request, each request costs two wakeups, and each may wake another worker with a system
//! call, which costs more than a small request. Here the connection and its requests are polled in turn until
//! neither can progress, without involving the scheduler. Slow store operations do not block this: large reads
//! run on their own threads.

use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt, StreamExt};
use hyper::rt::Executor;
use parking_lot::Mutex;
use tokio::task::coop::unconstrained;

/// Rounds of polling the connection and its requests before yielding.
const MAX_ROUNDS: usize = 4;
/// Maximum number of requests that complete in one round.
const MAX_COMPLETIONS: usize = 64;

type Request = BoxFuture<'static, ()>;

/// The requests of one connection; dropping this cancels them.
#[derive(Default)]
pub(super) struct Requests {
    new: Arc<Mutex<Vec<Request>>>,
    running: FuturesUnordered<Request>,
}

/// The executor on which hyper spawns a connection's requests.
#[derive(Clone)]
pub(super) enum RequestExecutor {
    /// In the connection's [`Requests`].
    Inline(Arc<Mutex<Vec<Request>>>),
    /// Each in its own task: for CPU-heavy requests.
    Tasks,
}

impl<F> Executor<F> for RequestExecutor
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, request: F) {
        match self {
            // A panic in one request must not close the connection with all its other requests.
            RequestExecutor::Inline(new) => {
                new.lock().push(AssertUnwindSafe(request).catch_unwind().map(drop).boxed())
            }
            RequestExecutor::Tasks => drop(tokio::spawn(request)),
        }
    }
}

impl Requests {
    /// The executor for the connection and its requests to use while they are polled.
    pub(super) fn executor(&self) -> RequestExecutor {
        RequestExecutor::Inline(self.new.clone())
    }

    /// Runs a connection to completion, together with its requests.
    pub(super) async fn run_with<T>(&mut self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        let task = Arc::new(AtomicWaker::new());
        let [(own, own_waker), (theirs, their_waker)] = [(); 2].map(|()| WakeFlag::new(&task));
        poll_fn(|cx| {
            // From here on a wakeup only sets its flag, which is checked below.
            task.take();
            for _ in 0..MAX_ROUNDS {
                if theirs.take() {
                    self.advance(&mut Context::from_waker(&their_waker));
                }
                if own.take()
                    && let Poll::Ready(ended) = connection.as_mut().poll(&mut Context::from_waker(&own_waker))
                {
                    return Poll::Ready(ended);
                }
                if self.admit() {
                    their_waker.wake_by_ref();
                }
                if !own.is_set() && !theirs.is_set() {
                    break;
                }
            }
            task.register(cx.waker());
            if own.is_set() || theirs.is_set() {
                task.wake();
            }
            Poll::Pending
        })
        .await
    }

    /// Adds the new requests; returns whether there were any.
    fn admit(&mut self) -> bool {
        let before = self.running.len();
        self.running.extend(self.new.lock().drain(..));
        self.running.len() > before
    }

    /// Polls the woken requests outside tokio's coop budget, which the socket would otherwise find spent. Flow
    /// control bounds the work of each, and [`MAX_COMPLETIONS`] their number.
    fn advance(&mut self, cx: &mut Context<'_>) {
        if (0..MAX_COMPLETIONS)
            .all(|_| unconstrained(self.running.next()).poll_unpin(cx) == Poll::Ready(Some(())))
        {
            cx.waker().wake_by_ref();
        }
    }
}

impl Drop for Requests {
    /// A request holds the executor, so a queued one would form a reference cycle.
    fn drop(&mut self) {
        self.admit();
    }
}

/// Records that one side can progress, and wakes the task unless it is running.
struct WakeFlag {
    woken: AtomicBool,
    task: Arc<AtomicWaker>,
}

impl WakeFlag {
    /// Creates a flag that is set, and the waker that sets it.
    fn new(task: &Arc<AtomicWaker>) -> (Arc<WakeFlag>, Waker) {
        let flag = Arc::new(WakeFlag { woken: AtomicBool::new(true), task: task.clone() });
        (flag.clone(), flag.into())
    }

    fn is_set(&self) -> bool {
        self.woken.load(Ordering::Acquire)
    }

    /// Clears the flag; returns whether it was set.
    fn take(&self) -> bool {
        self.woken.swap(false, Ordering::AcqRel)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[test]
    fn a_request_completes_in_one_poll_despite_pending_and_panicking_ones() {
        let mut requests = Requests::default();
        let executor = requests.executor();
        let connection = async {
            let (answer, answered) = oneshot::channel();
            executor.execute(std::future::pending::<()>());
            executor.execute(async { assert_eq!("a request", "that panics") });
            executor.execute(async { answer.send(7) });
            answered.await
        };
        assert_eq!(requests.run_with(connection).now_or_never(), Some(Ok(7)));
    }

    #[test]
    fn a_busy_request_yields() {
        let mut requests = Requests::default();
        requests.executor().execute(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        let (task, waker) = WakeFlag::new(&Arc::default());
        task.take();
        let connection = pin!(requests.run_with(std::future::pending::<()>()));
        assert!(connection.poll(&mut Context::from_waker(&waker)).is_pending());
        assert!(task.is_set(), "it must have its turn again");
    }

    #[test]
    fn many_requests_yield() {
        let mut requests = Requests::default();
        (0..2 * MAX_ROUNDS * MAX_COMPLETIONS).for_each(|_| requests.executor().execute(async {}));
        assert_eq!(requests.run_with(std::future::pending::<()>()).now_or_never(), None);
        assert!(
            (MAX_ROUNDS * MAX_COMPLETIONS..2 * MAX_ROUNDS * MAX_COMPLETIONS)
                .contains(&requests.running.len())
        );
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost() {
        let (ask, asked) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || asked.into_iter().try_for_each(|answer| answer.send(())));
        let mut requests = Requests::default();
        let (executor, (done, mut ended)) = (requests.executor(), mpsc::unbounded_channel());
        let connection = async {
            for _ in 0..5000 {
                let ((answer, answered), done) = (oneshot::channel(), done.clone());
                ask.send(answer).unwrap();
                executor.execute(async move { done.send(answered.await) });
                assert_eq!(ended.recv().await, Some(Ok(())));
            }
        };
        requests.run_with(connection).await;
    }

    #[test]
    fn requests_are_cancelled_with_their_connection() {
        let requests = Requests::default();
        let (executor, (held, ended)) = (requests.executor(), oneshot::channel::<()>());
        executor.clone().execute(async move { drop((executor, held)) });
        drop(requests);
        assert!(ended.now_or_never().is_some());
    }
}
