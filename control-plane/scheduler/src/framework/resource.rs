//! Resource amounts as integers. Upstream: `framework.Resource`.

use std::collections::BTreeMap;

use skiff_kube::{ResourceList, quantity};

use super::pod_info::Container;

/// Amounts by resource name: CPU in millicores, all others in whole units.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resources {
    /// Those of [`COMMON`], which take no allocation and no search.
    common: [Option<i64>; COMMON.len()],
    others: BTreeMap<Box<str>, i64>,
}

const COMMON: [&str; 3] = ["cpu", "memory", "pods"];

fn common_index(name: &str) -> Option<usize> {
    COMMON.iter().position(|common| *common == name)
}

/// What a container without a request counts as in scores. Upstream: `DefaultMilliCPURequest`, `DefaultMemoryRequest`.
const DEFAULT_REQUESTS: [(&str, i64); 2] = [("cpu", 100), ("memory", 200 << 20)];

/// More than any node has, and small enough that sums do not overflow.
const MAX_AMOUNT: i64 = 1 << 53;

impl Resources {
    /// From quantities, which are rounded up.
    pub(crate) fn new(list: Option<&ResourceList>) -> Resources {
        let mut resources = Resources::default();
        for (name, amount) in list.into_iter().flatten() {
            let amount = if name == "cpu" { quantity::milli_value(amount) } else { quantity::value(amount) };
            *resources.entry(name, 0) = amount.clamp(0, MAX_AMOUNT);
        }
        resources
    }

    fn iter(&self) -> impl Iterator<Item = (&str, i64)> {
        let common = self.common.iter().zip(COMMON).filter_map(|(amount, name)| Some((name, (*amount)?)));
        common.chain(self.others.iter().map(|(name, amount)| (&**name, *amount)))
    }

    fn entry(&mut self, name: &str, default: i64) -> &mut i64 {
        match common_index(name) {
            Some(index) => self.common[index].get_or_insert(default),
            None => self.others.entry(name.into()).or_insert(default),
        }
    }

    fn merge(&mut self, other: &Resources, combine: fn(i64, i64) -> i64) {
        for (name, amount) in other.iter() {
            let own = self.entry(name, 0);
            *own = combine(*own, amount);
        }
    }

    /// The requests of a pod's containers: the sum over its containers and sidecars, or the peak during initialization if that is
    /// higher. An init container counts together with the sidecars before it.
    pub(super) fn pod_requests(
        init_containers: &[Container],
        containers: &[Container],
        requests: impl Fn(&Container) -> Resources,
    ) -> Resources {
        let (mut total, mut init_peak) = (Resources::default(), Resources::default());
        for container in init_containers {
            // Only its own resources can reach a new peak.
            let mut running = Resources::default();
            for (name, amount) in requests(container).iter() {
                *running.entry(name, 0) = amount.saturating_add(total.get(name));
            }
            init_peak.set_max(&running);
            if container.is_sidecar() {
                total.replace(&running);
            }
        }
        containers.iter().for_each(|container| total.add(&requests(container)));
        total.set_max(&init_peak);
        total
    }

    /// Replaces amounts by those of `other`.
    pub(super) fn replace(&mut self, other: &Resources) {
        self.merge(other, |_, amount| amount);
    }

    /// How many resources it has.
    pub(super) fn names(&self) -> usize {
        self.iter().count()
    }

    pub(crate) fn get(&self, name: &str) -> i64 {
        common_index(name)
            .map_or_else(|| self.others.get(name).copied(), |index| self.common[index])
            .unwrap_or(0)
    }

    pub(crate) fn add(&mut self, other: &Resources) {
        self.merge(other, i64::saturating_add);
    }

    pub(crate) fn subtract(&mut self, other: &Resources) {
        for (name, amount) in other.iter() {
            match (self.get(name).saturating_sub(amount), common_index(name)) {
                (left @ 1.., _) => *self.entry(name, 0) = left,
                (_, Some(index)) => self.common[index] = None,
                // Or a node would keep every name that a pod has ever had.
                (_, None) => _ = self.others.remove(name),
            }
        }
    }

    pub(super) fn set_max(&mut self, other: &Resources) {
        self.merge(other, std::cmp::max);
    }

    /// With the default requests where there are none.
    pub(super) fn non_zero(mut self) -> Resources {
        for (name, amount) in DEFAULT_REQUESTS {
            self.entry(name, amount);
        }
        self
    }

    /// The names of these requests that exceed what is left.
    pub(crate) fn insufficient<'a>(
        &'a self,
        allocatable: &'a Resources,
        requested: &'a Resources,
    ) -> impl Iterator<Item = &'a str> {
        self.iter().filter_map(|(name, amount)| {
            (amount > 0 && requested.get(name).saturating_add(amount) > allocatable.get(name)).then_some(name)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::pod;

    #[test]
    fn a_request_of_zero_gets_no_default_and_extended_resources_add_up() {
        let list = serde_json::from_value(json!({ "cpu": "0", "a.io/b": "2" })).unwrap();
        let one = Resources::new(Some(&list)).non_zero();
        assert_eq!(Vec::from_iter(one.iter()), [("cpu", 0), ("memory", 200 << 20), ("a.io/b", 2)]);
        let mut sum = one.clone();
        for expected in [4, 6] {
            sum.add(&one);
            assert_eq!(sum.get("a.io/b"), expected);
        }
        for expected in [4, 2, 0] {
            sum.subtract(&one);
            assert_eq!(sum.get("a.io/b"), expected);
        }
        assert_eq!(sum, Resources::default());
    }

    #[test]
    fn a_pod_requests_its_peak() {
        let requests = |spec: Value| pod("p", "0", spec).requests.clone();
        let with = |cpu: &str| json!({ "resources": { "requests": { "cpu": cpu, "memory": "1Ki" } } });
        let mut sidecar = with("200m");
        sidecar["restartPolicy"] = "Always".into();
        let init = json!([with("500m"), sidecar, with("0.5")]);
        let peak = requests(json!({ "containers": [with("100m"), with("0.3")], "initContainers": init }));
        assert_eq!((peak.get("cpu"), peak.get("memory")), (700, 3 << 10));
        let huge = with("170141183460469231731687303");
        assert!(
            requests(json!({ "containers": [huge, huge] })).get("cpu") >= MAX_AMOUNT,
            "sums must not wrap"
        );

        let allocatable = serde_json::from_value(json!({ "cpu": "1", "memory": "1Mi" })).unwrap();
        let (allocatable, mut requested) = (Resources::new(Some(&allocatable)), Resources::default());
        assert_eq!(peak.insufficient(&allocatable, &requested).count(), 0);
        requested.add(&peak);
        assert_eq!(peak.insufficient(&allocatable, &requested).collect::<Vec<_>>(), ["cpu"]);
        requested.subtract(&peak);
        assert_eq!(requested.names(), 0);
    }
}
