//! InterPodAffinity: pod affinity and anti-affinity. Pods are counted once per scheduling cycle, and the counts are
//! looked up for each node.
//!
//! Upstream: `plugins/interpodaffinity`.

use std::collections::{BTreeMap, HashSet};

use skiff_kube::Cached;
use skiff_kube::core::{Namespace, PodAffinity, PodAffinityTerm, PodAntiAffinity};
use skiff_kube::labels::Selector;

use super::{DomainCounts, merge_match_label_keys};
use crate::cache::Cache;
use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

/// Looks up a namespace by its name.
pub(crate) type NamespaceLister<'a> = &'a dyn Fn(&str) -> Option<Cached<Namespace>>;

/// A parsed `PodAffinityTerm`. Upstream: `framework.AffinityTerm`.
#[derive(Debug)]
pub(crate) struct AffinityTerm {
    topology_key: String,
    selector: Selector,
    /// It applies to these namespaces, and to those that `namespace_selector` selects.
    namespaces: Vec<String>,
    namespace_selector: Option<Selector>,
}

impl AffinityTerm {
    /// `namespace` and `labels` are those of the term's pod. `None` if it has no valid selector.
    fn new(term: PodAffinityTerm, namespace: &str, labels: &BTreeMap<String, String>) -> Option<Self> {
        let mut selector = term.label_selector;
        merge_match_label_keys(&mut selector, term.match_label_keys, labels);
        let mut namespaces = term.namespaces.unwrap_or_default();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.push(namespace.to_owned());
        }
        Some(AffinityTerm {
            topology_key: term.topology_key,
            selector: Selector::new(&selector?).ok()?,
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
        self.selector.matches_set(Some(&pod.labels))
            && (self.namespaces.contains(&pod.key.namespace)
                || self.namespace_selector.as_ref().is_some_and(selects_namespace))
    }

    /// Counts the matching pods; domains without any are left out.
    fn count(&self, cache: &Cache, namespaces: NamespaceLister<'_>) -> DomainCounts {
        let mut counts = DomainCounts::new();
        for node in cache.nodes() {
            let pods = node.count_pods(|pod| self.matches(pod, namespaces));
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

/// The counts for one incoming pod.
pub(crate) struct InterPodAffinity<'a> {
    affinity: Vec<(&'a AffinityTerm, DomainCounts)>,
    /// No pod matches its affinity but itself: the first of a group may go to any domain.
    is_first: bool,
    anti_affinity: Vec<(&'a AffinityTerm, DomainCounts)>,
    /// The topology keys and values that the anti-affinity of existing pods excludes it from.
    existing_anti_affinity: HashSet<(&'a str, &'a str)>,
    preferred: Vec<(i64, &'a AffinityTerm, DomainCounts)>,
}

impl<'a> InterPodAffinity<'a> {
    /// Upstream: `PreFilter` and `PreScore`.
    pub(crate) fn new(pod: &'a PodInfo, cache: &'a Cache, namespaces: NamespaceLister<'_>) -> Self {
        let matches = |term: &AffinityTerm| term.matches(pod, namespaces);
        let count = |term: &AffinityTerm| term.count(cache, namespaces);
        let mut existing_anti_affinity = HashSet::new();
        if cache.has_pods_with_anti_affinity() {
            for node in cache.nodes() {
                let terms = node.pods.values().flat_map(|other| &other.terms.anti_affinity);
                let keys = terms.filter(|term| matches(term)).map(|term| term.topology_key.as_str());
                existing_anti_affinity.extend(keys.filter_map(|key| Some((key, node.label(key)?))));
            }
        }
        let affinity: Vec<_> = pod.terms.affinity.iter().map(|term| (term, count(term))).collect();
        InterPodAffinity {
            is_first: affinity.iter().all(|(term, counts)| counts.is_empty() && matches(term)),
            affinity,
            anti_affinity: pod.terms.anti_affinity.iter().map(|term| (term, count(term))).collect(),
            existing_anti_affinity,
            preferred: pod
                .terms
                .preferred
                .iter()
                .map(|(weight, term)| (*weight, term, count(term)))
                .collect(),
        }
    }

    pub(crate) fn filter(&self, node: &NodeInfo) -> FilterResult {
        if self.existing_anti_affinity.iter().any(|(key, domain)| node.label(key) == Some(domain)) {
            return Err(Rejection::unresolvable("node(s) didn't satisfy existing pods anti-affinity rules"));
        }
        let is_satisfied = |(term, counts): &(&AffinityTerm, DomainCounts)| {
            node.label(&term.topology_key).is_some_and(|domain| self.is_first || counts.contains_key(domain))
        };
        if !self.affinity.iter().all(is_satisfied) {
            return Err(Rejection::unresolvable("node(s) didn't match pod affinity rules"));
        }
        if self.anti_affinity.iter().any(|(term, counts)| pods_in_domain(term, counts, node) > 0) {
            return Err(Rejection::unresolvable("node(s) didn't match pod anti-affinity rules"));
        }
        Ok(())
    }

    /// The weighted number of pods in the node's domains that match the preferred terms.
    pub(crate) fn score(&self, node: &NodeInfo) -> i64 {
        self.preferred.iter().map(|(weight, term, counts)| weight * pods_in_domain(term, counts, node)).sum()
    }
}

fn pods_in_domain(term: &AffinityTerm, counts: &DomainCounts, node: &NodeInfo) -> i64 {
    node.label(&term.topology_key).and_then(|domain| counts.get(domain)).copied().unwrap_or(0)
}
