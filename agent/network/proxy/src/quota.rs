//! Divides the entries that a node has memory for among namespaces, by max-min fairness: a namespace is cut only
//! while no other may have more. Upstream has no such limit.

use std::collections::BTreeMap;

use skiff_kube::ObjectKey;

/// Bytes of the process's memory limit for each entry. Most of an entry's cost is in nft, during a full sync.
const MEMORY_PER_ENTRY: u64 = 16 << 10;
const MIN_ENTRIES: usize = 32_768;
/// A full sync must end within nft's timeout.
const MAX_ENTRIES: usize = 300_000;

/// The entries of all Services in both families.
pub(crate) fn node_limit() -> usize {
    skiff_kube::memory::budget(MEMORY_PER_ENTRY, MIN_ENTRIES, MAX_ENTRIES)
}

/// Why a Service is not admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Excess {
    pub(crate) entries: usize,
    /// Its namespace's.
    pub(crate) share: usize,
    pub(crate) limit: usize,
}

/// What each Service needs, and which ones do not get it.
#[derive(Default)]
pub(crate) struct Quota {
    /// Entries and creationTimestamp, which is the order of admission within a namespace.
    demands: BTreeMap<ObjectKey, (usize, i64)>,
    total: u64,
    denied: BTreeMap<ObjectKey, Excess>,
    /// The limit that `denied` is current for.
    balanced: Option<usize>,
}

impl Quota {
    pub(crate) fn set(&mut self, service: &ObjectKey, entries: usize, created: i64) {
        let new = (entries > 0).then_some((entries, created));
        let old = match new {
            Some(new) => self.demands.insert(service.clone(), new),
            None => self.demands.remove(service),
        };
        if old != new {
            self.total = self.total + entries as u64 - old.map_or(0, |(entries, _)| entries as u64);
            self.balanced = None;
        }
    }

    pub(crate) fn entries(&self, service: &ObjectKey) -> usize {
        self.demands.get(service).map_or(0, |(entries, _)| *entries)
    }

    pub(crate) fn excess(&self, service: &ObjectKey) -> Option<Excess> {
        self.denied.get(service).copied()
    }

    /// Gives the Services that were admitted and are not, or the reverse.
    pub(crate) fn balance(&mut self, limit: usize) -> Vec<ObjectKey> {
        if self.balanced.replace(limit) == Some(limit) {
            return Vec::new();
        }
        let denied = if self.total > limit as u64 { self.deny(limit) } else { BTreeMap::new() };
        let (old, new) = (std::mem::replace(&mut self.denied, denied), &self.denied);
        let all = old.keys().chain(new.keys());
        all.filter(|key| old.contains_key(key) != new.contains_key(key)).cloned().collect()
    }

    fn deny(&self, limit: usize) -> BTreeMap<ObjectKey, Excess> {
        let mut services: Vec<_> = self.demands.iter().map(|(key, demand)| (*demand, key)).collect();
        let mut namespaces: Vec<_> = services.chunk_by_mut(|a, b| a.1.namespace == b.1.namespace).collect();
        namespaces.sort_by_cached_key(|all| all.iter().map(|((entries, _), _)| *entries as u64).sum::<u64>());
        let (mut free, count, mut denied) = (limit, namespaces.len(), BTreeMap::new());
        for (index, services) in namespaces.into_iter().enumerate() {
            let (share, mut used) = (free / (count - index), 0);
            services.sort_unstable();
            for &((entries, _), key) in &*services {
                if entries <= share - used {
                    used += entries;
                } else {
                    denied.insert(key.clone(), Excess { entries, share, limit });
                }
            }
            free -= used;
        }
        denied
    }
}
