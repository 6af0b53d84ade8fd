//! Bounds the records of each namespace, and with them its share of memory and of the saved copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skiff_kube::ObjectKey;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::Service;
use skiff_kube::shared_informer::Changes;

/// The ports of a namespace's Services; likewise the addresses and ports of its EndpointSlices.
pub(crate) const MAX_PER_NAMESPACE: usize = 100_000;

pub(crate) fn service_cost(service: &Service) -> usize {
    service.spec.as_ref().and_then(|spec| spec.ports.as_ref()).map_or(0, Vec::len).max(1)
}

pub(crate) fn slice_cost(slice: &EndpointSlice) -> usize {
    let addresses: usize = slice.endpoints.iter().flatten().map(|endpoint| endpoint.addresses.len()).sum();
    (addresses + slice.ports.as_ref().map_or(0, Vec::len)).max(1)
}

/// The quota for one kind.
pub(crate) struct Quota<K> {
    cost: fn(&K) -> usize,
    costs: BTreeMap<ObjectKey, usize>,
    namespaces: BTreeMap<String, Usage<K>>,
}

struct Usage<K> {
    used: usize,
    /// What does not fit, the cheapest first.
    waiting: BTreeMap<(usize, ObjectKey), Arc<K>>,
}

impl<K> Quota<K> {
    pub(crate) fn new(cost: fn(&K) -> usize) -> Quota<K> {
        Quota { cost, costs: BTreeMap::new(), namespaces: BTreeMap::new() }
    }

    /// Makes a deletion of each change that does not fit, and returns those objects. Adds earlier ones that now fit.
    pub(crate) fn admit(&mut self, changes: &mut Changes<K>) -> Vec<Arc<K>> {
        let (mut offered, mut touched) = (BTreeMap::new(), BTreeSet::new());
        for (key, object) in changes.iter_mut() {
            let unused = || Usage { used: 0, waiting: BTreeMap::new() };
            let usage = self.namespaces.entry(key.namespace.clone()).or_insert_with(unused);
            let held =
                self.costs.remove(key).filter(|cost| usage.waiting.remove(&(*cost, key.clone())).is_none());
            usage.used -= held.unwrap_or(0);
            touched.insert(key.namespace.clone());
            let Some(new) = object.clone() else { continue };
            let cost = (self.cost)(&new);
            self.costs.insert(key.clone(), cost);
            if held.is_some() && usage.used + cost <= MAX_PER_NAMESPACE {
                usage.used += cost;
            } else {
                *object = None;
                usage.waiting.insert((cost, key.clone()), new.clone());
                offered.insert(key.clone(), new);
            }
        }
        for namespace in touched {
            let Some(usage) = self.namespaces.get_mut(&namespace) else { continue };
            while let Some(next) =
                usage.waiting.first_entry().filter(|next| usage.used + next.key().0 <= MAX_PER_NAMESPACE)
            {
                let ((cost, key), object) = next.remove_entry();
                usage.used += cost;
                offered.remove(&key);
                changes.insert(key, Some(object));
            }
            if usage.used == 0 && usage.waiting.is_empty() {
                self.namespaces.remove(&namespace);
            }
        }
        offered.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_does_not_fit_waits_for_room_in_its_own_namespace() {
        let mut quota = Quota::new(|percent: &usize| percent * MAX_PER_NAMESPACE / 100);
        let mut set = |namespace: &str, name: &str, percent: Option<usize>| {
            let mut changes = Changes::from([(ObjectKey::new(namespace, name), percent.map(Arc::new))]);
            let refused = quota.admit(&mut changes).len();
            (
                changes
                    .into_iter()
                    .filter_map(|(key, object)| object.and(Some(key.name)))
                    .collect::<String>(),
                refused,
            )
        };
        for (namespace, name, percent, admitted, refused) in [
            ("team", "a", Some(70), "a", 0),
            ("team", "b", Some(40), "", 1),
            ("team", "c", Some(10), "c", 0),
            ("shop", "a", Some(100), "a", 0),
            ("team", "a", Some(71), "a", 0),
            ("team", "a", Some(101), "b", 1),
            ("team", "a", None, "", 0),
            ("team", "d", Some(50), "d", 0),
            ("team", "e", Some(1), "", 1),
        ] {
            assert_eq!(set(namespace, name, percent), (admitted.to_owned(), refused), "{name} {percent:?}");
        }
    }
}
