//! The devices of the cluster by pool, and what is left of them. Upstream: `GatherPools` and `AllocatedState` in
//! `k8s.io/dynamic-resource-allocation/structured`.

use std::collections::{BTreeMap, HashMap, HashSet};

use skiff_cel::DeviceValue;
use skiff_kube::api::resource::v1::{
    Device, DeviceAttribute, DeviceRequestAllocationResult, ResourceSliceSpec,
};
use skiff_kube::core::NodeSelector;
use skiff_kube::quantity::nanos;
use skiff_kube::resourceclaim;
use skiff_kube::scheduling::nodeaffinity::term_matches;

use super::DeviceCache;
use crate::framework::NodeInfo;

/// Amounts in billionths, by counter set and counter.
type Counters<'a> = BTreeMap<(&'a str, &'a str), i128>;

pub(super) struct Pool<'a> {
    pub(super) devices: Vec<PoolDevice<'a>>,
    pub(super) free_counters: Counters<'a>,
    /// All its slices are published, and no two devices have one name.
    pub(super) is_usable: bool,
}

pub(super) struct PoolDevice<'a> {
    pub(super) slice: &'a ResourceSliceSpec,
    pub(super) spec: &'a Device,
    /// Its allocations, except those with admin access.
    pub(super) users: Vec<&'a DeviceRequestAllocationResult>,
    pub(super) counters: Counters<'a>,
}

pub(super) fn selects(selector: &NodeSelector, node: &NodeInfo) -> bool {
    selector.node_selector_terms.iter().any(|term| term_matches(term, node))
}

fn value(attribute: &DeviceAttribute) -> Option<DeviceValue<'_>> {
    (attribute.bool.map(DeviceValue::Bool))
        .or(attribute.int.map(DeviceValue::Int))
        .or(attribute.string.as_deref().map(DeviceValue::String))
        .or(attribute.version.as_deref().map(DeviceValue::Version))
}

impl<'a> PoolDevice<'a> {
    pub(super) fn node_name(&self) -> Option<&'a str> {
        [&self.slice.node_name, &self.spec.node_name]
            .into_iter()
            .flatten()
            .map(String::as_str)
            .find(|name| !name.is_empty())
    }

    pub(super) fn node_selector(&self) -> Option<&'a NodeSelector> {
        self.slice.node_selector.as_ref().or(self.spec.node_selector.as_ref())
    }

    pub(super) fn is_on(&self, node: &NodeInfo) -> bool {
        self.node_name() == Some(node.name.as_str())
            || [self.slice.all_nodes, self.spec.all_nodes].contains(&Some(true))
            || self.node_selector().is_some_and(|selector| selects(selector, node))
    }

    pub(super) fn is_shareable(&self) -> bool {
        self.spec.allow_multiple_allocations == Some(true)
    }

    /// A name without the domain, if that is the driver's.
    pub(super) fn short<'n>(&self, name: &'n str) -> &'n str {
        name.split_once('/')
            .filter(|(domain, _)| *domain == self.slice.driver)
            .map_or(name, |(_, short)| short)
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&'a DeviceAttribute> {
        let attributes = self.spec.attributes.as_ref()?;
        attributes.get(name).or_else(|| attributes.get(self.short(name)))
    }

    /// What selectors see of it.
    pub(super) fn values(&self) -> Vec<(&'a str, DeviceValue<'a>)> {
        let (attributes, capacity) =
            (self.spec.attributes.iter().flatten(), self.spec.capacity.iter().flatten());
        let attributes = attributes.filter_map(|(name, attribute)| Some((name.as_str(), value(attribute)?)));
        attributes
            .chain(capacity.map(|(name, capacity)| (name.as_str(), DeviceValue::Quantity(&capacity.value.0))))
            .collect()
    }
}

/// The newest generation of each pool. Those whose devices must first be attached come last.
pub(super) fn gather(cache: &DeviceCache) -> Vec<Pool<'_>> {
    let mut users = HashMap::<_, Vec<&DeviceRequestAllocationResult>>::new();
    for result in cache.allocations().flat_map(resourceclaim::results) {
        let known = users.entry((&result.driver, &result.pool, &result.device)).or_default();
        if result.admin_access != Some(true) && known.iter().all(|other| other.share_id != result.share_id) {
            known.push(result);
        }
    }
    let mut grouped = BTreeMap::<_, Vec<&ResourceSliceSpec>>::new();
    for slice in cache.slices.values() {
        grouped.entry((&slice.spec.driver, &slice.spec.pool.name)).or_default().push(&slice.spec);
    }
    let mut pools = Vec::new();
    for mut slices in grouped.into_values() {
        let newest = slices.iter().map(|slice| slice.pool.generation).max();
        slices.retain(|slice| Some(slice.pool.generation) == newest);
        let is_usable = slices.iter().all(|slice| slice.pool.resource_slice_count == slices.len() as i64);
        let (mut pool, mut names) =
            (Pool { devices: Vec::new(), free_counters: Counters::new(), is_usable }, HashSet::new());
        for slice in slices {
            for set in slice.shared_counters.iter().flatten() {
                let counters = set
                    .counters
                    .iter()
                    .map(|(name, counter)| ((set.name.as_str(), name.as_str()), nanos(&counter.value)));
                pool.free_counters.extend(counters);
            }
            for spec in slice.devices.iter().flatten() {
                pool.is_usable &= names.insert(&spec.name);
                let counters = spec.consumes_counters.iter().flatten().flat_map(|set| {
                    set.counters.iter().map(move |(name, counter)| {
                        ((set.counter_set.as_str(), name.as_str()), nanos(&counter.value))
                    })
                });
                let users = users.remove(&(&slice.driver, &slice.pool.name, &spec.name)).unwrap_or_default();
                pool.devices.push(PoolDevice { slice, spec, users, counters: counters.collect() });
            }
        }
        for (name, amount) in
            pool.devices.iter().filter(|device| !device.users.is_empty()).flat_map(|device| &device.counters)
        {
            pool.free_counters.entry(*name).and_modify(|free| *free = free.saturating_sub(*amount));
        }
        pools.push(pool);
    }
    pools.sort_by_cached_key(|pool| {
        pool.devices.iter().any(|device| device.spec.binding_conditions.is_some())
    });
    pools
}
