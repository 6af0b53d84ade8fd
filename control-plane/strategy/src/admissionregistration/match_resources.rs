//! Which requests a webhook, a policy or a binding applies to.

use std::collections::HashSet;

use super::api::{MatchResources, NamedRuleWithOperations, RuleWithOperations};
use super::{MATCH_POLICIES, default_to};
use crate::meta::validate_label_selector;
use crate::prelude::*;

pub(super) fn default_match_resources(resources: &mut Option<MatchResources>) {
    let Some(resources) = resources else { return };
    default_to(&mut resources.match_policy, "Equivalent");
    resources.namespace_selector.get_or_insert_default();
    resources.object_selector.get_or_insert_default();
    for rule in
        resources.resource_rules.items_mut().iter_mut().chain(resources.exclude_resource_rules.items_mut())
    {
        default_to(&mut rule.scope, "*");
    }
}

/// A policy's `matchConstraints`, which must match something.
pub(super) fn validate_match_constraints(constraints: Option<&MatchResources>, errors: &mut ErrorList) {
    let path = Path::new("spec.matchConstraints");
    let Some(constraints) = constraints else { return errors.required(path, "") };
    validate_match_resources(constraints, &path, errors);
    if constraints.resource_rules.items().is_empty() {
        errors.required(path.child("resourceRules"), "");
    }
}

pub(super) fn validate_match_resources(resources: &MatchResources, path: &Path, errors: &mut ErrorList) {
    errors.one_of(path.child("matchPolicy"), resources.match_policy.text(), MATCH_POLICIES);
    validate_label_selector(resources.namespace_selector.as_ref(), &path.child("namespaceSelector"), errors);
    validate_label_selector(resources.object_selector.as_ref(), &path.child("objectSelector"), errors);
    let excluded = path.items("excludeResourceRules", &resources.exclude_resource_rules);
    for (path, rule) in path.items("resourceRules", &resources.resource_rules).chain(excluded) {
        let mut seen = HashSet::new();
        for (path, name) in path.items("resourceNames", &rule.resource_names) {
            errors.invalid_each(&path, name, validation::path_segment_name(name));
            if !seen.insert(name) {
                errors.duplicate(path, name);
            }
        }
        let NamedRuleWithOperations { api_groups, api_versions, operations, resources, scope, .. } =
            rule.clone();
        validate_rule(
            &RuleWithOperations { api_groups, api_versions, operations, resources, scope },
            &path,
            errors,
        );
    }
}

/// A deletion has no object to mutate.
pub(super) fn validate_mutating_operations(
    resources: Option<&MatchResources>,
    path: &str,
    errors: &mut ErrorList,
) {
    let rules = resources.into_iter().flat_map(|resources| resources.resource_rules.items());
    for operation in rules.flat_map(|rule| rule.operations.items()) {
        errors.one_of(
            format_args!("{path}.resourceRules.operations"),
            operation,
            &["*", "CONNECT", "CREATE", "UPDATE"],
        );
    }
}

pub(super) fn validate_rule(rule: &RuleWithOperations, path: &Path, errors: &mut ErrorList) {
    validate_wildcard(rule.operations.items(), "operations", &path.child("operations"), errors);
    for (path, operation) in path.items("operations", &rule.operations) {
        errors.one_of(path, operation, &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"]);
    }
    validate_wildcard(rule.api_groups.items(), "API groups", &path.child("apiGroups"), errors);
    validate_wildcard(rule.api_versions.items(), "API versions", &path.child("apiVersions"), errors);
    for (path, _) in path.items("apiVersions", &rule.api_versions).filter(|(_, version)| version.is_empty()) {
        errors.required(path, "");
    }
    validate_resources(rule.resources.items(), &path.child("resources"), errors);
    errors.one_of(path.child("scope"), rule.scope.text(), &["*", "Cluster", "Namespaced"]);
}

/// A list that needs an item, and in which `*` stands alone.
fn validate_wildcard(values: &[String], what: &str, path: &Path, errors: &mut ErrorList) {
    if values.is_empty() {
        errors.required(path, "");
    } else if values.len() > 1 && values.iter().any(|value| value == "*") {
        errors.invalid(path, values, format_args!("if '*' is present, must not specify other {what}"));
    }
}

fn validate_resources(resources: &[String], path: &Path, errors: &mut ErrorList) {
    if resources.is_empty() {
        errors.required(path, "");
    }
    let mut earlier = HashSet::new();
    for (index, entry) in resources.iter().enumerate() {
        if entry.is_empty() {
            errors.required(path.index(index), "");
        }
        let Some((resource, subresource)) = entry.split_once('/') else { continue };
        for (resource, subresource) in [(resource, "*"), ("*", subresource)] {
            if earlier.contains(&(resource, subresource)) {
                let why = format!("if '{resource}/{subresource}' is present, must not specify {entry}");
                errors.invalid(path.index(index), entry, why);
            }
        }
        earlier.insert((resource, subresource));
    }
    if resources.len() > 1 && earlier.contains(&("*", "*")) {
        errors.invalid(path, resources, "if '*/*' is present, must not specify other resources");
    }
    // Upstream looks only at the last resource that has no subresource.
    let last = resources.iter().rfind(|entry| !entry.is_empty() && !entry.contains('/'));
    if resources.iter().any(|entry| entry == "*") && last.is_some_and(|last| last != "*") {
        errors.invalid(
            path,
            resources,
            "if '*' is present, must not specify other resources without subresources",
        );
    }
}
