//! Selects a pod's node: the filters find the feasible nodes, and the highest score among them wins. The plugins and
//! their weights are upstream's defaults.
//!
//! Upstream: `schedulePod` in `pkg/scheduler/schedule_one.go`.

use std::collections::BTreeMap;

use crate::cache::Cache;
use crate::framework::{FilterResult, NodeInfo, PodInfo, normalize};
use crate::nominator::Nominator;
use crate::plugins::interpodaffinity::{InterPodAffinity, NamespaceLister};
use crate::plugins::podtopologyspread::PodTopologySpread;
use crate::plugins::{
    imagelocality, nodeaffinity, nodeports, noderesources, nodeunschedulable, tainttoleration,
};

/// In a large cluster only some of the feasible nodes are scored, but at least so many.
const MIN_FEASIBLE_NODES: usize = 100;

/// No node is feasible. Upstream: `framework.FitError`.
#[derive(Debug, Default)]
pub(crate) struct FitError {
    nodes: usize,
    /// The number of nodes that were rejected for each reason.
    pub(crate) reasons: BTreeMap<String, usize>,
    /// The nodes on which preemption may help.
    pub(crate) resolvable: Vec<String>,
}

impl FitError {
    /// The message in the pod's condition and event; `preempting` if victims were found.
    pub(crate) fn message(&self, preempting: bool) -> String {
        let (nodes, resolvable) = (self.nodes, self.resolvable.len());
        if nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let reasons: Vec<String> =
            self.reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
        let message = format!("0/{nodes} nodes are available: {}.", reasons.join(", "));
        if preempting {
            return message;
        }
        let mut reasons = Vec::new();
        if resolvable > 0 {
            reasons.push(format!("{resolvable} No preemption victims found for incoming pod"));
        }
        if nodes > resolvable {
            reasons.push(format!("{} Preemption is not helpful for scheduling", nodes - resolvable));
        }
        format!("{message} preemption: 0/{nodes} nodes are available: {}.", reasons.join(", "))
    }
}

/// The filters that preemption can satisfy.
pub(crate) fn filter_resolvable(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    nodeports::filter(pod, node)?;
    noderesources::filter(pod, node)
}

/// The plugins' state for one pod. Upstream: `CycleState`.
struct Cycle<'a> {
    pod: &'a PodInfo,
    nominator: &'a Nominator,
    spread: PodTopologySpread<'a>,
    affinity: InterPodAffinity<'a>,
}

/// Returns the name of a pod's node. The search starts at `next_start` and advances it, so that in a large cluster
/// all nodes are considered in turn.
pub(crate) fn schedule_pod(
    pod: &PodInfo,
    cache: &Cache,
    nominator: &Nominator,
    namespaces: NamespaceLister<'_>,
    next_start: &mut usize,
) -> Result<String, FitError> {
    let (spread, affinity) =
        (PodTopologySpread::new(pod, cache), InterPodAffinity::new(pod, cache, namespaces));
    let cycle = Cycle { pod, nominator, spread, affinity };
    let nodes: Vec<&NodeInfo> = cache.nodes().collect();
    let enough = feasible_nodes_to_find(nodes.len());
    let (mut feasible, mut error) = (Vec::new(), FitError { nodes: nodes.len(), ..FitError::default() });
    let start = next_start.checked_rem(nodes.len()).unwrap_or(0);
    for node in nodes[start..].iter().chain(&nodes[..start]) {
        *next_start = next_start.wrapping_add(1);
        match cycle.filter(node) {
            Ok(()) => feasible.push(*node),
            Err(rejection) => {
                rejection
                    .reasons
                    .into_iter()
                    .for_each(|reason| *error.reasons.entry(reason).or_default() += 1);
                if rejection.resolvable {
                    error.resolvable.push(node.name.clone());
                }
            }
        }
        if feasible.len() >= enough {
            break;
        }
    }
    cycle.select_host(&feasible).map(|node| node.name.clone()).ok_or(error)
}

/// Upstream: `numFeasibleNodesToFind`.
fn feasible_nodes_to_find(nodes: usize) -> usize {
    let percent = 50usize.saturating_sub(nodes / 125).max(5);
    (nodes * percent / 100).max(MIN_FEASIBLE_NODES)
}

impl Cycle<'_> {
    fn filter(&self, node: &NodeInfo) -> FilterResult {
        nodeunschedulable::filter(self.pod, node)?;
        tainttoleration::filter(self.pod, node)?;
        nodeaffinity::filter(self.pod, node)?;
        filter_resolvable(self.pod, &self.nominator.with_nominated_pods(self.pod, node))?;
        self.spread.filter(node)?;
        self.affinity.filter(node)
    }

    fn select_host<'a>(&self, feasible: &[&'a NodeInfo]) -> Option<&'a NodeInfo> {
        if feasible.len() < 2 {
            return feasible.first().copied();
        }
        let scores = |score: &dyn Fn(&PodInfo, &NodeInfo) -> i64| -> Vec<i64> {
            feasible.iter().map(|node| score(self.pod, node)).collect()
        };
        let weighted = [
            (3, normalize(scores(&tainttoleration::score), true)),
            (2, normalize(scores(&nodeaffinity::score), false)),
            (2, normalize(scores(&|_, node| self.spread.score(node)), true)),
            (2, normalize(scores(&|_, node| self.affinity.score(node)), false)),
            (1, scores(&noderesources::least_allocated_score)),
            (1, scores(&noderesources::balanced_allocation_score)),
            (1, scores(&imagelocality::score)),
        ];
        let total =
            |index: usize| weighted.iter().map(|(weight, scores)| weight * scores[index]).sum::<i64>();
        // Ties are broken at random: always taking the first would fill one node after another.
        let best = (0..feasible.len()).max_by_key(|index| (total(*index), rand::random::<u32>()))?;
        Some(feasible[best])
    }
}
