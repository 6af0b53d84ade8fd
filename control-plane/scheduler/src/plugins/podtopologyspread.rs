//! PodTopologySpread: `topologySpreadConstraints`. Without any, the pods of one controller, or else of the same
//! Services, are spread over nodes and zones.
//! Pods are counted once per scheduling cycle, and the counts are looked up for each node.
//!
//! Upstream: `plugins/podtopologyspread`.

use std::collections::{BTreeMap, HashMap, HashSet};

use skiff_kube::core::TopologySpreadConstraint;
use skiff_kube::labels::Selector;

use super::{DomainCounts, merge_match_label_keys, tainttoleration};
use crate::cache::{Cache, Counts};
use crate::framework::{FilterResult, MAX_NODE_SCORE, NodeInfo, PodChanges, PodInfo, Rejection};

/// The `maxSkew` of the default constraints.
const HOSTNAME_MAX_SKEW: i64 = 3;
const ZONE_MAX_SKEW: i64 = 5;
const REASON: &str = "node(s) didn't match pod topology spread constraints";

/// A parsed `TopologySpreadConstraint`.
#[derive(Debug)]
pub(crate) struct Constraint {
    topology_key: String,
    max_skew: i64,
    /// DoNotSchedule, as opposed to ScheduleAnyway.
    required: bool,
    min_domains: i64,
    /// `None` selects no pod.
    selector: Option<Selector>,
    /// Of a profile's default constraint, which selects the pods of this controller.
    controller: Option<Box<str>>,
    /// `nodeAffinityPolicy: Honor`.
    honors_node_affinity: bool,
    /// `nodeTaintsPolicy: Honor`.
    honors_taints: bool,
}

impl Constraint {
    /// `labels` are those of the constraint's pod.
    pub(crate) fn new(constraint: TopologySpreadConstraint, labels: &BTreeMap<String, String>) -> Self {
        let mut selector = constraint.label_selector;
        merge_match_label_keys(&mut selector, constraint.match_label_keys, labels);
        Constraint {
            topology_key: constraint.topology_key,
            controller: None,
            max_skew: constraint.max_skew.max(1).into(),
            required: constraint.when_unsatisfiable != "ScheduleAnyway",
            min_domains: constraint.min_domains.unwrap_or(1).into(),
            selector: selector.and_then(|selector| Selector::new(&selector).ok()),
            honors_node_affinity: constraint.node_affinity_policy.as_deref() != Some("Ignore"),
            honors_taints: constraint.node_taints_policy.as_deref() == Some("Honor"),
        }
    }

    fn selects(&self, pod: &PodInfo) -> bool {
        self.selector.as_ref().is_some_and(|selector| selector.matches(|key| pod.label(key)))
            || (self.controller.is_some() && self.controller == pod.controller)
    }

    /// Whether another pod counts for the constraint of `pod`. With an empty selector none does.
    pub(crate) fn counts(&self, pod: &PodInfo, other: &PodInfo) -> bool {
        other.key.namespace == pod.key.namespace
            && !other.is_terminating
            && self.selects(other)
            && self.selector.as_ref().is_none_or(|selector| !selector.is_empty())
    }

    /// The matching pods in each domain. A node counts if it has the keys of all constraints of this kind, and the
    /// inclusion policies admit it.
    fn count<'a>(&self, pod: &PodInfo, nodes: impl Iterator<Item = &'a NodeInfo>) -> DomainCounts {
        let mut counts = DomainCounts::new();
        for node in nodes {
            if has_topology_keys(pod, node, self.required)
                && (!self.honors_node_affinity || pod.required_node_affinity.matches(node))
                && (!self.honors_taints || tainttoleration::filter(pod, node).is_ok())
            {
                add(&mut counts, node, &self.topology_key, node.count_pods(|other| self.counts(pod, other)));
            }
        }
        counts
    }
}

/// Gives a pending pod without constraints those of its profile, if it has a controller or a Service.
pub(crate) fn apply_defaults(pod: &mut PodInfo, defaults: &[TopologySpreadConstraint]) {
    let has_siblings = pod.controller.is_some() || pod.service_selector.is_some();
    if pod.spread_constraints.is_empty() && has_siblings && pod.node_name.is_empty() {
        let labels: BTreeMap<String, String> = pod.labels.iter().cloned().collect();
        let constraints = defaults.iter().map(|default| Constraint {
            controller: pod.controller.clone(),
            selector: pod.service_selector.as_deref().cloned(),
            ..Constraint::new(default.clone(), &labels)
        });
        pod.spread_constraints = constraints.collect();
    }
}

fn has_topology_keys(pod: &PodInfo, node: &NodeInfo, required: bool) -> bool {
    let mut constraints = pod.spread_constraints.iter().filter(|constraint| constraint.required == required);
    constraints.all(|constraint| node.label(&constraint.topology_key).is_some())
}

/// Adds pods to a node's domain, if it has one.
fn add(counts: &mut DomainCounts, node: &NodeInfo, topology_key: &str, pods: i64) {
    if let Some(domain) = node.label(topology_key) {
        *counts.entry(domain.to_owned()).or_default() += pods;
    }
}

struct Required<'a> {
    constraint: &'a Constraint,
    counts: DomainCounts,
    /// The two lowest counts, so that the minimum is known when one domain changes. Upstream: `criticalPaths`.
    lowest: [i64; 2],
}

/// The counts for one incoming pod. Upstream: `preFilterState`.
pub(crate) struct PodTopologySpread<'a> {
    pod: &'a PodInfo,
    required: Vec<Required<'a>>,
}

impl<'a> PodTopologySpread<'a> {
    pub(crate) fn new(pod: &'a PodInfo, cache: &Cache) -> Self {
        let required =
            pod.spread_constraints.iter().filter(|constraint| constraint.required).map(|constraint| {
                let counts = constraint.count(pod, cache.nodes());
                let mut sorted: Vec<i64> = counts.values().copied().collect();
                sorted.sort_unstable();
                Required {
                    constraint,
                    counts,
                    lowest: [0, 1].map(|at| sorted.get(at).copied().unwrap_or(i64::MAX)),
                }
            });
        PodTopologySpread { pod, required: required.collect() }
    }

    pub(crate) fn filter(&self, node: &NodeInfo, changes: PodChanges<'_>) -> FilterResult {
        for Required { constraint, counts, lowest: [first, second] } in &self.required {
            let Some(domain) = node.label(&constraint.topology_key) else {
                return Err(Rejection::unresolvable(format!("{REASON} (missing required label)")));
            };
            let before = counts.get(domain).copied().unwrap_or(0);
            let count = before + changes.count(|other| constraint.counts(self.pod, other));
            let global_min = match counts.len() as i64 >= constraint.min_domains {
                true => count.min(*if before == *first { second } else { first }),
                false => 0,
            };
            if count + i64::from(constraint.selects(self.pod)) - global_min > constraint.max_skew {
                return Err(Rejection::resolvable(vec![REASON.to_owned()]));
            }
        }
        Ok(())
    }
}

/// Scores a domain by its matching pods. Upstream: `scoreForCount` and `topologyNormalizingWeight`.
fn scorer(domains: usize, max_skew: i64) -> impl Fn(i64) -> f64 {
    let weight = ((domains + 2) as f64).ln();
    move |count| count as f64 * weight + (max_skew - 1) as f64
}

/// The sums over the default constraints. Beside the feasible nodes, it reads only those with siblings.
fn default_sums(
    pod: &PodInfo,
    siblings: Option<&Counts>,
    cache: &Cache,
    feasible: &[&NodeInfo],
) -> Vec<Option<f64>> {
    let mut zones: HashMap<&str, i64> =
        feasible.iter().filter_map(|node| Some((node.zone.as_deref()?, 0))).collect();
    if !zones.is_empty() {
        for (name, pods) in siblings.into_iter().flatten() {
            if let Some(node) = cache.node(name).filter(|info| info.node.is_some())
                && let Some(zone) = node.zone.as_deref()
                && let Some(count) = zones.get_mut(zone)
                && pod.required_node_affinity.matches(node)
            {
                *count += *pods;
            }
        }
    }
    // The nodes without a zone are one more domain.
    let domains = zones.len() + usize::from(feasible.iter().any(|node| node.zone.is_none()));
    let (by_node, by_zone) = (scorer(feasible.len(), HOSTNAME_MAX_SKEW), scorer(domains, ZONE_MAX_SKEW));
    let sum = |node: &&NodeInfo| {
        let own = match node.has_hostname {
            true => by_node(siblings.and_then(|counts| counts.get(node.name.as_str())).copied().unwrap_or(0)),
            false => 0.0,
        };
        Some(own + node.zone.as_deref().and_then(|zone| zones.get(zone)).map_or(0.0, |count| by_zone(*count)))
    };
    feasible.iter().map(sum).collect()
}

/// The sums over a pod's preferred constraints; `None` for a node that lacks a topology key.
fn preferred_sums(pod: &PodInfo, cache: &Cache, feasible: &[&NodeInfo]) -> Vec<Option<f64>> {
    let mut sums: Vec<Option<f64>> =
        feasible.iter().map(|node| has_topology_keys(pod, node, false).then_some(0.0)).collect();
    for constraint in pod.spread_constraints.iter().filter(|constraint| !constraint.required) {
        let key = constraint.topology_key.as_str();
        let scored = feasible.iter().zip(&sums).filter(|(_, sum)| sum.is_some());
        let domains: HashSet<_> = scored.map(|(node, _)| node.label(key)).collect();
        // Only the scored domains: by hostname, they have a small part of a large cluster's pods.
        let counts = constraint.count(pod, cache.nodes().filter(|node| domains.contains(&node.label(key))));
        let score = scorer(domains.len(), constraint.max_skew);
        for (node, sum) in feasible.iter().zip(&mut sums) {
            if let (Some(domain), Some(sum)) = (node.label(key), sum) {
                *sum += score(counts.get(domain).copied().unwrap_or(0));
            }
        }
    }
    sums
}

/// The normalized scores of the feasible nodes: higher where a node's domains have fewer matching pods, and zero
/// where it lacks a topology key.
pub(crate) fn scores(pod: &PodInfo, cache: &Cache, feasible: &[&NodeInfo]) -> Vec<i64> {
    let sums = match (pod.spread_constraints.as_slice(), &pod.controller, &pod.service_selector) {
        ([], Some(controller), _) => default_sums(pod, cache.controlled_by(controller), cache, feasible),
        ([], None, Some(selector)) => {
            let is_sibling = |other: &PodInfo| {
                other.key.namespace == pod.key.namespace
                    && !other.is_terminating
                    && selector.matches(|key| other.label(key))
            };
            let counts =
                cache.nodes().map(|node| (node, node.count_pods(is_sibling))).filter(|(_, pods)| *pods > 0);
            let siblings: Counts = counts.map(|(node, pods)| (node.name.as_str().into(), pods)).collect();
            default_sums(pod, Some(&siblings), cache, feasible)
        }
        _ => preferred_sums(pod, cache, feasible),
    };
    let sums: Vec<Option<i64>> = sums.iter().map(|sum| sum.map(|sum| sum.round() as i64)).collect();
    let (min, max) = (sums.iter().flatten().min().unwrap_or(&0), sums.iter().flatten().max().unwrap_or(&0));
    let score = |sum: i64| (MAX_NODE_SCORE * (max + min - sum)).checked_div(*max).unwrap_or(MAX_NODE_SCORE);
    sums.iter().map(|sum| sum.map_or(0, score)).collect()
}
