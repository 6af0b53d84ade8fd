//! The thread of one request. Replaying a file blocks, so a request runs off the async workers as a whole.

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::error::{Error, Result};

/// Receives what is being read, and the percentage that is done.
pub(crate) type OnProgress = Box<dyn Fn(&str, u64) + Send + Sync>;

pub(crate) struct Task {
    runtime: Handle,
    canceled: CancellationToken,
    on_progress: OnProgress,
}

impl Task {
    /// Runs `work` on a blocking thread. Dropping the future cancels it.
    pub(crate) async fn run<T: Send + 'static>(
        on_progress: OnProgress,
        work: impl FnOnce(&Task) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let canceled = CancellationToken::new();
        let _cancel = canceled.clone().drop_guard();
        let task = Task { runtime: Handle::current(), canceled, on_progress };
        tokio::task::spawn_blocking(move || work(&task)).await.unwrap_or(Err(Error::Canceled))
    }

    /// Blocks on a future.
    pub(crate) fn wait<T>(&self, future: impl Future<Output = T>) -> Result<T> {
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.canceled.cancelled() => Err(Error::Canceled),
                output = future => Ok(output),
            }
        })
    }

    pub(crate) fn check_canceled(&self) -> Result<()> {
        if self.canceled.is_cancelled() { Err(Error::Canceled) } else { Ok(()) }
    }

    pub(crate) fn progress(&self, what: &str, done: u64, total: u64) {
        (self.on_progress)(what, done.min(total).saturating_mul(100).checked_div(total).unwrap_or(0));
    }
}
