//! What follows from a pod's spec: its requests, limits and QoS class.
//!
//! Upstream: `k8s.io/component-helpers/resource` and `pkg/apis/core/v1/helper/qos`.

use std::sync::LazyLock;

use crate::core::{Container, Pod, PodSpec, ResourceRequirements};
use crate::{ResourceList, quantity};

/// A pod's quality of service class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Qos {
    /// Limits on CPU and memory everywhere, and the same requests.
    Guaranteed,
    /// Some request or limit.
    Burstable,
    /// None.
    BestEffort,
}

impl Qos {
    /// Its name in `status.qosClass`.
    pub fn as_str(self) -> &'static str {
        match self {
            Qos::Guaranteed => "Guaranteed",
            Qos::Burstable => "Burstable",
            Qos::BestEffort => "BestEffort",
        }
    }
}

/// Its spec; an empty one where it has none.
pub fn spec(pod: &Pod) -> &PodSpec {
    static EMPTY: LazyLock<PodSpec> = LazyLock::new(PodSpec::default);
    pod.spec.as_ref().unwrap_or_else(|| &EMPTY)
}

/// Its init containers, sidecars among them, and then its regular ones.
pub fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    spec(pod).init_containers.iter().flatten().chain(&spec(pod).containers)
}

/// Whether an init container is a sidecar.
pub fn is_sidecar(init_container: &Container) -> bool {
    init_container.restart_policy.as_deref() == Some("Always")
}

/// Whether its phase is Succeeded or Failed.
pub fn is_terminal(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|status| status.phase.as_deref()), Some("Succeeded" | "Failed"))
}

/// What it requests at its peak, with its overhead.
pub fn requests(pod: &Pod) -> ResourceList {
    let mut total = peak(spec(pod), |resources| resources.requests.as_ref());
    if let Some(overhead) = &spec(pod).overhead {
        quantity::add(&mut total, overhead);
    }
    total
}

/// The sum of the limits that it sets, with its overhead. Containers without a limit add nothing.
pub fn limits(pod: &Pod) -> ResourceList {
    let mut total = peak(spec(pod), |resources| resources.limits.as_ref());
    if let Some(mut overhead) = spec(pod).overhead.clone() {
        overhead.retain(|name, _| total.get(name).is_some_and(|limit| quantity::nanos(limit) > 0));
        quantity::add(&mut total, &overhead);
    }
    total
}

fn peak(spec: &PodSpec, side: fn(&ResourceRequirements) -> Option<&ResourceList>) -> ResourceList {
    let of = |resources: &Option<ResourceRequirements>| {
        resources.as_ref().and_then(side).cloned().unwrap_or_default()
    };
    let (mut running, mut peak) = (ResourceList::new(), ResourceList::new());
    for container in spec.init_containers.iter().flatten() {
        // Only its own resources can reach a new peak.
        let own = of(&container.resources);
        let earlier = own.keys().filter_map(|name| Some((name.clone(), running.get(name)?.clone())));
        let mut meanwhile: ResourceList = earlier.collect();
        quantity::add(&mut meanwhile, &own);
        quantity::raise(&mut peak, &meanwhile);
        if is_sidecar(container) {
            running.extend(meanwhile);
        }
    }
    for container in &spec.containers {
        quantity::add(&mut running, &of(&container.resources));
    }
    quantity::raise(&mut peak, &running);
    // Pod-level resources stand for those of the containers.
    peak.extend(of(&spec.resources));
    peak
}

/// Its QoS class.
pub fn qos(pod: &Pod) -> Qos {
    let amount =
        |list: Option<&ResourceList>, name| list.and_then(|list| list.get(name)).map_or(0, quantity::nanos);
    let pairs = |resources: Option<&ResourceRequirements>| {
        ["cpu", "memory"].map(|name| {
            let request = amount(resources.and_then(|resources| resources.requests.as_ref()), name);
            (request, amount(resources.and_then(|resources| resources.limits.as_ref()), name))
        })
    };
    let pod_level = pairs(spec(pod).resources.as_ref());
    let all: Vec<_> = match pod_level == [(0, 0); 2] {
        true => containers(pod).flat_map(|container| pairs(container.resources.as_ref())).collect(),
        false => pod_level.into(),
    };
    if all.iter().all(|pair| *pair == (0, 0)) {
        Qos::BestEffort
    } else if all.iter().all(|(request, limit)| *limit > 0 && request == limit) {
        Qos::Guaranteed
    } else {
        Qos::Burstable
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::object;

    fn cpu(amount: &str) -> Value {
        json!({"name": "c", "resources": {"requests": {"cpu": amount}}})
    }

    #[test]
    fn an_init_container_counts_with_the_sidecars_before_it() {
        let mut sidecar = cpu("200m");
        sidecar["restartPolicy"] = "Always".into();
        let request = |init: Value| {
            let spec = json!({"initContainers": init, "containers": [cpu("100m"), cpu("100m")], "overhead": {"cpu": "1m"}});
            requests(&object(json!({"spec": spec})))["cpu"].0.clone()
        };
        assert_eq!(request(json!([cpu("500m"), sidecar])), "501m");
        assert_eq!(request(json!([sidecar, cpu("500m")])), "701m");
        assert_eq!(request(json!([sidecar, cpu("10m")])), "401m");
    }

    #[test]
    fn every_container_must_be_limited_for_guaranteed() {
        let both = json!({"cpu": "1", "memory": "1Gi"});
        let limited = json!({"name": "c", "resources": {"requests": both, "limits": both}});
        let class = |spec: Value| qos(&object(json!({"spec": spec})));
        assert_eq!(class(json!({"containers": [limited]})), Qos::Guaranteed);
        assert_eq!(
            class(json!({"containers": [limited], "initContainers": [{"name": "i"}]})),
            Qos::Burstable
        );
        assert_eq!(
            class(json!({"containers": [{"name": "c"}], "resources": limited["resources"]})),
            Qos::Guaranteed
        );
        assert_eq!(class(json!({"containers": [cpu("0")]})), Qos::BestEffort);
    }
}
