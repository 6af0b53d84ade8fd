//! The checkpoint in memory: the latest response to each read, kept current by the watches that pass. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;
use skiff_kube::Object;
use skiff_kube::api::storage::v1::CSINode;
use skiff_kube::core::{Node, Secret};
use skiff_kube::meta::ListMeta;

use super::key::{Key, TOKENS, Target, Verb};
use super::object::{Json, Received};
use super::pods;

/// How long an entry stays that is neither watched nor used by a pod. Time without a server does not count.
const UNUSED_TIMEOUT: Duration = Duration::from_secs(600);

/// By `NAMESPACE/NAME`.
pub(super) type Objects = BTreeMap<String, Json>;

#[derive(Default)]
struct Entry {
    /// `None` beyond the size limit, until it is listed again.
    objects: Option<Objects>,
    /// The resourceVersion that it has reached; `None` while it is that of an earlier run.
    revision: Option<u64>,
    /// Each watch holds a reference.
    watches: Arc<()>,
    unused: Duration,
}

/// The state of one watch. Several may feed an entry.
pub(super) struct Cursor {
    key: Key,
    revision: u64,
    _watch: Arc<()>,
}

pub(super) struct Cache {
    pub(super) own_pods: Key,
    entries: BTreeMap<Key, Entry>,
    /// The keys whose files are out of date.
    pub(super) dirty: BTreeSet<Key>,
    /// What the pods use; `None` after a change.
    used: Option<BTreeSet<Target>>,
}

pub(super) fn size(objects: &Objects) -> usize {
    objects.values().map(|json| json.get().len()).sum()
}

impl Cache {
    pub(super) fn new(node: &str, saved: Vec<(Key, Objects)>) -> Cache {
        let entries = saved
            .into_iter()
            .map(|(key, objects)| (key, Entry { objects: Some(objects), ..Entry::default() }));
        Cache { own_pods: Key::pods_of(node), entries: entries.collect(), dirty: BTreeSet::new(), used: None }
    }

    pub(super) fn objects(&self, key: &Key) -> Option<&Objects> {
        let of = |key: &Key| self.entries.get(key)?.objects.as_ref();
        of(key).or_else(|| of(&key.target.list()).filter(|_| key.verb == Verb::Get))
    }

    pub(super) fn decoded<'a, K: Object>(&'a self, key: &Key) -> impl Iterator<Item = K> + use<'a, K> {
        self.objects(key).into_iter().flatten().filter_map(|(_, json)| K::decode(json.get().as_bytes()).ok())
    }

    pub(super) fn get<K: Object>(&self, namespace: &str, name: &str) -> Option<K> {
        self.decoded(&Target::of::<K>(namespace, name).get()).next()
    }

    pub(super) fn all<K: Object>(&self) -> impl Iterator<Item = K> {
        self.entries.keys().filter(|key| key.target.is::<K>()).flat_map(|key| self.decoded(key))
    }

    /// Whether a server has provided an entry in this run.
    pub(super) fn is_live(&self, key: &Key) -> bool {
        self.entries.get(key).is_some_and(|entry| entry.revision.is_some())
    }

    /// The entries that are beyond the size limit.
    pub(super) fn evicted(&self) -> impl Iterator<Item = &Key> {
        self.entries.iter().filter(|(_, entry)| entry.objects.is_none()).map(|(key, _)| key)
    }

    fn changed(&mut self, key: &Key) {
        self.dirty.insert(key.clone());
        self.used.take_if(|_| *key == self.own_pods || key.verb == Verb::Get);
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if self.entries.remove(key).is_some() {
            self.changed(key);
        }
    }

    pub(super) fn record(&mut self, key: &Key, response: &[u8]) -> serde_json::Result<()> {
        #[derive(Deserialize)]
        struct List<'a> {
            metadata: ListMeta,
            #[serde(borrow)]
            items: Option<Vec<&'a RawValue>>,
        }
        let (items, revision) = match key.verb {
            Verb::List(_) => {
                let List { metadata, items } = serde_json::from_slice(response)?;
                let items = items.into_iter().flatten().map(|item| item.get().as_bytes()).collect();
                (items, metadata.resource_version.and_then(|version| version.parse().ok()))
            }
            // The kubelet's watch is more current.
            Verb::Get if key.target.is::<Node>() => return Ok(()),
            Verb::Get | Verb::Token(_) => (vec![response], None),
        };
        let parse =
            |json| Received::parse(json, key, &self.own_pods).map(|object| (object.name, object.json));
        let objects: Objects = items.into_iter().map(parse).collect::<Result<_, _>>()?;
        let entry = self.entries.entry(key.clone()).or_default();
        let is_same = entry.objects.as_ref().is_some_and(|old| {
            old.values().map(|json| json.get()).eq(objects.values().map(|json| json.get()))
        });
        (entry.objects, entry.revision, entry.unused) = (Some(objects), revision.or(Some(0)), Duration::ZERO);
        if !is_same {
            self.changed(key);
        }
        Ok(())
    }

    pub(super) fn watch(&self, key: Key, revision: u64) -> Cursor {
        let watches = self.entries.get(&key).map(|entry| entry.watches.clone());
        Cursor { key, revision, _watch: watches.unwrap_or_default() }
    }

    /// Applies a line of a watch. An entry that would miss an event is removed.
    pub(super) fn record_event(&mut self, cursor: &mut Cursor, line: &[u8]) {
        if self.try_record_event(cursor, line).is_err() {
            self.remove(&cursor.key);
        }
    }

    fn try_record_event(&mut self, cursor: &mut Cursor, line: &[u8]) -> serde_json::Result<()> {
        #[derive(Deserialize)]
        struct Event<'a> {
            r#type: &'a str,
            #[serde(borrow)]
            object: &'a RawValue,
        }
        let event: Event<'_> = serde_json::from_slice(line)?;
        let new = Received::parse(event.object.get().as_bytes(), &cursor.key, &self.own_pods)?;
        let covered = std::mem::replace(&mut cursor.revision, new.revision)..=new.revision;
        let Some(Entry { objects: Some(objects), revision: Some(revision), .. }) =
            self.entries.get_mut(&cursor.key)
        else {
            return Ok(());
        };
        // Otherwise another watch has delivered this event, or has yet to deliver earlier ones.
        if !covered.contains(revision) {
            return Ok(());
        }
        *revision = new.revision;
        let is_changed = match event.r#type {
            "ADDED" | "MODIFIED" => {
                objects.insert(new.name, new.json.clone()).is_none_or(|old| old.get() != new.json.get())
            }
            "DELETED" => objects.remove(&new.name).is_some(),
            _ => false,
        };
        if is_changed {
            self.changed(&cursor.key);
        }
        Ok(())
    }

    /// The Secrets that pods name and that nothing has read, such as the pull secrets of running pods.
    pub(super) fn missing_secrets(&self) -> BTreeSet<Target> {
        let is_missing = |target: &&Target| target.is::<Secret>() && !self.is_live(&target.list());
        self.used.iter().flatten().filter(is_missing).cloned().collect()
    }

    /// Removes what is no longer needed; Secrets and tokens at once.
    pub(super) fn collect_garbage(&mut self, elapsed: Duration) {
        if !self.is_live(&self.own_pods) {
            return;
        }
        let used = self.used.take().unwrap_or_else(|| pods::used(self));
        self.entries.retain(|key, entry| {
            let target = &key.target;
            if used.contains(target) || Arc::strong_count(&entry.watches) > 1 || target.is::<CSINode>() {
                entry.unused = Duration::ZERO;
                return true;
            }
            entry.unused += elapsed;
            let stays = entry.unused < UNUSED_TIMEOUT && !target.is::<Secret>() && target.resource != TOKENS;
            if !stays {
                self.dirty.insert(key.clone());
            }
            stays
        });
        self.used = Some(used);
    }

    /// Limits the lists to `max_bytes`, and likewise the single objects. The namespace with the most bytes loses its
    /// largest entry first.
    pub(super) fn enforce_limit(&mut self, max_bytes: usize) {
        for lists in [true, false] {
            let mut namespaces = BTreeMap::<&str, (usize, Vec<_>)>::new();
            for (key, entry) in self.entries.iter_mut().filter(|(key, _)| key.target.name.is_empty() == lists)
            {
                let bytes = entry.objects.as_ref().map_or(0, size);
                let (sum, entries) = namespaces.entry(&key.target.namespace).or_default();
                *sum += bytes;
                entries.push((bytes, key, entry));
            }
            namespaces.values_mut().for_each(|(_, entries)| entries.sort_by_key(|(bytes, ..)| *bytes));
            while namespaces.values().map(|(sum, _)| sum).sum::<usize>() > max_bytes
                && let Some((sum, entries)) = namespaces.values_mut().max_by_key(|(sum, _)| *sum)
                && let Some((bytes, key, entry)) = entries.pop()
            {
                (*sum, entry.objects) = (*sum - bytes, None);
                self.dirty.insert(key.clone());
            }
        }
    }

    /// What the file of a key must hold.
    pub(super) fn stored(&self, key: &Key) -> Option<Objects> {
        self.entries.get(key)?.objects.clone()
    }
}
