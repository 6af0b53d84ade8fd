//! Threads and random numbers, behind a seam.
//!
//! On a real machine what blocks has threads, and random numbers are the
//! system's. While a simulator has entered a [`SimHost`], what would be a thread
//! is a `Worker` of that host instead, which works when the simulator gives it
//! a turn, and random numbers follow from a seed: one thread then runs whole
//! clusters, the same way each time.

mod sim;

use std::time::Duration;

use skiff_store::error::{Error, Result};

pub use sim::SimHost;

/// What came of a worker's turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// It did something; there may be more to do.
    Worked,
    /// There was nothing to do.
    Idle,
    /// Something failed that may be tried again after this time.
    Pause(Duration),
    /// There will never be anything to do.
    Ended,
}

/// The work of a thread, in turns that never wait.
pub(crate) type Worker = Box<dyn FnMut() -> Turn + Send>;

/// Runs blocking work off the async workers.
///
/// # Errors
/// That it was not finished: it panicked, or the process ends.
pub(crate) async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    let done = match SimHost::current() {
        Some(host) => host.once(work).await.map_err(|e| e.to_string()),
        None => tokio::task::spawn_blocking(work).await.map_err(|e| e.to_string()),
    };
    done.map_err(|e| Error::Other(format!("blocking task failed: {e}")))
}

/// As [`run`], for work that may itself fail.
///
/// # Errors
/// As [`run`], and the work's own.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    run(work).await?
}

/// Blocks the calling thread for a while. A simulated one cannot: whoever calls
/// this in a loop must end by something else than time.
pub(crate) fn sleep(pause: Duration) {
    if SimHost::current().is_none() {
        std::thread::sleep(pause);
    }
}

/// A random number nobody can guess, unless it is simulated.
pub(crate) fn random() -> u64 {
    SimHost::current().map_or_else(rand::random, |host| host.random())
}
