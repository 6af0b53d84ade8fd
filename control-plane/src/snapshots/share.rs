//! Reports a snapshot directory whose share is unmounted or hangs. K3s has no counterpart.

use std::pin::pin;
use std::time::Duration;

use skiff_backup::place::Folder;
use skiff_health::{Area, Check};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Between two checks while the share is there, and while it is not.
const MOUNTED_INTERVAL: Duration = Duration::from_secs(30);
const MISSING_INTERVAL: Duration = Duration::from_secs(2);
/// A check that takes longer is a fault. A disk may have to spin up.
const HANG_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks one directory. It runs one check at a time, since that may block a thread for good.
pub(super) struct ShareMonitor {
    /// `None` if the directory cannot be on a share.
    folder: Option<Folder>,
    /// The number of requested checks, and how many of them are done.
    requested: watch::Sender<u64>,
    done: watch::Sender<u64>,
    /// Notified when the share is back.
    pub(super) remounted: Notify,
}

impl ShareMonitor {
    pub(super) fn new(folder: Option<Folder>) -> ShareMonitor {
        let (requested, done, remounted) = Default::default();
        ShareMonitor { folder, requested, done, remounted }
    }

    /// Waits for a check that begins after this call.
    pub(super) async fn refresh(&self) {
        if self.folder.is_some() {
            self.requested.send_modify(|count| *count += 1);
            let request = *self.requested.borrow();
            // `self` holds the sender.
            let _ = self.done.subscribe().wait_for(|done| *done >= request).await;
        }
    }

    pub(super) async fn run(&self) {
        let Some(folder) = &self.folder else { return };
        let (mut was_missing, health) = (false, Check::new(Area::Snapshots));
        let mut requests = self.requested.subscribe();
        loop {
            let request = *requests.borrow_and_update();
            let mut checking = pin!(folder.record_mount());
            let checked = match timeout(HANG_TIMEOUT, &mut checking).await {
                Ok(checked) => checked,
                Err(_) => {
                    health.fail("the snapshot directory does not respond: check its share");
                    checking.await
                }
            };
            let problem = checked.err().map(|error| error.to_string());
            match (&problem, was_missing) {
                (Some(problem), false) => tracing::warn!("{problem}"),
                (None, true) => self.remounted.notify_waiters(),
                _ => {}
            }
            was_missing = problem.is_some();
            health.set(problem);
            self.done.send_replace(request);
            let interval = if was_missing { MISSING_INTERVAL } else { MOUNTED_INTERVAL };
            let _ = timeout(interval, requests.changed()).await;
        }
    }
}
