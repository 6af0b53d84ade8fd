//! A datastore watch that decrypts its events.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/etcd3/watcher.go`.

use skiff_store_api::pb::mvccpb::KeyValue;
use skiff_store_api::watch::{WatchItem, WatchSpec, Watcher};
use tokio::task::JoinHandle;

use super::Storage;
use super::encryption_at_rest::needs_kms;

/// A datastore watch that decrypts its events.
pub(crate) struct Watch {
    storage: Storage,
    watcher: Watcher,
    state: State,
}

enum State {
    Watching,
    /// Events wait for a KMS plugin: in a task, since [`Watch::next`] may be cancelled.
    Decrypting(JoinHandle<Option<WatchItem>>),
    /// The plugin has failed.
    Closed,
}

impl Storage {
    /// Starts a watch on the datastore.
    pub(crate) fn watch(&self, spec: WatchSpec) -> Watch {
        Watch { storage: self.clone(), watcher: self.store.watch(spec), state: State::Watching }
    }
}

impl Watch {
    /// As [`Watcher::next`].
    pub(crate) async fn next(&mut self) -> Option<WatchItem> {
        if matches!(self.state, State::Watching) {
            let mut item = self.watcher.next().await?;
            if !values(&mut item).any(|kv| needs_kms(kv)) {
                values(&mut item).for_each(|kv| self.storage.decrypt_value(kv));
                return Some(item);
            }
            self.state = State::Decrypting(tokio::spawn(decrypt(self.storage.clone(), item)));
        }
        let State::Decrypting(task) = &mut self.state else { return None };
        let item = task.await.ok().flatten();
        self.state = if item.is_some() { State::Watching } else { State::Closed };
        item
    }

    /// As [`Watcher::progress`].
    pub(crate) fn progress(&self) -> Option<i64> {
        self.watcher.progress().filter(|_| matches!(self.state, State::Watching))
    }
}

fn values(item: &mut WatchItem) -> impl Iterator<Item = &mut KeyValue> {
    let events = match item {
        WatchItem::Events { events, .. } => Some(events),
        _ => None,
    };
    events.into_iter().flatten().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv))
}

async fn decrypt(storage: Storage, mut item: WatchItem) -> Option<WatchItem> {
    let pairs: Vec<&mut KeyValue> = values(&mut item).collect();
    for kv in pairs {
        if let Err(error) = storage.decrypt(kv).await {
            tracing::warn!(%error, "failed to decrypt a watch event; closing the watch");
            return None;
        }
    }
    Some(item)
}
