//! A Job's `podFailurePolicy` and `successPolicy`.

use std::collections::HashSet;

use skiff_apimachinery::field::ErrorType;
use skiff_kube::api::batch::v1::{
    JobSpec, PodFailurePolicy, PodFailurePolicyOnExitCodesRequirement, SuccessPolicy,
};

use super::indexes::count_indexes;
use crate::prelude::*;

const MAX_RULES: usize = 20;
const MAX_EXIT_CODES: usize = 255;
const MAX_CONDITION_PATTERNS: usize = 20;
const MAX_SUCCEEDED_INDEXES_BYTES: usize = 64 << 10;

pub(super) fn validate_pod_failure_policy(
    policy: &PodFailurePolicy,
    spec: &JobSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_length(policy.rules.len(), MAX_RULES, path.child("rules"), errors);
    let containers =
        spec.template.spec.iter().flat_map(|pod| pod.containers.iter().chain(pod.init_containers.items()));
    let containers: HashSet<&String> = containers.map(|container| &container.name).collect();
    for (path, rule) in path.each("rules", &policy.rules) {
        validate_choice(
            &rule.action,
            &["Count", "FailIndex", "FailJob", "Ignore"],
            path.child("action"),
            errors,
        );
        if rule.action == "FailIndex" && spec.backoff_limit_per_index.is_none() {
            errors.invalid(path.child("action"), &rule.action, "requires the backoffLimitPerIndex to be set");
        }
        if let Some(codes) = &rule.on_exit_codes {
            validate_exit_codes(codes, &containers, &path.child("onExitCodes"), errors);
        }
        let patterns = rule.on_pod_conditions.items();
        validate_length(patterns.len(), MAX_CONDITION_PATTERNS, path.child("onPodConditions"), errors);
        for (path, pattern) in path.each("onPodConditions", patterns) {
            errors.invalid_each(
                path.child("type"),
                &pattern.type_,
                validation::qualified_name(&pattern.type_),
            );
            validate_choice(
                pattern.status.text(),
                &["False", "True", "Unknown"],
                path.child("status"),
                errors,
            );
        }
        let detail = match (&rule.on_exit_codes, patterns) {
            (Some(_), [_, ..]) => "specifying both OnExitCodes and OnPodConditions is not supported",
            (None, []) => "specifying one of OnExitCodes and OnPodConditions is required",
            _ => continue,
        };
        errors.add(ErrorType::Invalid, path, detail);
    }
}

fn validate_exit_codes(
    codes: &PodFailurePolicyOnExitCodesRequirement,
    containers: &HashSet<&String>,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_choice(&codes.operator, &["In", "NotIn"], path.child("operator"), errors);
    if let Some(name) = codes.container_name.as_ref().filter(|name| !containers.contains(name)) {
        let detail = "must be one of the container or initContainer names in the pod template";
        errors.invalid(path.child("containerName"), name, detail);
    }
    if codes.values.is_empty() {
        errors.invalid(path.child("values"), (), "at least one value is required");
    }
    validate_length(codes.values.len(), MAX_EXIT_CODES, path.child("values"), errors);
    let mut seen = HashSet::new();
    for (path, code) in path.each("values", &codes.values) {
        if *code == 0 && codes.operator == "In" {
            errors.invalid(&path, code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            errors.duplicate(path, code);
        }
    }
    if !codes.values.is_sorted() {
        errors.invalid(path.child("values"), &codes.values, "must be ordered");
    }
}

pub(super) fn validate_success_policy(
    policy: &SuccessPolicy,
    completions: i32,
    path: &Path,
    errors: &mut ErrorList,
) {
    if policy.rules.is_empty() {
        errors.required(
            path.child("rules"),
            "at least one rules must be specified when the successPolicy is specified",
        );
    }
    validate_length(policy.rules.len(), MAX_RULES, path.child("rules"), errors);
    for (path, rule) in path.each("rules", &policy.rules) {
        let mut limits = vec![(i64::from(completions), "specified completions")];
        if let Some(indexes) = &rule.succeeded_indexes {
            let path = path.child("succeededIndexes");
            if indexes.len() > MAX_SUCCEEDED_INDEXES_BYTES {
                errors.too_long(&path, MAX_SUCCEEDED_INDEXES_BYTES);
            }
            let count = count_indexes(indexes, completions).unwrap_or_else(|error| {
                errors.invalid(path, indexes, format!("error parsing succeededIndexes: {error}"));
                0
            });
            limits.push((count, "indexes in the specified succeededIndexes field"));
        } else if rule.succeeded_count.is_none() {
            errors.required(&path, "at least one of succeededCount or succeededIndexes must be specified");
        }
        let Some(count) = rule.succeeded_count else { continue };
        let path = path.child("succeededCount");
        errors.nonnegative(&path, count);
        for (max, what) in limits.into_iter().filter(|(max, _)| i64::from(count) > *max) {
            errors.invalid(
                &path,
                count,
                format!("must be less than or equal to {max} (the number of {what})"),
            );
        }
    }
}

fn validate_length(length: usize, max: usize, path: Path, errors: &mut ErrorList) {
    if length > max {
        errors.too_many(path, length, max);
    }
}

fn validate_choice(value: &str, supported: &[&str], path: Path, errors: &mut ErrorList) {
    match value {
        "" => errors.required(path, format!("valid values: [\"{}\"]", supported.join("\" \""))),
        value => errors.one_of(path, value, supported),
    }
}
