//! `matchLabelKeys` and `mismatchLabelKeys`, which narrow a selector by the pod's own labels.

use std::collections::{BTreeMap, HashMap, HashSet};

use skiff_kube::core::{Affinity, Pod, PodAffinityTerm};
use skiff_kube::meta::{LabelSelector, LabelSelectorRequirement};

use crate::prelude::*;

const MAX_LABEL_VALUE_BYTES: usize = 63;

/// Merges `matchLabelKeys` and `mismatchLabelKeys` of a new pod's affinity and spread constraints into their selectors.
pub(crate) fn merge_label_keys(pod: &mut Pod) {
    let (Some(labels), Some(spec)) = (&pod.metadata.labels, &mut pod.spec) else { return };
    for term in spec.affinity.iter_mut().flat_map(pod_terms_mut) {
        merge(&mut term.label_selector, term.match_label_keys.items(), "In", labels);
        merge(&mut term.label_selector, term.mismatch_label_keys.items(), "NotIn", labels);
    }
    for constraint in spec.topology_spread_constraints.items_mut() {
        merge(&mut constraint.label_selector, constraint.match_label_keys.items(), "In", labels);
    }
}

fn pod_terms_mut(affinity: &mut Affinity) -> impl Iterator<Item = &mut PodAffinityTerm> {
    let attract = affinity.pod_affinity.as_mut().map(|terms| {
        let required = &mut terms.required_during_scheduling_ignored_during_execution;
        (required, &mut terms.preferred_during_scheduling_ignored_during_execution)
    });
    let repel = affinity.pod_anti_affinity.as_mut().map(|terms| {
        let required = &mut terms.required_during_scheduling_ignored_during_execution;
        (required, &mut terms.preferred_during_scheduling_ignored_during_execution)
    });
    attract.into_iter().chain(repel).flat_map(|(required, preferred)| {
        let preferred = preferred.iter_mut().flatten().map(|weighted| &mut weighted.pod_affinity_term);
        required.iter_mut().flatten().chain(preferred)
    })
}

fn merge(
    selector: &mut Option<LabelSelector>,
    keys: &[String],
    operator: &str,
    labels: &BTreeMap<String, String>,
) {
    let Some(selector) = selector else { return };
    // Labels are not validated yet. A long one fails the request anyway, and a copy for each key could exhaust memory.
    let known = keys.iter().filter_map(|key| labels.get_key_value(key));
    for (key, value) in known.filter(|(_, value)| value.len() <= MAX_LABEL_VALUE_BYTES) {
        selector.match_expressions.get_or_insert_default().push(LabelSelectorRequirement {
            key: key.clone(),
            operator: operator.to_owned(),
            values: Some(vec![value.clone()]),
        });
    }
}

/// Validates the keys of the term or constraint at `path`.
pub(super) fn validate_label_keys(
    matching: &[String],
    mismatching: &[String],
    selector: Option<&LabelSelector>,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (field, keys) in [("matchLabelKeys", matching), ("mismatchLabelKeys", mismatching)] {
        if selector.is_some() {
            path.each(field, keys)
                .for_each(|(path, key)| errors.invalid_each(path, key, validation::qualified_name(key)));
        } else if !keys.is_empty() {
            errors.forbidden(path.child(field), "must not be specified when labelSelector is not set");
        }
    }
    if let Some(selector) = selector {
        // A pod's selector already has each key once, from the merge, so only a second use is an error.
        let indexes: HashMap<&String, usize> = matching.iter().zip(0..).collect();
        let mut used: HashSet<&String> = selector.match_labels.iter().flat_map(BTreeMap::keys).collect();
        for LabelSelectorRequirement { key, .. } in selector.match_expressions.items() {
            if let (false, Some(index)) = (used.insert(key), indexes.get(key)) {
                errors.invalid(path.index(*index), key, "exists in both matchLabelKeys and labelSelector");
            }
        }
    }
    let mismatching: HashSet<&String> = mismatching.iter().collect();
    for (path, key) in path.each("matchLabelKeys", matching).filter(|(_, key)| mismatching.contains(key)) {
        errors.invalid(path, key, "exists in both matchLabelKeys and mismatchLabelKeys");
    }
}
