//! Selects a pod's node: the filters find the feasible nodes, and the highest score among them wins. The plugins and
//! their weights are upstream's defaults.
//!
//! Upstream: `schedulePod` in `pkg/scheduler/schedule_one.go`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::cache::Cache;
use crate::framework::{FilterResult, NodeInfo, PodChanges, PodInfo, normalize};
use crate::nominator::Nominator;
use crate::plugins::interpodaffinity::{InterPodAffinity, NamespaceLister};
use crate::plugins::nodevolumelimits::NodeVolumeLimits;
use crate::plugins::podtopologyspread::PodTopologySpread;
use crate::plugins::volumebinding::{ClaimError, PodVolumeClaims, PodVolumes, VolumeBinding};
use crate::plugins::volumerestrictions::VolumeRestrictions;
use crate::plugins::{
    imagelocality, interpodaffinity, nodeaffinity, nodeports, noderesources, nodeunschedulable,
    podtopologyspread, tainttoleration, volumezone,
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
    /// Why PreFilter has rejected the pod, so that no node was tried.
    pub(crate) claim_error: Option<Box<ClaimError>>,
}

impl FitError {
    /// The message in the pod's condition and event.
    pub(crate) fn message(&self, preemption: Preemption) -> String {
        let (nodes, resolvable) = (self.nodes, self.resolvable.len());
        if nodes == 0 {
            return "no nodes available to schedule pods".to_owned();
        }
        let summary = |reasons: &mut dyn Iterator<Item = (&str, usize)>| {
            let reasons =
                reasons.filter(|(_, count)| *count > 0).map(|(reason, count)| format!("{count} {reason}"));
            let mut reasons: Vec<String> = reasons.collect();
            reasons.sort();
            format!("0/{nodes} nodes are available: {}.", reasons.join(", "))
        };
        let message = match &self.claim_error {
            Some(error) => format!("0/{nodes} nodes are available: {error}."),
            None => summary(&mut self.reasons.iter().map(|(reason, count)| (reason.as_str(), *count))),
        };
        let outcome = match preemption {
            Preemption::Nominated => return message,
            Preemption::Never => "not eligible due to preemptionPolicy=Never.".to_owned(),
            Preemption::AwaitsVictims => {
                "not eligible due to a terminating pod on the nominated node.".to_owned()
            }
            Preemption::NoCandidate => summary(
                &mut [
                    ("No preemption victims found for incoming pod", resolvable),
                    ("Preemption is not helpful for scheduling", nodes - resolvable),
                ]
                .into_iter(),
            ),
        };
        format!("{message} preemption: {outcome}")
    }
}

/// What preemption did for an unschedulable pod.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Preemption {
    Nominated,
    Never,
    AwaitsVictims,
    NoCandidate,
}

/// The plugins' state for one pod. Upstream: `CycleState`.
pub(crate) struct Cycle<'a> {
    pub(crate) pod: &'a PodInfo,
    pub(crate) cache: &'a Cache,
    nominator: &'a Nominator,
    namespaces: NamespaceLister<'a>,
    spread: PodTopologySpread<'a>,
    affinity: InterPodAffinity<'a>,
    /// `None` for a pod without PVCs.
    volumes: Result<Option<VolumePlugins<'a>>, ClaimError>,
}

/// The volume plugins' state for one pod.
struct VolumePlugins<'a> {
    claims: PodVolumeClaims<'a>,
    restrictions: VolumeRestrictions<'a>,
    limits: NodeVolumeLimits<'a>,
    binding: VolumeBinding<'a>,
}

impl<'a> VolumePlugins<'a> {
    fn new(pod: &PodInfo, cache: &'a Cache) -> Result<Self, ClaimError> {
        let claims = PodVolumeClaims::new(pod, &cache.storage)?;
        Ok(VolumePlugins {
            restrictions: VolumeRestrictions::new(&claims.all, cache),
            limits: NodeVolumeLimits::new(&claims.all, &cache.storage),
            binding: VolumeBinding::new(&claims, &cache.storage),
            claims,
        })
    }

    fn filter(&self, node: &NodeInfo, changes: PodChanges<'_>) -> FilterResult {
        self.restrictions.filter(changes)?;
        self.limits.filter(node)?;
        self.binding.find_pod_volumes(node)?;
        volumezone::filter(&self.claims.bound, node)
    }
}

/// Returns the name of a pod's node. The search starts at `next_start` and advances it, so that in a large cluster
/// all nodes are considered in turn.
pub(crate) fn schedule_pod(cycle: &Cycle<'_>, next_start: &mut usize) -> Result<String, FitError> {
    let nodes: Vec<&NodeInfo> = cycle.cache.nodes().collect();
    if let Err(error) = &cycle.volumes {
        return Err(FitError {
            nodes: nodes.len(),
            claim_error: Some(Box::new(error.clone())),
            ..FitError::default()
        });
    }
    // A preemptor takes the room that it has made.
    if let Some(nomination) = cycle.nominator.get(&cycle.pod.uid)
        && nodes.iter().any(|node| node.name == nomination.node && cycle.filter(node, &[]).is_ok())
    {
        return Ok(nomination.node.clone());
    }
    let enough = feasible_nodes_to_find(nodes.len());
    let (mut feasible, mut error) = (Vec::new(), FitError { nodes: nodes.len(), ..FitError::default() });
    let start = next_start.checked_rem(nodes.len()).unwrap_or(0);
    for node in nodes[start..].iter().chain(&nodes[..start]) {
        *next_start = next_start.wrapping_add(1);
        match cycle.filter(node, &[]) {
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

impl<'a> Cycle<'a> {
    /// Upstream: `PreFilter`.
    pub(crate) fn new(
        pod: &'a PodInfo,
        cache: &'a Cache,
        nominator: &'a Nominator,
        namespaces: NamespaceLister<'a>,
    ) -> Self {
        let (spread, affinity) =
            (PodTopologySpread::new(pod, cache), InterPodAffinity::new(pod, cache, namespaces));
        let volumes = (!pod.claims.is_empty()).then(|| VolumePlugins::new(pod, cache)).transpose();
        Cycle { pod, cache, nominator, namespaces, spread, affinity, volumes }
    }

    /// Runs the filters on a node from which the pods in `removed` have been taken.
    pub(crate) fn filter(&self, node: &NodeInfo, removed: &[Arc<PodInfo>]) -> FilterResult {
        nodeunschedulable::filter(self.pod, node)?;
        tainttoleration::filter(self.pod, node)?;
        nodeaffinity::filter(self.pod, node)?;
        let (added, mut node) = (self.nominator.nominated_pods(self.pod, &node.name), Cow::Borrowed(node));
        added.iter().for_each(|pod| node.to_mut().add_pod(pod.clone()));
        nodeports::filter(self.pod, &node)?;
        noderesources::filter(self.pod, &node)?;
        let changes = PodChanges { added: &added, removed };
        if let Ok(Some(volumes)) = &self.volumes {
            volumes.filter(&node, changes)?;
        }
        self.spread.filter(&node, changes)?;
        self.affinity.filter(&node, changes)
    }

    /// What PreBind has to do on a node that has passed the filters.
    pub(crate) fn pod_volumes(&self, node: &str) -> PodVolumes {
        let Ok(Some(volumes)) = &self.volumes else { return PodVolumes::default() };
        self.cache.node(node).and_then(|node| volumes.binding.find_pod_volumes(node).ok()).unwrap_or_default()
    }

    fn select_host(&self, feasible: &[&'a NodeInfo]) -> Option<&'a NodeInfo> {
        if feasible.len() < 2 {
            return feasible.first().copied();
        }
        let scores = |score: &dyn Fn(&PodInfo, &NodeInfo) -> i64| -> Vec<i64> {
            feasible.iter().map(|node| score(self.pod, node)).collect()
        };
        let weighted = [
            (3, normalize(scores(&tainttoleration::score), true)),
            (2, normalize(scores(&nodeaffinity::score), false)),
            (2, podtopologyspread::scores(self.pod, self.cache, feasible)),
            (2, interpodaffinity::scores(self.pod, self.cache, self.namespaces, feasible)),
            (1, scores(&noderesources::least_allocated_score)),
            (1, scores(&noderesources::balanced_allocation_score)),
            (1, imagelocality::scores(self.pod, self.cache, feasible)),
        ];
        let total =
            |index: usize| weighted.iter().map(|(weight, scores)| weight * scores[index]).sum::<i64>();
        // Ties are broken at random: always taking the first would fill one node after another.
        let best = (0..feasible.len()).max_by_key(|index| (total(*index), rand::random::<u32>()))?;
        Some(feasible[best])
    }
}
