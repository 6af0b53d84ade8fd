//! Whether this server can use its datastore, for everything that directs clients to it. Upstream: the `etcd-readiness`
//! check of kube-apiserver, here run continuously and debounced.

mod monitor;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use skiff_net::serve::Stop;
use skiff_store::watch::WatchItem;
use tokio::sync::watch;

pub(super) use self::monitor::Readiness;
use super::{Supervisor, members};

/// Delay before the server records are watched again.
const REWATCH_DELAY: Duration = Duration::from_secs(1);

impl Supervisor {
    /// True while this server can commit to its datastore, and is not shutting down. An election that takes longer than
    /// three seconds makes it false on every server. An alarm does not: it holds for all servers, and they must take the
    /// deletions that end it.
    #[must_use]
    pub fn serving(&self) -> watch::Receiver<bool> {
        self.readiness.serving.subscribe()
    }

    /// True while the datastore has served no read for longer than an election takes, so that caches may be stale.
    #[must_use]
    pub fn datastore_lost(&self) -> watch::Receiver<bool> {
        self.readiness.lost.subscribe()
    }

    /// Keeps [`Supervisor::serving`] and [`Supervisor::datastore_lost`] current and the nodes informed, until `stop`.
    pub async fn monitor_readiness(self: Arc<Self>, mut stop: Stop) {
        tokio::select! {
            () = stop.wait() => {}
            () = self.readiness.monitor(&self.records, self.cluster.is_none()) => {}
            () = self.announce_readiness() => {}
            () = self.announce_server_changes() => {}
        }
        self.readiness.serving.send_replace(false);
    }

    async fn announce_readiness(&self) {
        let (mut serving, mut lost) = (self.serving(), self.datastore_lost());
        loop {
            self.tunnels.set_readiness(*serving.borrow_and_update(), *lost.borrow_and_update());
            // `self` holds both senders.
            tokio::select! {
                _ = serving.changed() => {}
                _ = lost.changed() => {}
            }
        }
    }

    /// A server writes its record at every start.
    async fn announce_server_changes(&self) {
        loop {
            let mut watcher = self.records.watch(&members::key_of(""), 0);
            while let Some(WatchItem::Events { events, .. }) = watcher.next().await {
                if let Some(record) = events.last().and_then(|event| event.kv.as_ref()) {
                    self.tunnels.set_servers_revision(record.mod_revision.unsigned_abs());
                }
            }
            tokio::time::sleep(REWATCH_DELAY).await;
        }
    }
}
