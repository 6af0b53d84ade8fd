//! The cacher's list-and-watch loop, which keeps a watch cache in sync with storage.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/cacher/cacher.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use skiff_store_api::pb::mvccpb::event::EventType;
use skiff_store_api::pb::mvccpb::{Event, KeyValue};
use skiff_store_api::watch::{WatchItem, WatchSpec};
use tokio::sync::watch;

use super::node_index::NodeIndex;
use super::{Cache, Change};
use crate::error::{Error, Result};
use crate::offload;
use crate::storage::{ContinueToken, Stored, key_prefix, prefix_end};

/// Delay before relisting after a storage error.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Page size of the initial list.
pub(super) const PAGE_SIZE: usize = 1000;
/// Parsing a larger object would hold up the other tasks of a worker.
pub(super) const LARGE_BYTES: usize = 64 << 10;

/// Lists and watches until the cache is dropped.
pub(super) async fn run(cache: Arc<Cache>) {
    loop {
        let keys = cache.storage.watch_keys();
        let terminated = match fill(&cache).await {
            Ok(revision) => watch_from(&cache, revision, keys).await,
            Err(error) => Err(error),
        };
        if let Err(error) = terminated {
            let resource = cache.resource.qualified();
            if *cache.stop.borrow() {
                tracing::debug!(resource, %error, "watch cache lost its storage watch during shutdown");
            } else {
                tracing::warn!(resource, %error, "watch cache failed to list and watch; retrying");
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

pub(super) fn prefix(cache: &Cache) -> &str {
    cache.resource.storage.as_ref().map_or("", |storage| &storage.prefix)
}

async fn fill(cache: &Cache) -> Result<i64> {
    let (mut objects, mut unreadable) = (BTreeMap::new(), BTreeSet::new());
    let mut position = ContinueToken { start: String::new(), revision: 0 };
    let root = key_prefix(prefix(cache));
    loop {
        let mut page = cache.storage.page(prefix(cache), "", &position, PAGE_SIZE).await?;
        cache.convert(&mut page.pairs).await?;
        for kv in &page.pairs {
            match Stored::read(&cache.resource, kv) {
                Ok(object) => drop(objects.insert(key_of(&root, &kv.key), Arc::new(object))),
                Err(error) => {
                    report(cache, &error);
                    unreadable.insert(key_of(&root, &kv.key));
                }
            }
            // A page of large objects takes seconds to parse.
            if kv.value.len() > LARGE_BYTES {
                tokio::task::yield_now().await;
            }
        }
        match page.next {
            Some(next) => position = next,
            None => {
                // The list has taken the place of their events.
                *cache.pending.lock() = Default::default();
                let by_node = NodeIndex::new(&cache.resource, &objects);
                let mut state = cache.state.lock();
                state.fill(objects, page.revision);
                state.by_node = by_node;
                state.unreadable = unreadable;
                drop(state);
                cache.revision.send_replace(page.revision);
                return Ok(page.revision);
            }
        }
    }
}

fn report(cache: &Cache, error: &Error) {
    tracing::error!(%error, "failed to decode an object; it is omitted from lists and watches until it is deleted or readable");
    if let Some(caches) = cache.caches.upgrade() {
        caches.met_unreadable.store(true, Ordering::Release);
    }
}

fn key_of(root: &str, key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key);
    key.strip_prefix(root).unwrap_or(&key).to_owned()
}

/// The storage watch for the whole resource after a revision.
pub(super) fn spec(cache: &Cache, after: i64, prev_kv: bool) -> WatchSpec {
    let root = key_prefix(prefix(cache));
    WatchSpec {
        range_end: prefix_end(&root),
        key: root.into(),
        start_revision: after + 1,
        prev_kv,
        ..WatchSpec::default()
    }
}

/// Returns `Ok` when a relist is needed: after a compaction, or when new keys may decrypt unreadable objects.
async fn watch_from(cache: &Arc<Cache>, revision: i64, mut keys: watch::Receiver<()>) -> Result<()> {
    let mut watcher = cache.storage.watch(spec(cache, revision, false));
    loop {
        let item = tokio::select! {
            item = watcher.next() => item,
            Ok(()) = keys.changed() => {
                if cache.state.lock().unreadable.is_empty() {
                    continue;
                }
                return Ok(());
            }
            () = cache.progress_requested.notified() => {
                if let Some(revision) = watcher.progress() {
                    advance(cache, Vec::new(), revision);
                }
                continue;
            }
        };
        match item {
            Some(WatchItem::Events { revision, mut events }) => {
                cache.convert(pairs(&mut events)).await?;
                let is_large = pairs(&mut events).any(|kv| kv.value.len() > LARGE_BYTES);
                let changes = if is_large {
                    let cache = cache.clone();
                    tokio::task::spawn_blocking(move || read_large(&cache, &events))
                        .await
                        .map_err(Error::internal)?
                } else {
                    read(cache, &events)
                };
                advance(cache, changes, revision);
            }
            Some(WatchItem::Compacted { .. }) => return Ok(()),
            Some(WatchItem::Closed(error)) => return Err(error.into()),
            None => return Err(Error::internal("the storage watch was closed")),
        }
    }
}

/// The key-values in storage events.
pub(super) fn pairs(events: &mut [Event]) -> impl Iterator<Item = &mut KeyValue> {
    events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv))
}

/// Decodes storage events. The previous objects come from the cache or from earlier events of the batch.
fn read(cache: &Cache, events: &[Event]) -> Vec<(String, Change)> {
    let root = key_prefix(prefix(cache));
    let mut changes: Vec<(String, Change)> = Vec::with_capacity(events.len());
    let mut newest: BTreeMap<String, Option<Arc<Stored>>> = BTreeMap::new();
    for event in events {
        let key = key_of(&root, event.kv.as_ref().map_or(&[], |kv| &kv.key));
        let before = newest.get(&key).cloned();
        let before = before.unwrap_or_else(|| cache.state.lock().objects.get(&key).cloned());
        let written = event.kv.as_ref().filter(|_| event.r#type() == EventType::Put);
        let (change, error) = match written.and_then(|kv| cache.take_pending(kv)) {
            Some(after) => (Change { revision: after.revision, before, after: Some(Arc::new(after)) }, None),
            None => Change::read(&cache.resource, event, before),
        };
        match error {
            Some(error) => {
                report(cache, &error);
                cache.state.lock().unreadable.insert(key.clone());
            }
            None => drop(cache.state.lock().unreadable.remove(&key)),
        }
        if !change.is_empty() {
            newest.insert(key.clone(), change.after.clone());
            changes.push((key, change));
        }
    }
    changes
}

/// The same on a thread of its own, whose freed memory the watchers that decode the objects next cannot reuse.
fn read_large(cache: &Cache, events: &[Event]) -> Vec<(String, Change)> {
    let changes = read(cache, events);
    let values = events.iter().filter_map(|event| event.kv.as_ref()).map(|kv| &kv.value);
    if let Some(largest) = values.max_by_key(|value| value.len()) {
        offload::purge_after(offload::read_weight(largest));
    }
    changes
}

fn advance(cache: &Cache, changes: Vec<(String, Change)>, revision: i64) {
    let bytes: usize = changes.iter().map(|(_, change)| change.bytes()).sum();
    let mut state = cache.state.lock();
    let previous = state.revision;
    for (key, change) in &changes {
        state.by_node.apply(key, change);
        state.triggers.fire(change, previous);
    }
    state.advance(changes, revision, Instant::now());
    let revision = state.revision;
    drop(state);
    if let Some(caches) = cache.caches.upgrade() {
        caches.charge_history(bytes);
    }
    cache.revision.send_replace(revision);
}
