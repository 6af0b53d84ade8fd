//! Requests and limits as cgroup settings. Upstream: `pkg/kubelet/cm/helpers_linux.go` and `pkg/kubelet/qos`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_cgroups::{Limits, quota, shares};
use skiff_cri::pb;
use skiff_kube::core::{Container, Pod, ResourceRequirements};
use skiff_kube::pod::{Qos, containers, limits, qos, requests, spec};
use skiff_kube::{Quantity, ResourceList, quantity};

use crate::Config;
use crate::context::Context;
use crate::state::{Machine, PodContainer, Role, is_critical};

/// The period of CPU quotas, in microseconds.
const CPU_PERIOD: i64 = 100_000;
const GUARANTEED_OOM_SCORE: i64 = -997;
const BEST_EFFORT_OOM_SCORE: i64 = 1000;

/// Millicores of CPU, or whole units of anything else; `None` for nothing.
fn amount(list: Option<&ResourceList>, name: &str) -> Option<i64> {
    let scale = if name == "cpu" { quantity::milli_value } else { quantity::value };
    list?.get(name).map(scale).filter(|amount| *amount > 0)
}

pub(crate) fn request(resources: Option<&ResourceRequirements>, name: &str) -> Option<i64> {
    amount(resources?.requests.as_ref(), name)
}

pub(crate) fn limit(resources: Option<&ResourceRequirements>, name: &str) -> Option<i64> {
    amount(resources?.limits.as_ref(), name)
}

/// The class whose cgroup a pod is in.
pub(crate) fn class(pod: &Pod) -> skiff_cgroups::Qos {
    match qos(pod) {
        Qos::Guaranteed => skiff_cgroups::Qos::Guaranteed,
        Qos::Burstable => skiff_cgroups::Qos::Burstable,
        Qos::BestEffort => skiff_cgroups::Qos::BestEffort,
    }
}

/// Bytes by page size.
fn hugepages(list: Option<&ResourceList>) -> BTreeMap<u64, i64> {
    let sized = list.into_iter().flatten().filter_map(|(name, bytes)| {
        let size = quantity::value(&Quantity(name.strip_prefix("hugepages-")?.to_owned()));
        Some((size.try_into().ok()?, quantity::value(bytes)))
    });
    sized.collect()
}

/// Whether a pod as a whole is limited in a resource: it sets a limit, or all its containers do.
fn is_limited(pod: &Pod, name: &str) -> bool {
    let is_set = |resources: &Option<ResourceRequirements>| limit(resources.as_ref(), name).is_some();
    is_set(&spec(pod).resources) || containers(pod).all(|container| is_set(&container.resources))
}

/// A pod's `status.resources` once it has them: its own, or else the sum of its containers'.
pub(crate) fn of_pod(pod: &Pod) -> ResourceRequirements {
    spec(pod).resources.clone().unwrap_or_else(|| {
        let [requests, limits] = [requests(pod), limits(pod)].map(|mut list| {
            list.retain(|name, _| name == "cpu" || name == "memory");
            list
        });
        let limits: ResourceList = limits.into_iter().filter(|(name, _)| is_limited(pod, name)).collect();
        let [requests, limits] = [requests, limits].map(|list| (!list.is_empty()).then_some(list));
        ResourceRequirements { requests, limits, ..Default::default() }
    })
}

/// The limits of a pod's cgroup.
pub(crate) fn pod_limits(config: &Config, pod: &Pod) -> Limits {
    let (requests, limits) = (requests(pod), limits(pod));
    let limit_of = |name| amount(Some(&limits), name).filter(|_| is_limited(pod, name));
    Limits {
        cpu_shares: Some(shares(amount(Some(&requests), "cpu").unwrap_or(0))),
        cpu_quota: limit_of("cpu").filter(|_| config.cpu_cfs_quota).map(quota),
        memory: limit_of("memory"),
        pids: config.pod_max_pids,
        hugepages: hugepages(Some(&requests)),
    }
}

/// The CPU shares of the cgroup of all Burstable pods.
pub(crate) fn burstable_shares(pods: &[Arc<Pod>]) -> u64 {
    let burstable = pods.iter().filter(|pod| qos(pod) == Qos::Burstable);
    shares(burstable.filter_map(|pod| amount(Some(&requests(pod)), "cpu")).fold(0, i64::saturating_add))
}

fn linux(
    config: &Config,
    cpu_request: Option<i64>,
    cpu_limit: Option<i64>,
    memory: Option<i64>,
) -> pb::LinuxContainerResources {
    pb::LinuxContainerResources {
        cpu_shares: shares(cpu_request.unwrap_or(0)).cast_signed(),
        cpu_period: if config.cpu_cfs_quota { CPU_PERIOD } else { 0 },
        cpu_quota: cpu_limit.filter(|_| config.cpu_cfs_quota).map_or(0, quota),
        memory_limit_in_bytes: memory.unwrap_or(0),
        ..Default::default()
    }
}

/// The sum of a sandbox's containers and its overhead, for runtimes that size a virtual machine by them.
pub(super) fn of_sandbox(config: &Config, pod: &Pod) -> [pb::LinuxContainerResources; 2] {
    let of = |requests, limits| {
        linux(config, amount(requests, "cpu"), amount(limits, "cpu"), amount(limits, "memory"))
    };
    let (mut bare, overhead) = (Cow::Borrowed(pod), &spec(pod).overhead);
    if overhead.is_some() {
        bare.to_mut().spec.get_or_insert_default().overhead = None;
    }
    let (requests, limits) = (requests(&bare), limits(&bare));
    [
        of(Some(&requests), Some(&limits)),
        overhead.as_ref().map(|list| of(Some(list), Some(list))).unwrap_or_default(),
    ]
}

/// The limits on CPU and memory that a container has from its pod, for want of its own.
pub(crate) fn inherited_limits(pod: &Pod, member: &PodContainer<'_>) -> [Option<i64>; 2] {
    inherited(spec(pod).resources.as_ref(), member.spec.resources.as_ref())
}

/// The same, by the resources of both.
pub(crate) fn inherited(
    pod_level: Option<&ResourceRequirements>,
    own: Option<&ResourceRequirements>,
) -> [Option<i64>; 2] {
    ["cpu", "memory"].map(|name| limit(pod_level, name).filter(|_| limit(own, name).is_none()))
}

/// The settings of a container.
pub(crate) fn of_container(
    context: &Context,
    pod: &Pod,
    member: &PodContainer<'_>,
) -> pb::LinuxContainerResources {
    let own = member.spec.resources.as_ref();
    let limit_of = |name| limit(own, name).or_else(|| limit(spec(pod).resources.as_ref(), name));
    // As the API server does with a container's own limit, that of the pod stands for a missing request.
    let requests_cpu = own.and_then(|own| own.requests.as_ref()).is_some_and(|list| list.contains_key("cpu"));
    let cpu_request = if requests_cpu { request(own, "cpu") } else { limit_of("cpu") };
    let mut linux = linux(&context.config, cpu_request, limit_of("cpu"), limit_of("memory"));
    linux.oom_score_adj = oom_score(pod, member, context.machine.memory_bytes);
    let mut asked = hugepages(spec(pod).resources.as_ref().and_then(|resources| resources.limits.as_ref()));
    asked.extend(hugepages(own.and_then(|resources| resources.limits.as_ref())));
    let offered = context.machine.hugepages.iter().filter(|(_, bytes)| **bytes > 0);
    let limits = offered.map(|(size, _)| pb::HugepageLimit {
        page_size: format!("{}B", quantity::from_bytes(size.cast_signed()).0.trim_end_matches('i')),
        limit: asked.get(size).map_or(0, |bytes| bytes.unsigned_abs()),
    });
    linux.hugepage_limits = limits.collect();
    if context.cgroups.has_swap_accounting() {
        let swap = if context.config.limited_swap { swap_share(pod, member, &context.machine) } else { 0 };
        if linux.memory_limit_in_bytes > 0 {
            linux.memory_swap_limit_in_bytes = linux.memory_limit_in_bytes.saturating_add(swap);
        }
        if context.cgroups.is_v2() {
            linux.unified.insert("memory.swap.max".to_owned(), swap.to_string());
        }
    }
    // The OOM killer takes a container as a whole.
    if context.cgroups.is_v2() && !context.config.single_process_oom_kill {
        linux.unified.insert("memory.oom.group".to_owned(), "1".to_owned());
    }
    linux
}

/// LimitedSwap: a container that may exceed its request gets the share of the swap that it requests of the memory.
fn swap_share(pod: &Pod, member: &PodContainer<'_>, machine: &Machine) -> i64 {
    let own = member.spec.resources.as_ref();
    let requested = request(own, "memory").filter(|bytes| Some(*bytes) != limit(own, "memory"));
    match requested.filter(|bytes| *bytes <= machine.memory_bytes) {
        Some(bytes) if qos(pod) == Qos::Burstable && !is_critical(pod) => {
            (i128::from(bytes) * i128::from(machine.swap_bytes) / i128::from(machine.memory_bytes)) as i64
        }
        _ => 0,
    }
}

/// Each container's part of the memory that the pod requests beyond what its containers do.
fn spare_memory(pod: &Pod) -> i64 {
    let Some(total) = request(spec(pod).resources.as_ref(), "memory") else { return 0 };
    let mut bare = Pod { spec: pod.spec.clone(), ..Pod::default() };
    let without = bare.spec.get_or_insert_default();
    (without.resources, without.overhead) = (None, None);
    let spare = total.saturating_sub(amount(Some(&requests(&bare)), "memory").unwrap_or(0));
    spare / containers(pod).count().max(1) as i64
}

/// The less of the node's memory a container requests, the sooner the OOM killer takes it.
fn oom_score(pod: &Pod, member: &PodContainer<'_>, capacity: i64) -> i64 {
    let node_critical =
        is_critical(pod) && spec(pod).priority_class_name.as_deref() == Some("system-node-critical");
    match qos(pod) {
        _ if node_critical => GUARANTEED_OOM_SCORE,
        Qos::Guaranteed => GUARANTEED_OOM_SCORE,
        Qos::BestEffort => BEST_EFFORT_OOM_SCORE,
        Qos::Burstable => {
            let memory = |container: &Container| request(container.resources.as_ref(), "memory").unwrap_or(0);
            // A sidecar outlasts the containers that it serves.
            let served =
                spec(pod).containers.iter().map(memory).min().filter(|_| member.role == Role::Sidecar);
            let requested = memory(&member.spec).max(served.unwrap_or(0)).saturating_add(spare_memory(pod));
            (1000 - requested.saturating_mul(1000) / capacity.max(1))
                .clamp(1000 + GUARANTEED_OOM_SCORE, BEST_EFFORT_OOM_SCORE - 1)
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::state::members;
    use crate::testing::pod;

    fn container(requests: Value, limits: Value) -> Value {
        json!({"name": "c", "resources": {"requests": requests, "limits": limits}})
    }

    #[test]
    fn a_pod_is_limited_only_in_what_all_its_containers_limit() {
        let both = container(json!({"cpu": "250m"}), json!({"cpu": "500m", "memory": "64Mi"}));
        let memory_alone = container(json!({"cpu": "250m"}), json!({"memory": "32Mi"}));
        let config = Config::new("n".to_owned(), Vec::new());
        let limits = |containers: Value| {
            let limits = pod_limits(&config, &pod(json!({"containers": containers})));
            (limits.cpu_shares, limits.cpu_quota, limits.memory)
        };
        assert_eq!(limits(json!([both, both])), (Some(512), Some(100_000), Some(128 << 20)));
        assert_eq!(limits(json!([both, memory_alone])), (Some(512), None, Some(96 << 20)));
        assert_eq!(limits(json!([{"name": "c"}])), (Some(2), None, None));
    }

    #[test]
    fn a_pod_without_resources_of_its_own_reports_those_of_its_containers() {
        let both = container(json!({"cpu": "250m"}), json!({"cpu": "500m", "memory": "64Mi"}));
        let cpu_alone = container(json!({"cpu": "100m"}), json!({"cpu": "200m"}));
        let reported = |spec: Value| json!(of_pod(&pod(spec)));
        assert_eq!(
            reported(json!({"containers": [both, cpu_alone]})),
            json!({"requests": {"cpu": "350m"}, "limits": {"cpu": "700m"}})
        );
        let own = json!({"requests": {"cpu": "2"}});
        assert_eq!(reported(json!({"containers": [both], "resources": own})), own);
    }

    #[test]
    fn containers_share_what_only_their_pod_requests_in_their_oom_scores() {
        let containers = json!([container(json!({"memory": "100"}), json!({})), {"name": "d"}]);
        let pod = pod(json!({"containers": containers, "resources": {"requests": {"memory": "500"}}}));
        let scores: Vec<_> = members(&pod).iter().map(|member| oom_score(&pod, member, 1000)).collect();
        assert_eq!(scores, [700, 800]);
    }

    #[test]
    fn only_a_container_that_can_burst_and_is_not_critical_swaps() {
        let machine = Machine { memory_bytes: 64 << 30, swap_bytes: 16 << 30, ..Machine::default() };
        for (request, limit, priority, expected) in [
            ("4Gi", "8Gi", 0, 1 << 30),
            ("4Gi", "0", 0, 1 << 30),
            ("4Gi", "4Gi", 0, 0),
            ("0", "0", 0, 0),
            ("65Gi", "0", 0, 0),
            ("4Gi", "8Gi", 2_000_000_000, 0),
        ] {
            let container = container(json!({"memory": request}), json!({"memory": limit}));
            let pod = pod(json!({"priority": priority, "containers": [container]}));
            assert_eq!(swap_share(&pod, &members(&pod)[0], &machine), expected, "{request} {limit}");
        }
    }

    #[test]
    fn the_oom_score_follows_the_class_and_the_request() {
        let full = json!({"cpu": "1", "memory": "250"});
        for (requests, limits, expected) in [
            (json!({}), json!({}), 1000),
            (json!({"cpu": "1"}), json!({}), 999),
            (full.clone(), json!({}), 750),
            (json!({"memory": "1000"}), json!({}), 3),
            (full.clone(), full.clone(), -997),
        ] {
            let pod = pod(json!({"containers": [container(requests, limits)]}));
            assert_eq!(oom_score(&pod, &members(&pod)[0], 1000), expected);
        }
    }
}
