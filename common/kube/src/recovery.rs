//! Turns a panic in background work into an error, so that it ends neither the process nor the loop it happens in.
//!
//! Upstream: `HandleCrash` and `wait.Until` of apimachinery. The panic hook has logged the message and its place.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use futures::FutureExt;

/// The pauses before a loop that has panicked is started again: the first and the longest.
const RESTART_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Work has panicked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("recovered from a panic")]
pub struct Panicked;

/// Awaits `work`.
///
/// # Errors
/// Its own; [`Panicked`] where it panics.
pub async fn recover<T, E: From<Panicked>>(work: impl Future<Output = Result<T, E>>) -> Result<T, E> {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_else(|_| Err(Panicked.into()))
}

/// Calls `work`.
///
/// # Errors
/// Its own; [`Panicked`] where it panics.
pub fn recover_sync<T, E: From<Panicked>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|_| Err(Panicked.into()))
}

/// Runs a loop until it returns, and starts it again, with back-off, whenever it panics.
pub async fn supervise<F: Future<Output = ()>>(name: &'static str, start: impl Fn() -> F) {
    let mut pause = RESTART_BACKOFF.0;
    while AssertUnwindSafe(start()).catch_unwind().await.is_err() {
        tracing::error!(name, ?pause, "a background loop has panicked and is restarted");
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RESTART_BACKOFF.1);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_loop_that_panics_is_restarted() {
        let starts = AtomicU32::new(0);
        supervise("test", || async { assert!(starts.fetch_add(1, Ordering::Relaxed) > 0) }).await;
        assert_eq!(starts.into_inner(), 2);
    }
}
