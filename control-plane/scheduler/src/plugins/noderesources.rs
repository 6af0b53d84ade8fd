//! NodeResourcesFit, with the LeastAllocated strategy, and NodeResourcesBalancedAllocation.
//!
//! Upstream: `plugins/noderesources`.

use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    let mut reasons = Vec::new();
    if node.pods.len() as i64 >= node.allocatable.get("pods") {
        reasons.push("Too many pods".to_owned());
    }
    let insufficient = pod.requests.insufficient(&node.allocatable, &node.requested);
    reasons.extend(insufficient.map(|name| format!("Insufficient {name}")));
    if reasons.is_empty() { Ok(()) } else { Err(Rejection::resolvable(reasons)) }
}

/// The fractions of CPU and memory that would be requested with the pod, in thousandths.
fn utilization(pod: &PodInfo, node: &NodeInfo) -> [i64; 2] {
    ["cpu", "memory"].map(|name| match node.allocatable.get(name) {
        0 => 1000,
        allocatable => {
            let requested = node.non_zero_requested.get(name).saturating_add(pod.non_zero_requests.get(name));
            (requested.saturating_mul(1000) / allocatable).min(1000)
        }
    })
}

/// Higher where more is free.
pub(crate) fn least_allocated_score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    utilization(pod, node).iter().map(|used| (1000 - used) / 10).sum::<i64>() / 2
}

/// Higher where CPU and memory are used in equal proportions.
pub(crate) fn balanced_allocation_score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let [cpu, memory] = utilization(pod, node);
    (1000 - (cpu - memory).abs() / 2) / 10
}
