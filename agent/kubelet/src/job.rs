//! Work that runs beside a pod's worker.

use std::sync::Arc;

use parking_lot::Mutex;
use skiff_kube::Task;
use tokio::sync::Notify;

/// Something slow, such as a pull or a stop, that wakes its worker when it ends. Dropping it cancels it.
pub(crate) struct Job<T> {
    result: Arc<Mutex<Option<T>>>,
    _task: Task,
}

impl<T: Send + 'static> Job<T> {
    pub(crate) fn spawn(wake: &Arc<Notify>, work: impl Future<Output = T> + Send + 'static) -> Job<T> {
        let result = Arc::new(Mutex::new(None));
        let (slot, wake, work) = (result.clone(), wake.clone(), Box::pin(work));
        let task = Task::spawn(async move {
            let value = work.await;
            *slot.lock() = Some(value);
            wake.notify_one();
        });
        Job { result, _task: task }
    }

    /// Its result, once.
    pub(crate) fn take(&self) -> Option<T> {
        self.result.lock().take()
    }
}

/// Runs what blocks off the async workers.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down.
        Err(Err(_)) => std::future::pending().await,
    }
}
