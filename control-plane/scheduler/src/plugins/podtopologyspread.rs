//! PodTopologySpread: `topologySpreadConstraints`. Without any, the pods of one controller are spread over nodes
//! and zones. Pods are counted once per scheduling cycle, and the counts are looked up for each node.
//!
//! Upstream: `plugins/podtopologyspread`.

use std::collections::BTreeMap;

use skiff_kube::core::TopologySpreadConstraint;
use skiff_kube::labels::Selector;

use super::{DomainCounts, merge_match_label_keys};
use crate::cache::Cache;
use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

/// The topology keys of the default constraints.
const DEFAULT_TOPOLOGY_KEYS: [&str; 2] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"];
const REASON: &str = "node(s) didn't match pod topology spread constraints";

/// A parsed `TopologySpreadConstraint`.
#[derive(Debug)]
pub(crate) struct Constraint {
    topology_key: String,
    max_skew: i64,
    /// DoNotSchedule, as opposed to ScheduleAnyway.
    required: bool,
    min_domains: i64,
    selector: Selector,
}

impl Constraint {
    /// `labels` are those of the constraint's pod. `None` if the selector is invalid.
    pub(crate) fn new(
        constraint: TopologySpreadConstraint,
        labels: &BTreeMap<String, String>,
    ) -> Option<Self> {
        let mut selector = constraint.label_selector;
        merge_match_label_keys(&mut selector, constraint.match_label_keys, labels);
        Some(Constraint {
            topology_key: constraint.topology_key,
            max_skew: constraint.max_skew.max(1).into(),
            required: constraint.when_unsatisfiable != "ScheduleAnyway",
            min_domains: constraint.min_domains.unwrap_or(1).into(),
            selector: Selector::new(&selector.unwrap_or_default()).ok()?,
        })
    }

    fn matches(&self, namespace: &str, pod: &PodInfo) -> bool {
        pod.key.namespace == namespace && self.selector.matches_set(Some(&pod.labels))
    }
}

struct Required<'a> {
    topology_key: &'a str,
    counts: DomainCounts,
    /// The most matching pods that a domain may have before the incoming pod.
    max_count: i64,
}

/// The counts for one incoming pod.
#[derive(Default)]
pub(crate) struct PodTopologySpread<'a> {
    required: Vec<Required<'a>>,
    /// With their topology keys.
    preferred: Vec<(&'a str, DomainCounts)>,
}

impl<'a> PodTopologySpread<'a> {
    /// Upstream: `PreFilter` and `PreScore`.
    pub(crate) fn new(pod: &'a PodInfo, cache: &Cache) -> Self {
        let mut state = PodTopologySpread::default();
        for constraint in &pod.spread_constraints {
            let topology_key = constraint.topology_key.as_str();
            let mut counts = DomainCounts::new();
            // Domains that the pod's node affinity excludes do not count.
            for node in cache.nodes().filter(|node| pod.required_node_affinity.matches(*node)) {
                let pods = node.count_pods(|other| constraint.matches(&pod.key.namespace, other));
                add(&mut counts, node, topology_key, pods);
            }
            if !constraint.required {
                state.preferred.push((topology_key, counts));
                continue;
            }
            let enough_domains = counts.len() as i64 >= constraint.min_domains;
            let global_min = counts.values().min().copied().filter(|_| enough_domains).unwrap_or(0);
            let self_match = i64::from(constraint.matches(&pod.key.namespace, pod));
            let max_count = global_min + constraint.max_skew - self_match;
            state.required.push(Required { topology_key, counts, max_count });
        }
        if pod.spread_constraints.is_empty() && pod.controller.is_some() {
            state.preferred = DEFAULT_TOPOLOGY_KEYS.map(|key| (key, DomainCounts::new())).into();
            for node in cache.nodes() {
                let siblings = node.count_pods(|other| other.controller == pod.controller);
                state.preferred.iter_mut().for_each(|(key, counts)| add(counts, node, key, siblings));
            }
        }
        state
    }

    pub(crate) fn filter(&self, node: &NodeInfo) -> FilterResult {
        for Required { topology_key, counts, max_count } in &self.required {
            let Some(domain) = node.label(topology_key) else {
                return Err(Rejection::unresolvable(format!("{REASON} (missing required label)")));
            };
            if counts.get(domain).copied().unwrap_or(0) > *max_count {
                return Err(Rejection::unresolvable(REASON));
            }
        }
        Ok(())
    }

    /// The number of matching pods in the node's domains; lower is better.
    pub(crate) fn score(&self, node: &NodeInfo) -> i64 {
        self.preferred.iter().filter_map(|(key, counts)| counts.get(node.label(key)?)).sum()
    }
}

/// Adds pods to a node's domain, if it has one.
fn add(counts: &mut DomainCounts, node: &NodeInfo, topology_key: &str, pods: i64) {
    if let Some(domain) = node.label(topology_key) {
        *counts.entry(domain.to_owned()).or_default() += pods;
    }
}
