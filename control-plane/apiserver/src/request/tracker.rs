//! What the metrics need to know of the current request: its waits, and whether the server cut it short.
//!
//! Upstream: `LatencyTrackers` of `k8s.io/apiserver/pkg/endpoints/request`, and `RecordRequestTermination`.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

tokio::task_local! {
    static TRACKED: Cell<Tracked>;
}

/// What happened to a request.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tracked {
    /// The time in a flow-control queue and in admission webhooks, which the latency SLI leaves out.
    pub(crate) waited: Duration,
    /// Flow control rejected it, or it timed out.
    pub(crate) is_terminated: bool,
}

/// Runs a request.
pub(crate) async fn track<T>(request: impl Future<Output = T>) -> (T, Tracked) {
    TRACKED.scope(Cell::default(), async { (request.await, TRACKED.with(Cell::get)) }).await
}

/// A controller's write is not a request, and is not tracked.
fn update(change: impl FnOnce(Tracked) -> Tracked) {
    let _ = TRACKED.try_with(|tracked| tracked.set(change(tracked.get())));
}

/// Marks the current request as terminated.
pub(crate) fn terminate() {
    update(|tracked| Tracked { is_terminated: true, ..tracked });
}

/// Adds its lifetime to the current request's waits. Two must not overlap.
pub(crate) struct Waiting(Instant);

impl Waiting {
    pub(crate) fn start() -> Waiting {
        Waiting(Instant::now())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        update(|tracked| Tracked { waited: tracked.waited + self.0.elapsed(), ..tracked });
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::request::deadline;

    #[tokio::test(start_paused = true)]
    async fn a_wait_counts_until_it_ends_or_the_request_times_out() {
        for (timeout, expected) in [(60, (5, false)), (3, (2, true))] {
            let request = deadline::until(Instant::now() + Duration::from_secs(timeout), async {
                sleep(Duration::from_secs(1)).await;
                let _waiting = Waiting::start();
                sleep(Duration::from_secs(5)).await;
                Ok(())
            });
            let (_, tracked) = track(request).await;
            assert_eq!((tracked.waited.as_secs_f64().round() as u64, tracked.is_terminated), expected);
        }
    }
}
