//! A datastore watch that decrypts its events.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/etcd3/watcher.go`.

use skiff_store_api::watch::{WatchItem, WatchSpec, Watcher};

use super::Storage;

/// A datastore watch that decrypts its events.
pub(crate) struct Watch {
    storage: Storage,
    watcher: Watcher,
}

impl Storage {
    /// Starts a watch on the datastore.
    pub(crate) fn watch(&self, spec: WatchSpec) -> Watch {
        Watch { storage: self.clone(), watcher: self.store.watch(spec) }
    }
}

impl Watch {
    /// As [`Watcher::next`].
    pub(crate) async fn next(&mut self) -> Option<WatchItem> {
        let mut item = self.watcher.next().await;
        if let Some(WatchItem::Events { events, .. }) = &mut item {
            for event in events {
                event.kv.iter_mut().chain(&mut event.prev_kv).for_each(|kv| self.storage.decrypt_value(kv));
            }
        }
        item
    }

    /// As [`Watcher::progress`].
    pub(crate) fn progress(&self) -> Option<i64> {
        self.watcher.progress()
    }
}
