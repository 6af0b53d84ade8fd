//! How far those who watch are behind those who write.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

/// How long nothing may come while events are missing.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// Events that came, and that are to come.
#[derive(Debug, Default)]
pub(super) struct Audience {
    watches: u64,
    written: AtomicU64,
    heard: AtomicU64,
    progress: Notify,
}

impl Audience {
    pub(super) fn new(watches: usize) -> Self {
        Audience { watches: watches as u64, ..Audience::default() }
    }

    /// Notes a write that was acknowledged.
    pub(super) fn wrote(&self) {
        self.written.fetch_add(1, Ordering::Relaxed);
    }

    /// Notes events that came.
    pub(super) fn heard(&self, events: usize) {
        self.heard.fetch_add(events as u64, Ordering::Relaxed);
        self.progress.notify_waiters();
    }

    /// Events that did not come yet, but for those of the `spared` newest writes.
    pub(super) fn missing(&self, spared: u64) -> u64 {
        let written = self.written.load(Ordering::Relaxed).saturating_sub(spared);
        (written * self.watches).saturating_sub(self.heard.load(Ordering::Relaxed))
    }

    /// Waits until all have heard of all but the `spared` newest writes, or nothing comes any more.
    pub(super) async fn keep_up(&self, spared: u64) {
        loop {
            let progress = self.progress.notified();
            if self.missing(spared) == 0 || timeout(PROGRESS_TIMEOUT, progress).await.is_err() {
                return;
            }
        }
    }
}
