//! NodeResourcesFit and NodeResourcesBalancedAllocation.
//!
//! Upstream: `plugins/noderesources`.

use crate::framework::{FilterResult, MAX_NODE_SCORE, NodeInfo, PodInfo, Rejection, Resources};

/// How the share of a resource in use becomes a score.
pub(crate) enum Strategy {
    LeastAllocated,
    MostAllocated,
    /// Percentages in ascending order, with their scores.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// The arguments of both plugins.
pub(crate) struct NodeResources {
    /// Extended resources that the filter does not count, by name and by domain.
    pub(crate) ignored: Vec<String>,
    pub(crate) ignored_groups: Vec<String>,
    pub(crate) strategy: Strategy,
    /// Resources with their weights.
    pub(crate) scored: Vec<(String, i64)>,
    pub(crate) balanced: Vec<(String, i64)>,
}

impl Default for NodeResources {
    fn default() -> Self {
        let scored = vec![("cpu".to_owned(), 1), ("memory".to_owned(), 1)];
        NodeResources {
            ignored: Vec::new(),
            ignored_groups: Vec::new(),
            strategy: Strategy::LeastAllocated,
            balanced: scored.clone(),
            scored,
        }
    }
}

/// The fraction of a resource that `requests` take together. `None` if the node lacks it, or if it is a special one that
/// the pod does not request.
fn utilization(name: &str, pod: &PodInfo, node: &NodeInfo, requests: &[&Resources]) -> Option<f64> {
    let counts = matches!(name, "cpu" | "memory" | "ephemeral-storage") || pod.requests.get(name) > 0;
    let requested: f64 = requests.iter().map(|requests| requests.get(name) as f64).sum();
    let allocatable = node.allocatable.get(name);
    (counts && allocatable > 0).then(|| (requested / allocatable as f64).min(1.0))
}

fn to_score(fraction: f64) -> i64 {
    (fraction * MAX_NODE_SCORE as f64) as i64
}

fn interpolate(shape: &[(i64, i64)], percent: i64) -> i64 {
    match (shape.iter().rfind(|point| point.0 < percent), shape.iter().find(|point| point.0 >= percent)) {
        (Some(low), Some(high)) => low.1 + (high.1 - low.1) * (percent - low.0) / (high.0 - low.0),
        (low, high) => low.or(high).map_or(0, |point| point.1),
    }
}

impl NodeResources {
    /// `is_claimed` says whether an extended resource comes from a ResourceClaim.
    pub(crate) fn filter(
        &self,
        pod: &PodInfo,
        node: &NodeInfo,
        is_claimed: impl Fn(&str) -> bool,
    ) -> FilterResult {
        let counts = |name: &str| {
            !name.split_once('/').is_some_and(|(group, _)| {
                self.ignored.iter().any(|known| known == name)
                    || self.ignored_groups.iter().any(|known| known == group)
                    || is_claimed(name)
            })
        };
        let mut reasons = Vec::new();
        if node.pods.len() as i64 >= node.allocatable.get("pods") {
            reasons.push("Too many pods".to_owned());
        }
        let insufficient = pod.requests.insufficient(&node.allocatable, &node.requested);
        reasons.extend(insufficient.filter(|name| counts(name)).map(|name| format!("Insufficient {name}")));
        if reasons.is_empty() {
            return Ok(());
        }
        // No preemption makes room for more than the node has.
        let resolvable = !pod.requests.insufficient(&node.allocatable, &Resources::default()).any(counts);
        Err(Rejection { reasons, resolvable })
    }

    pub(crate) fn fit_score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let (mut sum, mut weights) = (0, 0i64);
        for (name, weight) in &self.scored {
            let Some(used) =
                utilization(name, pod, node, &[&node.non_zero_requested, &pod.non_zero_requests])
            else {
                continue;
            };
            let score = match &self.strategy {
                Strategy::LeastAllocated => to_score(1.0 - used),
                Strategy::MostAllocated => to_score(used),
                Strategy::RequestedToCapacityRatio(shape) => match interpolate(shape, to_score(used)) {
                    0 => continue,
                    score => score,
                },
            };
            (sum, weights) = (sum + score * weight, weights + weight);
        }
        sum / weights.max(1)
    }

    /// Higher where the pod lowers the standard deviation of the shares in use.
    pub(crate) fn balanced_allocation_score(&self, pod: &PodInfo, node: &NodeInfo) -> i64 {
        let balance = |requests: &[&Resources]| {
            let shares =
                || self.balanced.iter().filter_map(|(name, _)| utilization(name, pod, node, requests));
            let mut first = shares();
            let deviation = match (first.next(), first.next(), first.next()) {
                (_, None, _) => 0.0,
                (Some(one), Some(other), None) => (one - other).abs() / 2.0,
                _ => {
                    let used: Vec<f64> = shares().collect();
                    let mean = used.iter().sum::<f64>() / used.len() as f64;
                    (used.iter().map(|share| (share - mean).powi(2)).sum::<f64>() / used.len() as f64).sqrt()
                }
            };
            to_score(1.0 - deviation)
        };
        let improvement = balance(&[&node.requested, &pod.requests]) - balance(&[&node.requested]);
        MAX_NODE_SCORE / 2 + (MAX_NODE_SCORE / 2 + improvement) / 2
    }
}
