//! Following what other servers commit, for watches: by notification where the
//! database has them, by polling elsewhere.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Core, schema};
use crate::db::Listener;

/// Poll intervals: while others write, while they do not, and where notifications come.
const BUSY: Duration = Duration::from_millis(3);
const IDLE: Duration = Duration::from_millis(60);
const NOTIFIED: Duration = Duration::from_secs(1);
/// Pause before listening is tried again.
const RELISTEN: Duration = Duration::from_secs(2);

/// Follows until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut listener: Option<Box<dyn Listener>> = None;
    let mut listen_at = tokio::time::Instant::now();
    let mut pause = BUSY;
    let mut head_read_at = tokio::time::Instant::now();
    // Notifications that never come although changes do: a pooler in between.
    let mut deaf = false;
    loop {
        if listener.is_none() && tokio::time::Instant::now() >= listen_at {
            listen_at = tokio::time::Instant::now() + RELISTEN;
            match core.until_stop(core.db.listen(schema::CHANNEL)).await {
                None => return,
                Some(Ok(found)) => listener = found,
                Some(Err(error)) => tracing::debug!(%error, "failed to listen for notifications"),
            }
        }
        let wait = if listener.is_some() && !deaf { NOTIFIED } else { pause };
        let Some(payload) = core.until_stop(next(&mut listener, wait)).await else { return };
        let notified = payload.is_some();
        if let Some(payload) = payload {
            deaf = false;
            // A server is notified of its own commits too.
            if head_read_at.elapsed() < NOTIFIED
                && core.until_stop(is_applied(&core, &payload)).await == Some(true)
            {
                continue;
            }
        }
        head_read_at = tokio::time::Instant::now();
        // Not the applied index: this server's own commits raise it too, and need no polling.
        let before = core.catch_ups.load(Ordering::Relaxed);
        if core.reads.barrier(&core).await.is_err() {
            if !core.sleep(IDLE).await {
                return;
            }
            continue;
        }
        let news = core.catch_ups.load(Ordering::Relaxed) > before;
        if news && !notified && listener.is_some() {
            deaf = true;
        }
        pause = if news { BUSY } else { (pause * 3 / 2).min(IDLE) };
    }
}

/// Whether the replica has the entry that a notification names.
async fn is_applied(core: &Core, payload: &str) -> bool {
    let Ok(index) = payload.parse::<u64>() else { return false };
    if core.mvcc.applied_index() < index {
        // The notification may overtake the response to the writer, which holds the replica until it has applied.
        drop(core.replica.lock().await);
    }
    core.mvcc.applied_index() >= index
}

/// Waits for the payload of a notification, at most for `wait`.
async fn next(listener: &mut Option<Box<dyn Listener>>, wait: Duration) -> Option<String> {
    let Some(listening) = listener else {
        tokio::time::sleep(wait).await;
        return None;
    };
    match tokio::time::timeout(wait, listening.next()).await {
        Ok(Ok(payload)) => Some(payload),
        Ok(Err(error)) => {
            tracing::debug!(%error, "the notification stream ended");
            *listener = None;
            None
        }
        Err(_) => None,
    }
}
