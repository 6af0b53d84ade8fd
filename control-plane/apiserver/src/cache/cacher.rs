//! Keeps a cache as the store is: a list, then one watch from there on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_store::pb::mvccpb::{Event, KeyValue};
use skiff_store::watch::{WatchItem, WatchSpec};
use tokio::sync::watch;

use super::{Cache, Change};
use crate::error::{Error, Result};
use crate::storage::{ContinueToken, Stored, key_prefix, prefix_end};

/// Pause before another attempt, after a store that did not answer.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Objects that are read at once.
const PAGE_SIZE: usize = 1000;
/// Bytes of an object after which other tasks get their turn.
const YIELD_BYTES: usize = 64 << 10;

/// Runs for as long as the cache is used.
pub(super) async fn run(cache: Arc<Cache>) {
    loop {
        let keys = cache.storage.watch_keys();
        let terminated = match fill(&cache).await {
            Ok(revision) => watch_from(&cache, revision, keys).await,
            Err(error) => Err(error),
        };
        if let Err(error) = terminated {
            tracing::warn!(resource = cache.resource.qualified(), %error, "cannot follow a resource; it is tried again");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

fn prefix(cache: &Cache) -> &str {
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
            if kv.value.len() > YIELD_BYTES {
                tokio::task::yield_now().await;
            }
        }
        match page.next {
            Some(next) => position = next,
            None => {
                let mut state = cache.state.lock();
                state.fill(objects, page.revision);
                state.unreadable = unreadable;
                drop(state);
                cache.revision.send_replace(page.revision);
                return Ok(page.revision);
            }
        }
    }
}

fn report(cache: &Cache, error: &Error) {
    tracing::error!(%error, "an object is left out of lists and watches until it is deleted or can be read");
    if let Some(caches) = cache.caches.upgrade() {
        caches.met_unreadable.store(true, Ordering::Release);
    }
}

fn key_of(root: &str, key: &[u8]) -> String {
    let key = String::from_utf8_lossy(key);
    key.strip_prefix(root).unwrap_or(&key).to_owned()
}

/// What to watch for a resource: all of it after a revision.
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

/// Ends where the store has forgotten what comes next, or where new keys may open what is unreadable: then it is
/// listed again.
async fn watch_from(cache: &Cache, revision: i64, mut keys: watch::Receiver<()>) -> Result<()> {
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
                let changes = read(cache, &events);
                advance(cache, changes, revision);
            }
            Some(WatchItem::Compacted { .. }) => return Ok(()),
            Some(WatchItem::Closed(error)) => return Err(error.into()),
            None => return Err(Error::internal("a watch has ended")),
        }
    }
}

/// The objects in the store's events.
pub(super) fn pairs(events: &mut [Event]) -> impl Iterator<Item = &mut KeyValue> {
    events.iter_mut().flat_map(|event| event.kv.iter_mut().chain(&mut event.prev_kv))
}

/// The changes in the store's events. The objects before are in the cache, or in the same events.
fn read(cache: &Cache, events: &[Event]) -> Vec<(String, Change)> {
    let root = key_prefix(prefix(cache));
    let mut changes: Vec<(String, Change)> = Vec::with_capacity(events.len());
    let mut newest: BTreeMap<String, Option<Arc<Stored>>> = BTreeMap::new();
    for event in events {
        let key = key_of(&root, event.kv.as_ref().map_or(&[], |kv| &kv.key));
        let before = newest.get(&key).cloned();
        let before = before.unwrap_or_else(|| cache.state.lock().objects.get(&key).cloned());
        let (change, error) = Change::read(&cache.resource, event, before);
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

fn advance(cache: &Cache, changes: Vec<(String, Change)>, revision: i64) {
    let mut state = cache.state.lock();
    state.advance(changes, revision);
    let revision = state.revision;
    drop(state);
    cache.revision.send_replace(revision);
}
