//! Waits for more of a log, and learns when its container has ended.
//!
//! Upstream: `waitLogs` of `k8s.io/cri-client/pkg/logs`.

use std::path::Path;
use std::time::Duration;

use skiff_cri::{Cri, pb};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::watcher::{Subscription, Watcher};

/// The runtime closes the log shortly before it reports the exit. So it is asked this soon after a file was
/// closed, and then at intervals that double.
const FIRST_CHECK: Duration = Duration::from_millis(20);
const LAST_CHECK: Duration = Duration::from_secs(5);
const CHECK_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the log is read where inotify is not to be had.
const POLL: Duration = Duration::from_millis(500);

pub(super) struct Follow {
    cri: Cri,
    container: String,
    changes: Option<Subscription>,
    interval: Duration,
    next_check: Instant,
}

impl Follow {
    /// To be called before the log is read, so that no write is missed.
    pub(super) fn new(cri: Cri, container: String, watcher: &Watcher, log: &Path) -> Follow {
        let changes = watcher.subscribe(log.parent().unwrap_or(log));
        let warn =
            |error: &_| tracing::warn!(log = %log.display(), %error, "inotify failed; polling the log");
        let changes = changes.inspect_err(warn).ok();
        Follow { cri, container, changes, interval: FIRST_CHECK, next_check: Instant::now() + FIRST_CHECK }
    }

    /// Returns when there may be more to read; false once the container has ended.
    pub(super) async fn wait(&mut self) -> bool {
        let changed = async {
            match &mut self.changes {
                Some(changes) => changes.changed().await,
                None => {
                    sleep(POLL).await;
                    false
                }
            }
        };
        let running = tokio::select! {
            closed = changed => {
                if !closed {
                    return true;
                }
                self.interval = FIRST_CHECK;
                true
            }
            () = sleep_until(self.next_check) => {
                self.interval = (self.interval * 2).min(LAST_CHECK);
                self.is_running().await
            }
        };
        self.next_check = Instant::now() + self.interval;
        running
    }

    /// Containers outlive a restart of the runtime, so one that does not answer has ended nothing.
    async fn is_running(&self) -> bool {
        match timeout(CHECK_TIMEOUT, self.cri.container_status(&self.container)).await {
            Ok(Ok(status)) => status.state() == pb::ContainerState::ContainerRunning,
            Ok(Err(error)) => !error.is_not_found(),
            Err(_) => true,
        }
    }
}
