//! Limits on the lists of a pod that are evaluated for every node, or for every other pod. Upstream has none.

use skiff_kube::core::{Affinity, NodeAffinity, PodAffinityTerm, TopologySpreadConstraint};
use skiff_kube::meta::LabelSelector;

/// A limit, and the error of a pod that is beyond it.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the pod is beyond the scheduler's limit of {0} {1}")]
pub(crate) struct Limit(usize, &'static str);

static TERMS: Limit = Limit(100, "pod affinity terms and topology spread constraints");
static REQUIREMENTS: Limit = Limit(1000, "requirements and namespaces in its pod selectors");
static NODE_ENTRIES: Limit = Limit(10_000, "terms, requirements and values in its node affinity");
pub(super) static TOLERATIONS: Limit = Limit(1000, "tolerations");
pub(super) static RESOURCES: Limit = Limit(100, "resource names");
pub(super) static CLAIMS: Limit = Limit(512, "persistent volume claims");
pub(super) static RESOURCE_CLAIMS: Limit =
    Limit(skiff_kube::resourceclaim::MAX_POD_CLAIMS, "resource claims");

impl Limit {
    pub(super) fn check(&'static self, count: usize) -> Result<(), &'static Limit> {
        if count > self.0 { Err(self) } else { Ok(()) }
    }
}

pub(super) fn len<T>(list: &Option<Vec<T>>) -> usize {
    list.as_ref().map_or(0, Vec::len)
}

fn requirements(selector: &Option<LabelSelector>) -> usize {
    let count = |selector: &LabelSelector| {
        selector.match_labels.as_ref().map_or(0, |labels| labels.len()) + len(&selector.match_expressions)
    };
    selector.as_ref().map_or(0, count)
}

fn node_entries(affinity: &NodeAffinity) -> usize {
    let required = affinity.required_during_scheduling_ignored_during_execution.iter();
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
    let terms =
        required.flat_map(|all| &all.node_selector_terms).chain(preferred.map(|term| &term.preference));
    let entries = terms.map(|term| {
        let requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
        1 + requirements.map(|requirement| 1 + len(&requirement.values)).sum::<usize>()
    });
    entries.sum()
}

pub(super) fn check_placement(
    affinity: &Affinity,
    constraints: &[TopologySpreadConstraint],
) -> Result<(), &'static Limit> {
    let attracting = affinity.pod_affinity.iter().map(|all| {
        (
            &all.required_during_scheduling_ignored_during_execution,
            &all.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let repelling = affinity.pod_anti_affinity.iter().map(|all| {
        (
            &all.required_during_scheduling_ignored_during_execution,
            &all.preferred_during_scheduling_ignored_during_execution,
        )
    });
    let mut terms: Vec<&PodAffinityTerm> = Vec::new();
    for (required, preferred) in attracting.chain(repelling) {
        terms.extend(required.iter().flatten());
        terms.extend(preferred.iter().flatten().map(|term| &term.pod_affinity_term));
    }
    TERMS.check(terms.len() + constraints.len())?;
    let of_terms = terms.iter().map(|term| {
        let selectors = requirements(&term.label_selector) + requirements(&term.namespace_selector);
        selectors + len(&term.match_label_keys) + len(&term.namespaces)
    });
    let of_constraints =
        constraints.iter().map(|one| requirements(&one.label_selector) + len(&one.match_label_keys));
    REQUIREMENTS.check(of_terms.chain(of_constraints).sum())?;
    NODE_ENTRIES.check(affinity.node_affinity.as_ref().map_or(0, node_entries))
}
