//! Selects a pod's node: the filters find the feasible nodes, and the highest score among them wins. The plugins and
//! their weights are those of the pod's profile.
//!
//! Upstream: `schedulePod` in `pkg/scheduler/schedule_one.go`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use skiff_kube::api::resource::v1::ResourceClaim;

use crate::cache::Cache;
use crate::config::{Plugin, Profile};
use crate::extender::{self, Verdicts};
use crate::framework::{FilterResult, NodeInfo, PodChanges, PodInfo, Rejection, normalize};
use crate::nominator::Nominator;
use crate::plugins::dynamicresources::{ClaimPlan, DeviceError, DynamicResources};
use crate::plugins::interpodaffinity::{InterPodAffinity, NamespaceLister};
use crate::plugins::nodevolumelimits::NodeVolumeLimits;
use crate::plugins::podtopologyspread::PodTopologySpread;
use crate::plugins::volumebinding::{ClaimError, PodVolumeClaims, PodVolumes, VolumeBinding};
use crate::plugins::volumerestrictions::VolumeRestrictions;
use crate::plugins::{
    imagelocality, interpodaffinity, nodeaffinity, nodeports, nodeunschedulable, podtopologyspread,
    tainttoleration, volumezone,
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
    device_error: Option<Box<DeviceError>>,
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
        let message = match self
            .claim_error
            .as_ref()
            .map(ToString::to_string)
            .or(self.device_error.as_ref().map(ToString::to_string))
        {
            Some(error) => format!("0/{nodes} nodes are available: {error}."),
            None => summary(&mut self.reasons.iter().map(|(reason, count)| (reason.as_str(), *count))),
        };
        let outcome = match preemption {
            Preemption::Nominated | Preemption::Skipped => return message,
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
    /// The profile has none, or a ResourceClaim is deallocated instead.
    Skipped,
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
    devices: Result<Option<DynamicResources<'a>>, DeviceError>,
    profile: &'a Profile,
    /// What the extenders have said, once they have been called.
    pub(crate) verdicts: Option<&'a Verdicts>,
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

    fn filter(&self, node: &NodeInfo, changes: PodChanges<'_>, profile: &Profile) -> FilterResult {
        run(profile, Plugin::VolumeRestrictions, || self.restrictions.filter(changes))?;
        run(profile, Plugin::NodeVolumeLimits, || self.limits.filter(node))?;
        run(profile, Plugin::VolumeBinding, || self.binding.find_pod_volumes(node).map(drop))?;
        run(profile, Plugin::VolumeZone, || volumezone::filter(&self.claims.bound, node))
    }
}

/// Runs a filter, unless it is disabled.
fn run(profile: &Profile, plugin: Plugin, filter: impl FnOnce() -> FilterResult) -> FilterResult {
    if profile.filters(plugin) { filter() } else { Ok(()) }
}

/// Returns the name of a pod's node. The search starts at `next_start` and advances it, so that in a large cluster
/// all nodes are considered in turn.
pub(crate) fn schedule_pod(cycle: &Cycle<'_>, next_start: &mut usize) -> Result<String, FitError> {
    // A preemptor takes the room that it has made, and a pod that names its node needs no search.
    let nominated = cycle.nominator.get(&cycle.pod.uid).map(|nomination| nomination.node.as_str());
    let named =
        cycle.pod.required_node_affinity.only_node().filter(|_| cycle.profile.filters(Plugin::NodeAffinity));
    if let Some(name) = nominated.or(named)
        && let Some(node) = cycle.cache.node(name).filter(|info| info.node.is_some())
        && cycle.volumes.is_ok()
        && cycle.devices.is_ok()
        && cycle.filter(node, &[]).is_ok()
    {
        return Ok(node.name.clone());
    }
    let feasible = feasible_nodes(cycle, next_start)?;
    cycle.select_host(&feasible).map(|node| node.name.clone()).ok_or_else(FitError::default)
}

/// At least one. Upstream: `findNodesThatFitPod`.
pub(crate) fn feasible_nodes<'a>(
    cycle: &Cycle<'a>,
    next_start: &mut usize,
) -> Result<Vec<&'a NodeInfo>, FitError> {
    if cycle.volumes.is_err() || cycle.devices.is_err() {
        return Err(FitError {
            nodes: cycle.cache.nodes().count(),
            claim_error: cycle.volumes.as_ref().err().cloned().map(Box::new),
            device_error: cycle.devices.as_ref().err().cloned().map(Box::new),
            ..FitError::default()
        });
    }
    let nodes = cycle.cache.nodes_across_zones();
    let enough = feasible_nodes_to_find(nodes.len(), cycle.profile.percentage_of_nodes);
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
    if let Some(failed) = cycle.devices().and_then(DynamicResources::selector_error) {
        let device_error = Some(Box::new(failed));
        return Err(FitError { nodes: nodes.len(), device_error, ..FitError::default() });
    }
    if feasible.is_empty() { Err(error) } else { Ok(feasible) }
}

/// Upstream: `numFeasibleNodesToFind`.
fn feasible_nodes_to_find(nodes: usize, percent: usize) -> usize {
    let percent = if percent > 0 { percent } else { 50usize.saturating_sub(nodes / 125).max(5) };
    (nodes * percent / 100).max(MIN_FEASIBLE_NODES)
}

impl<'a> Cycle<'a> {
    /// Upstream: `PreFilter`.
    pub(crate) fn new(
        pod: &'a PodInfo,
        cache: &'a Cache,
        nominator: &'a Nominator,
        namespaces: NamespaceLister<'a>,
        profile: &'a Profile,
    ) -> Self {
        let (spread, affinity) =
            (PodTopologySpread::new(pod, cache), InterPodAffinity::new(pod, cache, namespaces));
        let volumes = (!pod.claims.is_empty()).then(|| VolumePlugins::new(pod, cache)).transpose();
        let devices = match profile.filters(Plugin::DynamicResources) {
            true => DynamicResources::new(pod, &cache.devices),
            false => Ok(None),
        };
        Cycle {
            pod,
            cache,
            nominator,
            namespaces,
            spread,
            affinity,
            volumes,
            devices,
            profile,
            verdicts: None,
        }
    }

    fn devices(&self) -> Option<&DynamicResources<'a>> {
        self.devices.as_ref().ok()?.as_ref()
    }

    /// Runs the filters on a node from which the pods in `removed` have been taken.
    pub(crate) fn filter(&self, node: &NodeInfo, removed: &[Arc<PodInfo>]) -> FilterResult {
        let profile = self.profile;
        run(profile, Plugin::NodeUnschedulable, || nodeunschedulable::filter(self.pod, node))?;
        run(profile, Plugin::TaintToleration, || tainttoleration::filter(self.pod, node))?;
        run(profile, Plugin::NodeAffinity, || nodeaffinity::filter(self.pod, node, profile))?;
        let (added, mut node) = (self.nominator.nominated_pods(self.pod, &node.name), Cow::Borrowed(node));
        added.iter().for_each(|pod| node.to_mut().add_pod(pod.clone()));
        run(profile, Plugin::NodePorts, || nodeports::filter(self.pod, &node))?;
        let is_claimed = |name: &str| self.devices().is_some_and(|devices| devices.provides(&node, name));
        run(profile, Plugin::NodeResourcesFit, || profile.resources.filter(self.pod, &node, is_claimed))?;
        let changes = PodChanges { added: &added, removed };
        if let Ok(Some(volumes)) = &self.volumes {
            volumes.filter(&node, changes, profile)?;
        }
        run(profile, Plugin::PodTopologySpread, || self.spread.filter(&node, changes))?;
        run(profile, Plugin::InterPodAffinity, || self.affinity.filter(&node, changes))?;
        self.devices().map_or(Ok(()), |devices| devices.filter(&node))?;
        self.verdict(&node).map(drop).map_err(Rejection::unresolvable)
    }

    /// The extenders' score of a node, or why they reject it.
    fn verdict(&self, node: &NodeInfo) -> Result<i64, String> {
        let Some(verdicts) = self.verdicts else { return Ok(0) };
        verdicts.get(&node.name).cloned().unwrap_or_else(|| Err(extender::REJECTED.to_owned()))
    }

    /// What PreBind has to write to ResourceClaims for a node that has passed the filters.
    pub(crate) fn claim_plans(&self, node: &str) -> Vec<ClaimPlan> {
        self.devices()
            .zip(self.cache.node(node))
            .map(|(devices, node)| devices.plans(node))
            .unwrap_or_default()
    }

    /// The PostFilter of DynamicResources.
    pub(crate) fn claim_to_deallocate(&self) -> Option<Arc<ResourceClaim>> {
        let devices = self.devices().filter(|_| self.profile.post_filters(Plugin::DynamicResources))?;
        devices.claim_to_deallocate(&self.cache.nodes().collect::<Vec<_>>())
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
        let (profile, resources) = (self.profile, &self.profile.resources);
        let spread = match profile.default_constraints.is_some() && self.pod.spread_constraints.is_empty() {
            true => vec![0; feasible.len()],
            false => podtopologyspread::scores(self.pod, self.cache, feasible),
        };
        let devices = scores(&|_, node| self.devices().map_or(0, |devices| devices.score(node)));
        let plugins = [
            (Plugin::TaintToleration, normalize(scores(&tainttoleration::score), true)),
            (
                Plugin::NodeAffinity,
                normalize(scores(&|pod, node| nodeaffinity::score(pod, node, profile)), false),
            ),
            (Plugin::PodTopologySpread, spread),
            (
                Plugin::InterPodAffinity,
                interpodaffinity::scores(self.pod, self.cache, self.namespaces, feasible, profile),
            ),
            (Plugin::NodeResourcesFit, scores(&|pod, node| resources.fit_score(pod, node))),
            (
                Plugin::NodeResourcesBalancedAllocation,
                scores(&|pod, node| resources.balanced_allocation_score(pod, node)),
            ),
            (Plugin::ImageLocality, imagelocality::scores(self.pod, self.cache, feasible)),
            (Plugin::DynamicResources, normalize(devices, false)),
        ];
        let total = |index: usize| {
            let own: i64 =
                plugins.iter().map(|(plugin, scores)| profile.weight(*plugin) * scores[index]).sum();
            own.saturating_add(self.verdict(feasible[index]).unwrap_or(0))
        };
        // Ties are broken at random: always taking the first would fill one node after another.
        let best = (0..feasible.len()).max_by_key(|index| (total(*index), rand::random::<u32>()))?;
        Some(feasible[best])
    }
}
