//! NodeResourcesFit, with the LeastAllocated strategy, and NodeResourcesBalancedAllocation.
//!
//! Upstream: `plugins/noderesources`.

use crate::framework::{FilterResult, MAX_NODE_SCORE, NodeInfo, PodInfo, Rejection, Resources};

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    let mut reasons = Vec::new();
    if node.pods.len() as i64 >= node.allocatable.get("pods") {
        reasons.push("Too many pods".to_owned());
    }
    let insufficient = pod.requests.insufficient(&node.allocatable, &node.requested);
    reasons.extend(insufficient.map(|name| format!("Insufficient {name}")));
    if reasons.is_empty() {
        return Ok(());
    }
    // No preemption makes room for more than the node has.
    let resolvable = pod.requests.insufficient(&node.allocatable, &Resources::default()).next().is_none();
    Err(Rejection { reasons, resolvable })
}

/// The fractions of CPU and memory that `requests` take together, for those of the two that the node has.
fn utilization<'a>(node: &'a NodeInfo, requests: &'a [&Resources]) -> impl Iterator<Item = f64> + 'a {
    ["cpu", "memory"].into_iter().filter(|name| node.allocatable.get(name) > 0).map(|name| {
        let requested: f64 = requests.iter().map(|requests| requests.get(name) as f64).sum();
        (requested / node.allocatable.get(name) as f64).min(1.0)
    })
}

fn to_score(fraction: f64) -> i64 {
    (fraction * MAX_NODE_SCORE as f64) as i64
}

/// Higher where more is free.
pub(crate) fn least_allocated_score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let requests = [&node.non_zero_requested, &pod.non_zero_requests];
    let (sum, count) = utilization(node, &requests)
        .fold((0, 0), |(sum, count), used| (sum + to_score(1.0 - used), count + 1));
    sum / count.max(1)
}

/// Higher where the pod brings the shares of CPU and memory in use closer together.
pub(crate) fn balanced_allocation_score(pod: &PodInfo, node: &NodeInfo) -> i64 {
    let balance = |requests: &[&Resources]| {
        let mut used = utilization(node, requests);
        to_score(1.0 - used.next().zip(used.next()).map_or(0.0, |(cpu, memory)| (cpu - memory).abs() / 2.0))
    };
    let improvement = balance(&[&node.requested, &pod.requests]) - balance(&[&node.requested]);
    MAX_NODE_SCORE / 2 + (MAX_NODE_SCORE / 2 + improvement) / 2
}
