//! Runs an add-on's controller beside the renewals of its Lease. Upstream: client-go starts `OnStartedLeading` in a
//! goroutine.

use skiff_kube::leaderelection::LeaderElector;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// As [`LeaderElector::run`], with `work` in a task of its own. In the elector's task, a controller that is busy with
/// large objects delays the renewal, loses the Lease, and then begins with the same objects again.
pub async fn run<F: Future<Output = ()> + Send + 'static>(
    elector: &LeaderElector,
    stop: watch::Receiver<bool>,
    work: impl Fn() -> F + Send + Sync,
) {
    elector.run_with_term(stop, |term| spawned(term.guard(work()))).await;
}

/// The task ends when this future is dropped, and its panic is the caller's.
async fn spawned(work: impl Future<Output = ()> + Send + 'static) {
    let mut task = JoinSet::new();
    task.spawn(work);
    if let Some(Err(error)) = task.join_next().await
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn busy_work_does_not_hold_up_its_caller() {
        let (renewed, renewal) = std::sync::mpsc::channel();
        let busy = spawned(async move { renewal.recv_timeout(Duration::from_secs(60)).unwrap() });
        futures::future::join(busy, async { renewed.send(()).unwrap() }).await;
    }

    #[tokio::test]
    async fn the_work_ends_with_its_future() {
        let (held, dropped) = oneshot::channel::<()>();
        let work = spawned(async move {
            let _held = held;
            std::future::pending().await
        });
        assert_eq!(work.now_or_never(), None);
        assert!(dropped.await.is_err());
    }
}
