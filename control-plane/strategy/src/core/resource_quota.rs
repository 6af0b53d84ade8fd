//! ResourceQuotas.
//!
//! Upstream: `pkg/registry/core/resourcequota`, and `ValidateResourceQuota` in `pkg/apis/core/validation`.

use std::collections::BTreeSet;

use skiff_kube::ResourceList;
use skiff_kube::core::{ResourceQuota, ResourceQuotaSpec, ScopeSelector};
use skiff_kube::quantity::nanos;

use super::pod::{set_resource_list_defaults, validate_resource_name, validate_resource_quantity};
use crate::prelude::*;

const POD_RESOURCES: &[&str] =
    &["pods", "cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
const CLAIM_RESOURCES: &[&str] = &["persistentvolumeclaims", "requests.storage"];
/// The standard resources that no scope applies to, beside huge pages.
const UNSCOPED_RESOURCES: &[&str] = &[
    "configmaps",
    "ephemeral-storage",
    "limits.ephemeral-storage",
    "replicationcontrollers",
    "requests.ephemeral-storage",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];
const CONFLICTING_SCOPES: [[&str; 2]; 2] =
    [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];

impl Strategy for ResourceQuota {
    fn set_defaults(&mut self) {
        let status = self.status.iter_mut().flat_map(|status| [&mut status.hard, &mut status.used]);
        self.spec.iter_mut().map(|spec| &mut spec.hard).chain(status).for_each(set_resource_list_defaults);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_resources(&spec.hard, "spec.hard", errors);
        validate_scopes(spec, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        let [scopes, old] =
            [self, old].map(|quota| quota.spec.as_ref().and_then(|spec| spec.scopes.as_ref()));
        if BTreeSet::from_iter(scopes.into_iter().flatten()) != BTreeSet::from_iter(old.into_iter().flatten())
        {
            errors.invalid("spec.scopes", scopes, "field is immutable");
        }
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        validate_resources(&status.hard, "status.hard", errors);
        validate_resources(&status.used, "status.used", errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let hard = self.spec.as_ref().and_then(|spec| spec.hard.as_ref());
        let Some(hard) = hard.filter(|_| old.is_none()) else { return Vec::new() };
        let warning = |resource: &str| {
            let alias = hard.get_key_value(resource).filter(|_| matches!(resource, "cpu" | "memory"));
            let (request_name, request) = hard.get_key_value(&format!("requests.{resource}")).or(alias)?;
            let (limit_name, limit) = hard.get_key_value(&format!("limits.{resource}"))?;
            (nanos(request) > nanos(limit)).then(|| {
                format!(
                    "ResourceQuota {request_name} ({}) should be less than {limit_name} ({})",
                    request.0, limit.0
                )
            })
        };
        ["cpu", "memory", "ephemeral-storage"].into_iter().filter_map(warning).collect()
    }
}

fn is_standard_resource(name: &str) -> bool {
    [POD_RESOURCES, CLAIM_RESOURCES, UNSCOPED_RESOURCES].iter().any(|names| names.contains(&name))
        || name.strip_prefix("requests.").unwrap_or(name).starts_with("hugepages-")
}

fn validate_resources(resources: &Option<ResourceList>, field: &str, errors: &mut ErrorList) {
    for (name, quantity) in resources.iter().flatten() {
        let path = Path::new(field).key(name);
        validate_resource_name(name, &path, errors);
        if !name.contains('/') && !is_standard_resource(name) {
            errors.invalid(&path, name, "must be a standard resource for quota");
        }
        validate_resource_quantity(name, quantity, &path, errors);
    }
}

/// The standard resources that a scope applies to; `None` for an unknown scope.
fn resources_of(scope: &str) -> Option<&'static [&'static str]> {
    match scope {
        "Terminating"
        | "NotTerminating"
        | "NotBestEffort"
        | "PriorityClass"
        | "CrossNamespacePodAffinity" => Some(POD_RESOURCES),
        "BestEffort" => Some(&["pods"]),
        "VolumeAttributesClass" => Some(CLAIM_RESOURCES),
        _ => None,
    }
}

fn has_conflict<'a>(scopes: impl Iterator<Item = &'a String> + Clone) -> bool {
    CONFLICTING_SCOPES.iter().any(|pair| pair.iter().all(|name| scopes.clone().any(|scope| scope == name)))
}

fn validate_scopes(spec: &ResourceQuotaSpec, errors: &mut ErrorList) {
    let standard: Vec<&str> = spec
        .hard
        .iter()
        .flatten()
        .map(|(name, _)| name.as_str())
        .filter(|name| is_standard_resource(name))
        .collect();
    // Each message quotes the whole list, so it is given once.
    let problems: BTreeSet<_> =
        spec.scopes.items().iter().filter_map(|scope| scope_problem(scope, &standard)).collect();
    for problem in
        problems.into_iter().chain(has_conflict(spec.scopes.items().iter()).then_some("conflicting scopes"))
    {
        errors.invalid("spec.scopes", &spec.scopes, problem);
    }
    if let Some(selector) = &spec.scope_selector {
        validate_selector(selector, &standard, spec, errors);
    }
}

const UNSUPPORTED_SCOPE: &str = "unsupported scope";
const UNSUPPORTED_RESOURCE: &str = "unsupported scope applied to resource";

/// Why a scope does not fit a quota of these standard resources.
fn scope_problem(scope: &str, standard: &[&str]) -> Option<&'static str> {
    match resources_of(scope) {
        None => Some(UNSUPPORTED_SCOPE),
        Some(allowed) => standard.iter().any(|name| !allowed.contains(name)).then_some(UNSUPPORTED_RESOURCE),
    }
}

fn validate_selector(
    selector: &ScopeSelector,
    standard: &[&str],
    spec: &ResourceQuotaSpec,
    errors: &mut ErrorList,
) {
    let path = Path::new("spec.scopeSelector.matchExpressions");
    let requirements = selector.match_expressions.items();
    let scopes = requirements.iter().map(|requirement| &requirement.scope_name);
    if scopes.clone().any(|scope| scope_problem(scope, standard) == Some(UNSUPPORTED_RESOURCE)) {
        errors.invalid(&path, selector, UNSUPPORTED_RESOURCE);
    }
    for requirement in requirements {
        let (scope, operator) = (requirement.scope_name.as_str(), requirement.operator.as_str());
        if resources_of(scope).is_none() {
            errors.invalid(path.child("scopeName"), scope, UNSUPPORTED_SCOPE);
        } else if !matches!(scope, "PriorityClass" | "VolumeAttributesClass") && operator != "Exists" {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                          ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, \
                          ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.invalid(path.child("operator"), operator, detail);
        }
        match (operator, requirement.values.items()) {
            ("In" | "NotIn", []) => errors.required(
                path.child("values"),
                "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector",
            ),
            ("In" | "NotIn", _) | ("Exists" | "DoesNotExist", []) => {}
            ("Exists" | "DoesNotExist", values) => errors.invalid(
                path.child("values"),
                values,
                "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector",
            ),
            _ => errors.invalid(path.child("operator"), operator, "not a valid selector operator"),
        }
    }
    if has_conflict(scopes) {
        errors.invalid(path, &spec.scopes, "conflicting scopes");
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, create_with, update};

    const QUOTA: &str =
        "{apiVersion: v1, kind: ResourceQuota, metadata: {name: a}, spec: {hard: {cpu: '2'}}}";

    #[test]
    fn resources_and_scopes_fit() {
        assert_errors(
            QUOTA,
            &[
                ("{spec: {hard: {count/jobs.batch: '1', requests.hugepages-2Mi: 2Mi}}}", ""),
                ("{spec: {hard: {storage: 1Gi}}}", "spec.hard[storage]: FieldValueInvalid"),
                ("{spec: {scopes: [NotBestEffort]}}", ""),
                ("{spec: {scopes: [BestEffort]}}", "spec.scopes: FieldValueInvalid"),
                ("{spec: {scopes: [Terminating, NotTerminating]}}", "spec.scopes: FieldValueInvalid"),
                (
                    "{spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In}]}}}",
                    "spec.scopeSelector.matchExpressions.values: FieldValueRequired",
                ),
                (
                    "{spec: {scopeSelector: {matchExpressions: [{scopeName: Terminating, operator: DoesNotExist}]}}}",
                    "spec.scopeSelector.matchExpressions.operator: FieldValueInvalid",
                ),
            ],
        );
        assert_eq!(
            update(QUOTA, "{spec: {scopes: [Terminating]}}").errors,
            ["spec.scopes: FieldValueInvalid"]
        );
    }

    #[test]
    fn a_request_above_its_limit_warns() {
        assert_eq!(
            create_with(QUOTA, "{spec: {hard: {limits.cpu: '1'}}}").warnings,
            ["ResourceQuota cpu (2) should be less than limits.cpu (1)"]
        );
    }
}
