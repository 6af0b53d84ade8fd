//! Node affinity, pod affinity and pod anti-affinity.

use skiff_kube::core::{Affinity, NodeAffinity, PodAffinityTerm};

use super::label_keys::validate_label_keys;
use super::node_selector::{validate_node_selector, validate_term};
use super::{PREFERRED, REQUIRED};
use crate::meta::validate_label_selector;
use crate::prelude::*;

/// Upstream: `validateAffinity`.
pub(crate) fn validate_affinity(affinity: &Affinity, path: &Path, errors: &mut ErrorList) {
    if let Some(affinity) = &affinity.node_affinity {
        validate_node_affinity(affinity, &path.child("nodeAffinity"), errors);
    }
    for PodTerm { path, weight, term } in pod_terms(affinity, path) {
        if let Some((path, weight)) = weight {
            validate_weight(weight, &path, errors);
        }
        validate_pod_term(term, &path, errors);
    }
}

/// A term of a pod affinity or anti-affinity.
pub(super) struct PodTerm<'a> {
    pub(super) path: Path,
    pub(super) term: &'a PodAffinityTerm,
    /// The path of the weighted term that holds it, and the weight.
    weight: Option<(Path, i32)>,
}

/// The pod affinity and anti-affinity terms of the affinity at `path`.
pub(super) fn pod_terms<'a>(
    affinity: &'a Affinity,
    path: &Path,
) -> impl Iterator<Item = PodTerm<'a>> + use<'a> {
    let attract = affinity.pod_affinity.as_ref().map(|terms| {
        let required = &terms.required_during_scheduling_ignored_during_execution;
        (path.child("podAffinity"), required, &terms.preferred_during_scheduling_ignored_during_execution)
    });
    let repel = affinity.pod_anti_affinity.as_ref().map(|terms| {
        let required = &terms.required_during_scheduling_ignored_during_execution;
        (path.child("podAntiAffinity"), required, &terms.preferred_during_scheduling_ignored_during_execution)
    });
    attract.into_iter().chain(repel).flat_map(|(path, required, preferred)| {
        let required =
            path.items(REQUIRED, required).map(|(path, term)| PodTerm { path, term, weight: None });
        required.chain(path.items(PREFERRED, preferred).map(|(path, weighted)| PodTerm {
            path: path.child("podAffinityTerm"),
            term: &weighted.pod_affinity_term,
            weight: Some((path, weighted.weight)),
        }))
    })
}

fn validate_node_affinity(affinity: &NodeAffinity, path: &Path, errors: &mut ErrorList) {
    if let Some(selector) = &affinity.required_during_scheduling_ignored_during_execution {
        validate_node_selector(selector, &path.child(REQUIRED), errors);
    }
    for (path, term) in path.items(PREFERRED, &affinity.preferred_during_scheduling_ignored_during_execution)
    {
        validate_weight(term.weight, &path, errors);
        // An invalid label value in a preference is only a warning.
        validate_term(&term.preference, |_| Vec::new(), &path.child("preference"), errors);
    }
}

fn validate_weight(weight: i32, term: &Path, errors: &mut ErrorList) {
    if !(1..=100).contains(&weight) {
        errors.invalid(term.child("weight"), weight, "must be in the range 1-100");
    }
}

fn validate_pod_term(term: &PodAffinityTerm, path: &Path, errors: &mut ErrorList) {
    let selector = term.label_selector.as_ref();
    validate_label_selector(selector, &path.child("labelSelector"), errors);
    validate_label_selector(term.namespace_selector.as_ref(), &path.child("namespaceSelector"), errors);
    for name in term.namespaces.items() {
        errors.invalid_each(path.child("namespace"), name, validation::dns1123_label(name));
    }
    validate_label_keys(
        term.match_label_keys.items(),
        term.mismatch_label_keys.items(),
        selector,
        path,
        errors,
    );
    let key = &term.topology_key;
    if key.is_empty() {
        errors.required(path.child("topologyKey"), "can not be empty");
    }
    errors.invalid_each(path.child("topologyKey"), key, validation::qualified_name(key));
}
