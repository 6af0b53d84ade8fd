//! Confines a panic to the pod whose work caused it. Upstream's kubelet exits instead.

use std::time::Duration;

use futures::FutureExt;
use skiff_kube::Backoff;
use skiff_kube::recovery::{Panicked, recover};
use tokio::time::sleep;

/// The reason and message of the pod's event. The panic's own text may hold a secret.
pub(super) const REASON: &str = "InternalError";
pub(super) const MESSAGE: &str = "the kubelet panicked while handling this pod; see the node's log";
const RESTART: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(60));

/// `None` if it panics.
pub(super) async fn catch<T>(work: impl Future<Output = T>) -> Option<T> {
    recover(work.map(Ok::<T, Panicked>)).await.ok()
}

/// Runs it, with a back-off, until it ends without a panic.
pub(super) async fn restart_on_panic<F: Future<Output = ()>>(work: impl Fn() -> F, panicked: impl Fn()) {
    let mut backoff = RESTART;
    while catch(Box::pin(work())).await.is_none() {
        panicked();
        sleep(backoff.delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;

    use tokio::sync::Notify;
    use tokio::time::Instant;

    use super::*;
    use crate::job::Job;

    #[tokio::test(start_paused = true)]
    async fn a_panic_in_a_job_restarts_its_worker_with_a_back_off() {
        let (panics, start) = (&Cell::new(0), Instant::now());
        let worker = || async move {
            let (wake, so_far) = (Arc::new(Notify::new()), panics.get());
            let job = Job::spawn(&wake, async move { assert_eq!(so_far, 3) });
            wake.notified().await;
            job.take();
        };
        restart_on_panic(worker, || panics.set(panics.get() + 1)).await;
        assert_eq!((panics.get(), start.elapsed().as_secs()), (3, 1 + 2 + 4));
    }
}
