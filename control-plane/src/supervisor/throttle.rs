//! Limits in-flight supervisor requests, which share the datastore and the CPU with the API server.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::HttpError;

/// The maximum number of requests in flight.
const MAX_IN_FLIGHT: usize = 16;
/// The maximum number of queued requests.
const MAX_QUEUED: usize = 512;
/// The maximum time in the queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);

/// A FIFO concurrency limiter.
pub(super) struct Throttle {
    slots: Arc<Semaphore>,
    waiting: AtomicUsize,
}

impl Default for Throttle {
    fn default() -> Self {
        Throttle { slots: Arc::new(Semaphore::new(MAX_IN_FLIGHT)), waiting: AtomicUsize::new(0) }
    }
}

/// Decrements the queue length on drop.
struct Waiter<'a>(&'a AtomicUsize);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Throttle {
    /// Waits for a permit.
    pub(super) async fn enter(&self) -> Result<OwnedSemaphorePermit, HttpError> {
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiter = Waiter(&self.waiting);
        if before >= MAX_QUEUED {
            return Err(HttpError::too_many());
        }
        match tokio::time::timeout(QUEUE_TIMEOUT, self.slots.clone().acquire_owned()).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(HttpError::too_many()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn some_pass_some_wait_and_the_rest_are_sent_away() {
        let throttle = Throttle::default();
        let mut held = Vec::new();
        for _ in 0..MAX_IN_FLIGHT {
            held.push(throttle.enter().await.unwrap());
        }
        assert!(throttle.enter().await.is_err(), "time is over");
        let mut waiting = Vec::new();
        for _ in 0..MAX_QUEUED {
            let mut wait = Box::pin(throttle.enter());
            assert!(futures_poll(&mut wait).is_none());
            waiting.push(wait);
        }
        assert!(throttle.enter().await.is_err(), "too many wait");
        held.clear();
        assert!(waiting.remove(0).await.is_ok());
        drop(waiting);
        assert!(throttle.enter().await.is_ok());
    }

    /// Polls once.
    fn futures_poll<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        match std::pin::Pin::new(future).poll(&mut context) {
            std::task::Poll::Ready(output) => Some(output),
            std::task::Poll::Pending => None,
        }
    }
}
