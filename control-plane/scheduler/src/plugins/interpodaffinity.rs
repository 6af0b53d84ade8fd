//! InterPodAffinity: pod affinity and anti-affinity. Pods are counted once per scheduling cycle, and the counts are
//! looked up for each node.
//!
//! Upstream: `plugins/interpodaffinity`.

use std::collections::{BTreeMap, HashMap};

use skiff_kube::Cached;
use skiff_kube::core::{Namespace, PodAffinity, PodAffinityTerm, PodAntiAffinity};
use skiff_kube::labels::Selector;

use super::{DomainCounts, merge_match_label_keys};
use crate::cache::Cache;
use crate::config::Profile;
use crate::framework::{FilterResult, NodeInfo, PodChanges, PodInfo, Rejection, normalize};

/// Looks up a namespace by its name.
pub(crate) type NamespaceLister<'a> = &'a dyn Fn(&str) -> Option<Cached<Namespace>>;

/// A parsed `PodAffinityTerm`. Upstream: `framework.AffinityTerm`.
#[derive(Debug)]
pub(crate) struct AffinityTerm {
    topology_key: String,
    /// `None` selects no pod.
    selector: Option<Selector>,
    /// It applies to these namespaces, and to those that `namespace_selector` selects.
    namespaces: Vec<String>,
    namespace_selector: Option<Selector>,
}

impl AffinityTerm {
    /// `namespace` and `labels` are those of the term's pod. `None` if its namespaceSelector is invalid.
    fn new(term: PodAffinityTerm, namespace: &str, labels: &BTreeMap<String, String>) -> Option<Self> {
        let mut selector = term.label_selector;
        merge_match_label_keys(&mut selector, term.match_label_keys, labels);
        let mut namespaces = term.namespaces.unwrap_or_default();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(namespace.to_owned());
        }
        Some(AffinityTerm {
            topology_key: term.topology_key,
            selector: selector.and_then(|selector| Selector::new(&selector).ok()),
            namespaces,
            namespace_selector: term.namespace_selector.as_ref().map(Selector::new).transpose().ok()?,
        })
    }

    fn matches(&self, pod: &PodInfo, namespaces: NamespaceLister<'_>) -> bool {
        let selects_namespace = |selector: &Selector| {
            selector.is_empty() || {
                let namespace = namespaces(&pod.key.namespace);
                selector.matches(|key| namespace.as_ref()?.label(key))
            }
        };
        self.selector.as_ref().is_some_and(|selector| selector.matches(|key| pod.label(key)))
            && (self.namespaces.contains(&pod.key.namespace)
                || self.namespace_selector.as_ref().is_some_and(selects_namespace))
    }

    /// Adds up the numbers of matching pods on each node; domains without any are left out.
    fn count(&self, nodes: &[(&NodeInfo, i64)]) -> DomainCounts {
        let mut counts = DomainCounts::new();
        for &(node, pods) in nodes {
            if let Some(domain) = node.label(&self.topology_key).filter(|_| pods > 0) {
                *counts.entry(domain.to_owned()).or_default() += pods;
            }
        }
        counts
    }
}

/// All terms of a pod.
#[derive(Debug)]
pub(crate) struct AffinityTerms {
    /// The required ones.
    pub(crate) affinity: Vec<AffinityTerm>,
    pub(crate) anti_affinity: Vec<AffinityTerm>,
    /// With their weights, which are negative for anti-affinity.
    preferred: Vec<(i64, AffinityTerm)>,
}

impl AffinityTerms {
    pub(crate) fn is_empty(&self) -> bool {
        self.affinity.is_empty() && self.anti_affinity.is_empty() && self.preferred.is_empty()
    }

    /// Whether a pod matches all required affinity terms.
    pub(crate) fn has_affinity_to(&self, pod: &PodInfo, namespaces: NamespaceLister<'_>) -> bool {
        self.affinity.iter().all(|term| term.matches(pod, namespaces))
    }

    pub(crate) fn new(
        affinity: Option<PodAffinity>,
        anti_affinity: Option<PodAntiAffinity>,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> AffinityTerms {
        let (affinity, anti_affinity) = (affinity.unwrap_or_default(), anti_affinity.unwrap_or_default());
        let parse = |term| AffinityTerm::new(term, namespace, labels);
        let required = |terms: Option<Vec<_>>| terms.into_iter().flatten().filter_map(parse).collect();
        let mut preferred = Vec::new();
        for (sign, terms) in [
            (1, affinity.preferred_during_scheduling_ignored_during_execution),
            (-1, anti_affinity.preferred_during_scheduling_ignored_during_execution),
        ] {
            for term in terms.into_iter().flatten() {
                preferred.extend(
                    parse(term.pod_affinity_term).map(|parsed| (sign * i64::from(term.weight), parsed)),
                );
            }
        }
        AffinityTerms {
            affinity: required(affinity.required_during_scheduling_ignored_during_execution),
            anti_affinity: required(anti_affinity.required_during_scheduling_ignored_during_execution),
            preferred,
        }
    }
}

/// Numbers by topology key and domain.
type TopologyCounts<'a> = HashMap<&'a str, HashMap<&'a str, i64>>;

fn add<'a>(counts: &mut TopologyCounts<'a>, term: &'a AffinityTerm, node: &'a NodeInfo, amount: i64) {
    if let Some(domain) = node.label(&term.topology_key) {
        *counts.entry(&term.topology_key).or_default().entry(domain).or_default() += amount;
    }
}

/// The sum over a node's domains.
fn sum(counts: &TopologyCounts<'_>, node: &NodeInfo) -> i64 {
    counts.iter().filter_map(|(key, domains)| domains.get(node.label(key)?)).sum()
}

/// The counts for one incoming pod. Upstream: `preFilterState`.
pub(crate) struct InterPodAffinity<'a> {
    pod: &'a PodInfo,
    namespaces: NamespaceLister<'a>,
    /// For each affinity term, the pods that match all of them.
    affinity: Vec<(&'a AffinityTerm, DomainCounts)>,
    anti_affinity: Vec<(&'a AffinityTerm, DomainCounts)>,
    /// The anti-affinity terms of existing pods that match it.
    existing_anti_affinity: TopologyCounts<'a>,
}

impl<'a> InterPodAffinity<'a> {
    pub(crate) fn new(pod: &'a PodInfo, cache: &'a Cache, namespaces: NamespaceLister<'a>) -> Self {
        let mut existing_anti_affinity = TopologyCounts::new();
        for (other, node) in cache.pods_with_affinity() {
            let terms = other.terms.anti_affinity.iter().filter(|term| term.matches(pod, namespaces));
            terms.for_each(|term| add(&mut existing_anti_affinity, term, node, 1));
        }
        let AffinityTerms { affinity, anti_affinity, .. } = &pod.terms;
        let by_node = |matches: &dyn Fn(&PodInfo) -> bool| -> Vec<_> {
            cache.nodes().map(|node| (node, node.count_pods(matches))).collect()
        };
        let matching_all = match affinity.is_empty() {
            true => Vec::new(),
            false => by_node(&|other| pod.terms.has_affinity_to(other, namespaces)),
        };
        let count_own =
            |term: &'a AffinityTerm| (term, term.count(&by_node(&|other| term.matches(other, namespaces))));
        InterPodAffinity {
            pod,
            namespaces,
            affinity: affinity.iter().map(|term| (term, term.count(&matching_all))).collect(),
            anti_affinity: anti_affinity.iter().map(count_own).collect(),
            existing_anti_affinity,
        }
    }

    pub(crate) fn filter(&self, node: &NodeInfo, changes: PodChanges<'_>) -> FilterResult {
        let (pod, namespaces) = (self.pod, self.namespaces);
        if !self.has_affinity(node, changes) {
            return Err(Rejection::unresolvable("node(s) didn't match pod affinity rules"));
        }
        for (term, counts) in &self.anti_affinity {
            let Some(domain) = node.label(&term.topology_key) else { continue };
            if counts.get(domain).unwrap_or(&0) + changes.count(|other| term.matches(other, namespaces)) > 0 {
                return Err(Rejection::resolvable(vec![
                    "node(s) didn't match pod anti-affinity rules".to_owned(),
                ]));
            }
        }
        let excluding_terms = |other: &PodInfo| {
            let terms =
                other.terms.anti_affinity.iter().filter(|term| node.label(&term.topology_key).is_some());
            terms.filter(|term| term.matches(pod, namespaces)).count() as i64
        };
        if sum(&self.existing_anti_affinity, node) + changes.sum(excluding_terms) > 0 {
            let reason = "node(s) didn't satisfy existing pods anti-affinity rules";
            return Err(Rejection::resolvable(vec![reason.to_owned()]));
        }
        Ok(())
    }

    /// Nominated pods satisfy no affinity, since they may go elsewhere.
    fn has_affinity(&self, node: &NodeInfo, changes: PodChanges<'_>) -> bool {
        if self.affinity.is_empty() {
            return true;
        }
        let matches = |other: &PodInfo| self.pod.terms.has_affinity_to(other, self.namespaces);
        let removed = changes.removed.iter().filter(|other| matches(other)).count() as i64;
        // The first of a group of pods with affinity to each other may go to any domain.
        let is_first = matches(self.pod)
            && self.affinity.iter().all(|(_, counts)| counts.values().sum::<i64>() <= removed);
        self.affinity.iter().all(|(term, counts)| {
            let domain = node.label(&term.topology_key);
            domain.is_some_and(|domain| is_first || counts.get(domain).is_some_and(|count| *count > removed))
        })
    }
}

/// The normalized scores of the feasible nodes: by the pod's preferred terms, and by the preferred and the required
/// affinity terms of existing pods that match it.
pub(crate) fn scores(
    pod: &PodInfo,
    cache: &Cache,
    namespaces: NamespaceLister<'_>,
    feasible: &[&NodeInfo],
    profile: &Profile,
) -> Vec<i64> {
    if profile.ignores_existing_preferences && pod.terms.preferred.is_empty() {
        return vec![0; feasible.len()];
    }
    let mut weights = TopologyCounts::new();
    for (weight, term) in &pod.terms.preferred {
        for node in cache.nodes() {
            add(&mut weights, term, node, weight * node.count_pods(|other| term.matches(other, namespaces)));
        }
    }
    for (other, node) in cache.pods_with_affinity() {
        let required = other.terms.affinity.iter().map(|term| (profile.hard_pod_affinity_weight, term));
        let terms = required.chain(other.terms.preferred.iter().map(|(weight, term)| (*weight, term)));
        terms
            .filter(|(_, term)| term.matches(pod, namespaces))
            .for_each(|(weight, term)| add(&mut weights, term, node, weight));
    }
    let sums: Vec<i64> = feasible.iter().map(|node| sum(&weights, node)).collect();
    let min = sums.iter().min().copied().unwrap_or(0);
    normalize(sums.iter().map(|sum| sum - min).collect(), false)
}
