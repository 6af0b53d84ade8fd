//! Requests run in the task of their connection.
//!
//! A task for each request has to be woken to begin, and wakes the connection to be sent; each time the scheduler may
//! rouse another worker with a system call, which costs more than a small request. Here both take turns until neither
//! can go on, and the scheduler hears nothing of it. What takes long in the store does not take it here: large reads
//! have threads of their own.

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

/// Turns of a connection and its requests before other tasks have theirs.
const TURNS: usize = 4;
/// Requests that end in one turn, at most.
const ENDS: usize = 64;

type Request = BoxFuture<'static, ()>;

/// The requests of one connection; they end when this is dropped.
#[derive(Default)]
pub(super) struct Requests {
    new: Arc<Mutex<Vec<Request>>>,
    running: FuturesUnordered<Request>,
}

/// Where a connection puts its requests.
#[derive(Clone)]
pub(super) enum Intake {
    /// Among the [`Requests`] that run beside it.
    Inline(Arc<Mutex<Vec<Request>>>),
    /// Each in a task of its own: for requests that compute for long.
    Tasks,
}

impl<F> Executor<F> for Intake
where
    F: Future<Output: Send> + Send + 'static,
{
    fn execute(&self, request: F) {
        match self {
            // What would end a task must not end the connection, with all its other requests.
            Intake::Inline(new) => {
                new.lock().push(AssertUnwindSafe(request).catch_unwind().map(drop).boxed())
            }
            Intake::Tasks => drop(tokio::spawn(request)),
        }
    }
}

impl Requests {
    /// For the connection, and its requests, to use while they are polled.
    pub(super) fn intake(&self) -> Intake {
        Intake::Inline(self.new.clone())
    }

    /// Runs a connection to its end, and its requests meanwhile.
    pub(super) async fn beside<T>(&mut self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        let task = Arc::new(AtomicWaker::new());
        let [(own, own_waker), (theirs, their_waker)] = [(); 2].map(|()| Bell::new(&task));
        poll_fn(|cx| {
            // Whoever rings from here on wakes nobody, and is noticed below.
            task.take();
            for _ in 0..TURNS {
                if theirs.answer() {
                    self.advance(&mut Context::from_waker(&their_waker));
                }
                if own.answer()
                    && let Poll::Ready(ended) = connection.as_mut().poll(&mut Context::from_waker(&own_waker))
                {
                    return Poll::Ready(ended);
                }
                if self.admit() {
                    their_waker.wake_by_ref();
                }
                if !own.has_rung() && !theirs.has_rung() {
                    break;
                }
            }
            task.register(cx.waker());
            if own.has_rung() || theirs.has_rung() {
                task.wake();
            }
            Poll::Pending
        })
        .await
    }

    /// Takes in the new ones; answers whether there were any.
    fn admit(&mut self) -> bool {
        let before = self.running.len();
        self.running.extend(self.new.lock().drain(..));
        self.running.len() > before
    }

    /// Polls those that were woken. They do not count against the task's budget, or the socket would find it spent:
    /// flow control bounds what one of them does in a turn, and [`ENDS`] how many do.
    fn advance(&mut self, cx: &mut Context<'_>) {
        if (0..ENDS).all(|_| unconstrained(self.running.next()).poll_unpin(cx) == Poll::Ready(Some(()))) {
            cx.waker().wake_by_ref();
        }
    }
}

impl Drop for Requests {
    /// A request holds the intake, and would keep itself alive there.
    fn drop(&mut self) {
        self.admit();
    }
}

/// Notes that one side can go on, and wakes the task unless that is running.
struct Bell {
    rung: AtomicBool,
    task: Arc<AtomicWaker>,
}

impl Bell {
    /// One that has rung, and what rings it again.
    fn new(task: &Arc<AtomicWaker>) -> (Arc<Bell>, Waker) {
        let bell = Arc::new(Bell { rung: AtomicBool::new(true), task: task.clone() });
        (bell.clone(), bell.into())
    }

    fn has_rung(&self) -> bool {
        self.rung.load(Ordering::Acquire)
    }

    /// Whether it has rung since this was last asked.
    fn answer(&self) -> bool {
        self.rung.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.rung.store(true, Ordering::Release);
        self.task.wake();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[test]
    fn a_request_is_answered_in_one_poll_whatever_becomes_of_others() {
        let mut requests = Requests::default();
        let intake = requests.intake();
        let connection = async {
            let (answer, answered) = oneshot::channel();
            intake.execute(std::future::pending::<()>());
            intake.execute(async { assert_eq!("a request", "that panics") });
            intake.execute(async { answer.send(7) });
            answered.await
        };
        assert_eq!(requests.beside(connection).now_or_never(), Some(Ok(7)));
    }

    #[test]
    fn a_request_that_is_never_done_lets_other_tasks_run() {
        let mut requests = Requests::default();
        requests.intake().execute(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        let (task, waker) = Bell::new(&Arc::default());
        task.answer();
        let connection = pin!(requests.beside(std::future::pending::<()>()));
        assert!(connection.poll(&mut Context::from_waker(&waker)).is_pending());
        assert!(task.has_rung(), "it must have its turn again");
    }

    #[test]
    fn a_crowd_lets_other_tasks_run() {
        let mut requests = Requests::default();
        (0..2 * TURNS * ENDS).for_each(|_| requests.intake().execute(async {}));
        assert_eq!(requests.beside(std::future::pending::<()>()).now_or_never(), None);
        assert!((TURNS * ENDS..2 * TURNS * ENDS).contains(&requests.running.len()));
    }

    #[tokio::test]
    async fn no_wake_from_another_thread_is_lost() {
        let (ask, asked) = std::sync::mpsc::channel::<oneshot::Sender<()>>();
        std::thread::spawn(move || asked.into_iter().try_for_each(|answer| answer.send(())));
        let mut requests = Requests::default();
        let (intake, (done, mut ended)) = (requests.intake(), mpsc::unbounded_channel());
        let connection = async {
            for _ in 0..5000 {
                let ((answer, answered), done) = (oneshot::channel(), done.clone());
                ask.send(answer).unwrap();
                intake.execute(async move { done.send(answered.await) });
                assert_eq!(ended.recv().await, Some(Ok(())));
            }
        };
        requests.beside(connection).await;
    }

    #[test]
    fn requests_end_with_their_connection() {
        let requests = Requests::default();
        let (intake, (held, ended)) = (requests.intake(), oneshot::channel::<()>());
        intake.clone().execute(async move { drop((intake, held)) });
        drop(requests);
        assert!(ended.now_or_never().is_some());
    }
}
