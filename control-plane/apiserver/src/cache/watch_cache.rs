//! The contents of a watch cache: the current objects and the recent event history.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/cacher/watch_cache.go`.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Change;
use super::indexed_watcher::Triggers;
use super::indexer::Indexes;
use super::node_index::NodeIndex;
use crate::storage::Stored;

/// Limits on the event history, in events for each cache and in bytes for all together.
const MAX_CHANGES: usize = 4096;
const MAX_BYTES: usize = 8 << 20;
/// The bytes are also at most this fraction of the process's memory.
const MEMORY_DIVISOR: u64 = 128;
/// Older events are evicted, but for the newest [`MIN_CHANGES`], so that memory follows the rate of writes and not
/// their total. Upstream: `DefaultEventFreshDuration` and `defaultLowerBoundCapacity`.
const MAX_AGE: Duration = Duration::from_secs(75);
const MIN_CHANGES: usize = 100;

pub(super) fn history_budget() -> usize {
    skiff_kube::memory::budget(MEMORY_DIVISOR, MAX_BYTES / 4, MAX_BYTES)
}

/// Objects by key, and the recent event history.
#[derive(Default)]
pub(super) struct State {
    pub(super) objects: BTreeMap<String, Arc<Stored>>,
    /// Their size, in all and by namespace.
    pub(super) object_bytes: usize,
    pub(super) namespace_bytes: HashMap<String, usize>,
    /// Index from a controller's UID to the keys of the objects that it controls.
    controlled: HashMap<Box<str>, BTreeSet<String>>,
    /// The revision that the cache has reached.
    pub(super) revision: i64,
    /// Every change after `oldest`, in order, with the time of its arrival and the bytes that it counts for.
    changes: VecDeque<(Instant, usize, Arc<Change>)>,
    pub(super) oldest: i64,
    bytes: usize,
    /// The keys of unreadable objects, which are not in `objects`.
    pub(super) unreadable: BTreeSet<String>,
    pub(super) by_node: NodeIndex,
    pub(super) indexes: Indexes,
    pub(super) triggers: Triggers,
}

impl State {
    /// Replaces the contents with a list at a revision.
    pub(super) fn fill(&mut self, objects: BTreeMap<String, Arc<Stored>>, revision: i64) {
        self.wake_parked();
        *self = State { revision, oldest: revision, ..State::default() };
        for (key, object) in objects {
            self.set(key, Some(object));
        }
    }

    /// Wakes every parked watcher, when changes may be missed from here on.
    pub(super) fn wake_parked(&mut self) {
        self.triggers.fire_all(self.revision);
    }

    /// Inserts, replaces or removes an object.
    fn set(&mut self, key: String, object: Option<Arc<Stored>>) {
        let uid = |object: &Option<Arc<Stored>>| -> Option<Box<str>> {
            object.as_ref()?.controller().map(|controller| controller.uid.clone())
        };
        let (now, added) = (uid(&object), object.as_deref().map_or(0, Stored::bytes));
        let old = match object.clone() {
            Some(object) => self.objects.insert(key.clone(), object),
            None => self.objects.remove(&key),
        };
        self.indexes.update(old.as_ref(), object.as_ref());
        self.count_bytes(&key, added, old.as_deref().map_or(0, Stored::bytes));
        let before = uid(&old);
        if before == now {
            return;
        }
        if let Some(before) = before
            && let Some(keys) = self.controlled.get_mut(&before)
        {
            keys.remove(&key);
            if keys.is_empty() {
                self.controlled.remove(&before);
            }
        }
        if let Some(now) = now {
            self.controlled.entry(now).or_default().insert(key);
        }
    }

    fn count_bytes(&mut self, key: &str, added: usize, removed: usize) {
        self.object_bytes = self.object_bytes + added - removed;
        let Some((namespace, _)) = key.split_once('/').filter(|_| added != removed) else { return };
        let bytes = self.namespace_bytes.entry(namespace.to_owned()).or_default();
        *bytes = *bytes + added - removed;
        if *bytes == 0 {
            self.namespace_bytes.remove(namespace);
        }
    }

    /// The objects of a namespace; all if it is empty.
    pub(super) fn within(&self, namespace: &str) -> Vec<Arc<Stored>> {
        if namespace.is_empty() {
            return self.objects.values().cloned().collect();
        }
        let (first, end) = (format!("{namespace}/"), format!("{namespace}0"));
        self.objects.range(first..end).map(|(_, object)| object.clone()).collect()
    }

    /// The objects whose controller has this UID.
    pub(super) fn controlled(&self, uid: &str) -> Vec<Arc<Stored>> {
        let keys = self.controlled.get(uid).into_iter().flatten();
        keys.filter_map(|key| self.objects.get(key).cloned()).collect()
    }

    /// Applies the changes up to a revision, and evicts the oldest history.
    pub(super) fn advance(&mut self, changes: Vec<(String, Change)>, revision: i64, now: Instant) {
        let max_bytes = history_budget();
        for (key, change) in changes {
            self.set(key, change.after.clone());
            // Two changes of any size fit: one that is evicted as it arrives sends every watcher to the datastore.
            let bytes = change.bytes().min(max_bytes / 5 * 2);
            self.bytes += bytes;
            self.changes.push_back((now, bytes, Arc::new(change)));
        }
        self.revision = self.revision.max(revision);
        while let Some((arrived, ..)) = self.changes.front() {
            let is_stale = self.changes.len() > MIN_CHANGES && now.duration_since(*arrived) > MAX_AGE;
            if !is_stale && self.changes.len() <= MAX_CHANGES && self.bytes <= max_bytes {
                break;
            }
            self.evict_revision();
        }
    }

    /// Evicts all changes of the oldest revision; returns their bytes.
    pub(super) fn evict_revision(&mut self) -> usize {
        let Some(first) = self.changes.front().map(|(.., change)| change.revision) else { return 0 };
        let before = self.bytes;
        while let Some((_, bytes, _)) = self.changes.pop_front_if(|(.., change)| change.revision == first) {
            self.bytes = self.bytes.saturating_sub(bytes);
        }
        self.oldest = first;
        before - self.bytes
    }

    pub(super) fn history_bytes(&self) -> usize {
        self.bytes
    }

    /// When the oldest change in the history arrived.
    pub(super) fn first_arrival(&self) -> Option<Instant> {
        self.changes.front().map(|(arrived, ..)| *arrived)
    }

    /// About `limit` changes after a revision, never splitting a revision; and the revision up to which they are
    /// complete.
    pub(super) fn after(&self, revision: i64, about: usize) -> (Vec<Arc<Change>>, i64) {
        let start = self.changes.partition_point(|(.., change)| change.revision <= revision);
        let mut taken: Vec<Arc<Change>> = Vec::new();
        for (.., change) in self.changes.range(start..) {
            match taken.last() {
                Some(last) if taken.len() >= about && last.revision != change.revision => {
                    let upto = last.revision;
                    return (taken, upto);
                }
                _ => taken.push(change.clone()),
            }
        }
        (taken, self.revision.max(revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_history_is_evicted_but_for_the_newest_changes() {
        let changes = |revisions: std::ops::RangeInclusive<i64>| -> Vec<_> {
            revisions
                .map(|revision| (String::new(), Change { revision, before: None, after: None }))
                .collect()
        };
        let (mut state, start) = (State::default(), Instant::now());
        state.advance(changes(1..=300), 300, start);
        state.advance(changes(301..=500), 500, start + MAX_AGE);
        assert_eq!((state.oldest, state.changes.len()), (0, 500));

        state.advance(Vec::new(), 501, start + MAX_AGE + Duration::from_secs(1));
        assert_eq!((state.oldest, state.changes.len()), (300, 200));

        state.advance(Vec::new(), 502, start + 10 * MAX_AGE);
        assert_eq!((state.oldest, state.changes.len()), (400, MIN_CHANGES));
        assert_eq!(state.bytes, MIN_CHANGES * size_of::<Change>());
    }
}
