//! Work that runs beside a pod's worker.

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
pub(crate) use skiff_files::blocking;
use skiff_kube::Task;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Something slow, such as a pull or a stop, that wakes its worker when it ends. Dropping it cancels it.
pub(crate) struct Job<T> {
    result: Arc<Mutex<Option<std::thread::Result<T>>>>,
    _task: Task,
}

impl<T: Send + 'static> Job<T> {
    pub(crate) fn spawn(wake: &Arc<Notify>, work: impl Future<Output = T> + Send + 'static) -> Job<T> {
        let result = Arc::new(Mutex::new(None));
        let (slot, wake, work) = (result.clone(), wake.clone(), Box::pin(work));
        let task = Task::spawn(async move {
            let value = AssertUnwindSafe(work).catch_unwind().await;
            *slot.lock() = Some(value);
            wake.notify_one();
        });
        Job { result, _task: task }
    }

    /// Its result, once. If it has panicked, so does the worker, which would otherwise wait forever.
    pub(crate) fn take(&self) -> Option<T> {
        self.result.lock().take().map(|result| result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

/// Polls a condition; returns whether it held in time.
pub(crate) async fn holds_within(limit: Duration, holds: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + limit;
    while !holds() {
        if Instant::now() >= deadline {
            return false;
        }
        sleep(POLL_INTERVAL).await;
    }
    true
}
