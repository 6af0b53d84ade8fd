//! A watch on one name or one node, which sleeps through the changes of all others. Every kubelet has such watches, so
//! waking them all for each write would be quadratic.
//!
//! Upstream: `indexedWatchers` in `k8s.io/apiserver/pkg/storage/cacher`.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tokio::sync::watch;

use super::{Cache, CacheWatcher, Change, WatchBatch};
use crate::error::Result;

/// Set when a trigger fires, to the revision up to which no change concerned it.
type Fired = Option<i64>;

/// What the parked watchers wait for, by the index of a selectable field and its value.
#[derive(Default)]
pub(super) struct Triggers(BTreeMap<usize, HashMap<Box<str>, watch::Sender<Fired>>>);

impl Triggers {
    /// Wakes the watchers that a change may concern. `revision` is the cache's before the change.
    pub(super) fn fire(&mut self, change: &Change, revision: i64) {
        for (field, by_value) in &mut self.0 {
            for object in change.before.iter().chain(&change.after) {
                if let Some(trigger) = object.fields().get(*field).and_then(|value| by_value.remove(value)) {
                    trigger.send_replace(Some(revision));
                }
            }
        }
    }

    pub(super) fn fire_all(&mut self, revision: i64) {
        for trigger in std::mem::take(&mut self.0).into_values().flat_map(HashMap::into_values) {
            trigger.send_replace(Some(revision));
        }
    }

    #[cfg(test)]
    pub(super) fn count(&self) -> usize {
        self.0.values().map(HashMap::len).sum()
    }
}

/// A [`CacheWatcher`] that may omit the changes of objects in which a field has another value.
pub(crate) struct IndexedWatcher {
    cache: Arc<Cache>,
    watcher: CacheWatcher,
    /// The position of `watcher`.
    seen: i64,
    /// The field and its value; without them nothing is omitted.
    term: Option<(usize, Box<str>)>,
    parked: Option<watch::Receiver<Fired>>,
    wants_progress: bool,
}

impl IndexedWatcher {
    pub(crate) fn new(cache: Arc<Cache>, after: i64, term: Option<(usize, &str)>) -> IndexedWatcher {
        let (watcher, term) = (cache.watch(after), term.map(|(field, value)| (field, Box::from(value))));
        IndexedWatcher { cache, watcher, seen: after, term, parked: None, wants_progress: false }
    }

    pub(crate) fn cache(&self) -> &Cache {
        &self.cache
    }

    /// As [`CacheWatcher::request_progress`].
    pub(crate) fn request_progress(&mut self) {
        self.wants_progress = true;
        self.watcher.request_progress();
    }

    /// As [`CacheWatcher::next`]. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<WatchBatch> {
        if !self.wants_progress {
            self.park();
            if let Some(trigger) = &mut self.parked {
                let _ = trigger.wait_for(Option::is_some).await;
            }
        }
        if let Some(revision) = self.unpark().filter(|revision| *revision > self.seen) {
            (self.watcher, self.seen) = (self.cache.watch(revision), revision);
            if std::mem::take(&mut self.wants_progress) {
                return Ok(WatchBatch { changes: Vec::new(), revision });
            }
        }
        let batch = self.watcher.next().await?;
        (self.seen, self.wants_progress) = (batch.revision, false);
        Ok(batch)
    }

    /// Subscribes to the trigger, if every change so far has been delivered.
    fn park(&mut self) {
        let (Some((field, value)), None) = (&self.term, &self.parked) else { return };
        let mut state = self.cache.state.lock();
        if state.revision <= self.seen && !self.cache.is_terminated() {
            let trigger = state.triggers.0.entry(*field).or_default().entry(value.clone());
            self.parked = Some(trigger.or_insert_with(|| watch::Sender::new(None)).subscribe());
            // Closes a watch on the datastore's history, which nothing would read.
            self.watcher = self.cache.watch(self.seen);
        }
    }

    /// Unsubscribes; returns the revision up to which no change concerned this watcher.
    fn unpark(&mut self) -> Option<i64> {
        let (trigger, (field, value)) = (self.parked.take()?, self.term.as_ref()?);
        let mut state = self.cache.state.lock();
        let fired = *trigger.borrow();
        drop(trigger);
        if let Some(by_value) = state.triggers.0.get_mut(field)
            && by_value.get(value).is_some_and(watch::Sender::is_closed)
        {
            by_value.remove(value);
        }
        Some(fired.unwrap_or(state.revision))
    }
}

impl Drop for IndexedWatcher {
    fn drop(&mut self) {
        self.unpark();
    }
}
