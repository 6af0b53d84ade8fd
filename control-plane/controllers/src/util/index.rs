//! An index over a watch cache that a controller's event handler maintains.
//!
//! It lags behind the cache, so what it names is read from the cache again. A relist reports no deletions: a
//! controller clears its indexes in `watches`. Upstream: `cache.Indexer`.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use skiff_kube::ObjectKey;

/// The keys of objects by an indexed value.
pub(crate) struct Index<V>(Mutex<BTreeMap<V, BTreeSet<ObjectKey>>>);

impl<V> Default for Index<V> {
    fn default() -> Self {
        Index(Mutex::default())
    }
}

impl<V: Ord + Clone> Index<V> {
    /// Moves an object from its old values to its new ones.
    pub(crate) fn update(&self, object: &ObjectKey, old: &[V], new: &[V]) {
        let mut index = self.0.lock();
        for value in old {
            if let Some(objects) = index.get_mut(value)
                && objects.remove(object)
                && objects.is_empty()
            {
                index.remove(value);
            }
        }
        for value in new {
            index.entry(value.clone()).or_default().insert(object.clone());
        }
    }

    pub(crate) fn get(&self, value: &V) -> Vec<ObjectKey> {
        self.0.lock().get(value).into_iter().flatten().cloned().collect()
    }

    /// The values that any object has.
    pub(crate) fn values(&self) -> Vec<V> {
        self.0.lock().keys().cloned().collect()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
