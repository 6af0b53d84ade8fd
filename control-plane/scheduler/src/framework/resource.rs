//! Resource amounts as integers. Upstream: `framework.Resource`.

use std::collections::BTreeMap;

use skiff_kube::{ResourceList, quantity};

use super::pod_info::Container;

/// Amounts by resource name: CPU in millicores, all others in whole units.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Resources(BTreeMap<Box<str>, i64>);

/// What a container without a request counts as in scores. Upstream: `DefaultMilliCPURequest`, `DefaultMemoryRequest`.
const DEFAULT_REQUESTS: [(&str, i64); 2] = [("cpu", 100), ("memory", 200 << 20)];

/// More than any node has, and small enough that sums do not overflow.
const MAX_AMOUNT: i64 = 1 << 53;

impl Resources {
    /// From quantities, which are rounded up.
    pub(crate) fn new(list: Option<&ResourceList>) -> Resources {
        let amounts = list.into_iter().flatten().map(|(name, amount)| {
            let amount = if name == "cpu" { quantity::milli_value(amount) } else { quantity::value(amount) };
            (name.as_str().into(), amount.clamp(0, MAX_AMOUNT))
        });
        Resources(amounts.collect())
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
            let mut running = requests(container);
            running.0.iter_mut().for_each(|(name, amount)| *amount = amount.saturating_add(total.get(name)));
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
        self.0.extend(other.0.clone());
    }

    /// How many resources it has.
    pub(super) fn names(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, name: &str) -> i64 {
        self.0.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn add(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            let own = self.0.entry(name.clone()).or_default();
            *own = own.saturating_add(*amount);
        }
    }

    pub(crate) fn subtract(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            if let Some(own) = self.0.get_mut(name) {
                *own = own.saturating_sub(*amount);
                // Or a node would keep every name that a pod has ever had.
                if *own == 0 {
                    self.0.remove(name);
                }
            }
        }
    }

    pub(super) fn set_max(&mut self, other: &Resources) {
        for (name, amount) in &other.0 {
            let own = self.0.entry(name.clone()).or_default();
            *own = (*own).max(*amount);
        }
    }

    /// With the default requests where there are none.
    pub(super) fn non_zero(mut self) -> Resources {
        for (name, amount) in DEFAULT_REQUESTS {
            self.0.entry(name.into()).or_insert(amount);
        }
        self
    }

    /// The names of these requests that exceed what is left.
    pub(crate) fn insufficient<'a>(
        &'a self,
        allocatable: &'a Resources,
        requested: &'a Resources,
    ) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter_map(|(name, &amount)| {
            (amount > 0 && requested.get(name).saturating_add(amount) > allocatable.get(name))
                .then_some(&**name)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::tests::pod;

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
