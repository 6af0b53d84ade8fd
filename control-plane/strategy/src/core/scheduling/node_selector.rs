//! Node selectors, of pods, PersistentVolumes and devices.

use skiff_kube::core::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};

use crate::prelude::*;

const INVALID_OPERATOR: &str = "not a valid selector operator";

/// Upstream: `ValidateNodeSelector`.
pub(crate) fn validate_node_selector(selector: &NodeSelector, path: &Path, errors: &mut ErrorList) {
    if selector.node_selector_terms.is_empty() {
        errors.required(path.child("nodeSelectorTerms"), "must have at least one node selector term");
    }
    for (path, term) in path.each("nodeSelectorTerms", &selector.node_selector_terms) {
        validate_term(term, validation::label_value, &path, errors);
    }
}

/// Validates a term, whose label values have the format `values`.
pub(super) fn validate_term(
    term: &NodeSelectorTerm,
    values: NameFormat,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (path, requirement) in path.items("matchExpressions", &term.match_expressions) {
        validate_label_requirement(requirement, &path, errors);
        for (path, value) in path.items("values", &requirement.values) {
            errors.invalid_each(path, value, values(value));
        }
    }
    for (path, requirement) in path.items("matchFields", &term.match_fields) {
        validate_field_requirement(requirement, &path, errors);
    }
}

fn validate_label_requirement(requirement: &NodeSelectorRequirement, path: &Path, errors: &mut ErrorList) {
    let values = path.child("values");
    match (requirement.operator.as_str(), requirement.values.items().len()) {
        ("In" | "NotIn", 1..) | ("Exists" | "DoesNotExist", 0) | ("Gt" | "Lt", 1) => {}
        ("In" | "NotIn", _) => {
            errors.required(values, "must be specified when `operator` is 'In' or 'NotIn'")
        }
        ("Exists" | "DoesNotExist", _) => {
            errors.forbidden(values, "may not be specified when `operator` is 'Exists' or 'DoesNotExist'");
        }
        ("Gt" | "Lt", _) => {
            errors.required(values, "must be specified single value when `operator` is 'Lt' or 'Gt'");
        }
        (operator, _) => errors.invalid(path.child("operator"), operator, INVALID_OPERATOR),
    }
    errors.invalid_each(path.child("key"), &requirement.key, validation::qualified_name(&requirement.key));
}

fn validate_field_requirement(requirement: &NodeSelectorRequirement, path: &Path, errors: &mut ErrorList) {
    match (requirement.operator.as_str(), requirement.values.items().len()) {
        ("In" | "NotIn", 1) => {}
        ("In" | "NotIn", _) => errors.required(
            path.child("values"),
            "must be only one value when `operator` is 'In' or 'NotIn' for node field selector",
        ),
        (operator, _) => errors.invalid(path.child("operator"), operator, INVALID_OPERATOR),
    }
    if requirement.key != "metadata.name" {
        return errors.invalid(path.child("key"), &requirement.key, "not a valid field selector key");
    }
    for (path, name) in path.items("values", &requirement.values) {
        errors.invalid_each(path, name, validation::dns1123_subdomain(name));
    }
}
