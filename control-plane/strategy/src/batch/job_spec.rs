//! The rules of a JobSpec that hold in a CronJob's template too.

use skiff_kube::api::batch::v1::JobSpec;

use super::job_policies::{validate_pod_failure_policy, validate_success_policy};
use crate::apps::{restart_policy, validate_counts};
use crate::core::pod;
use crate::prelude::*;

const MAX_MANAGED_BY_BYTES: usize = 63;
/// The limit of `parallelism` and `maxFailedIndexes` in an Indexed Job.
const MAX_INDEXES: i32 = 100_000;
/// With more completions, the lists of indexes in the status could outgrow an object.
const HIGH_COMPLETIONS: i32 = 100_000;
/// What then replaces [`MAX_INDEXES`].
const MAX_INDEXES_WITH_HIGH_COMPLETIONS: i32 = 10_000;
const REQUIRES_INDEXED: &str = "requires indexed completion mode";

pub(super) fn is_indexed(spec: &JobSpec) -> bool {
    spec.completion_mode.text() == "Indexed"
}

/// Sets the defaults below the spec's own fields, which are all that a CronJob's template gets.
pub(super) fn set_nested_defaults(spec: &mut JobSpec) {
    let rules = spec.pod_failure_policy.iter_mut().flat_map(|policy| &mut policy.rules);
    rules
        .flat_map(|rule| rule.on_pod_conditions.items_mut())
        .for_each(|pattern| pattern.status.default_to("True"));
    pod::set_template_defaults(&mut spec.template);
}

/// Validates all but the selector.
pub(super) fn validate_spec(spec: &JobSpec, path: &Path, errors: &mut ErrorList) {
    let counts = [
        ("parallelism", spec.parallelism),
        ("completions", spec.completions),
        ("backoffLimit", spec.backoff_limit),
        ("ttlSecondsAfterFinished", spec.ttl_seconds_after_finished),
        ("backoffLimitPerIndex", spec.backoff_limit_per_index),
        ("maxFailedIndexes", spec.max_failed_indexes),
    ];
    validate_counts(path, &counts, errors);
    errors.nonnegative(path.child("activeDeadlineSeconds"), spec.active_deadline_seconds.unwrap_or(0));
    if spec.max_failed_indexes.is_some() && spec.backoff_limit_per_index.is_none() {
        errors.required(path.child("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    if let Some(manager) = &spec.managed_by {
        validation::validate_domain_prefixed_path(manager, path.child("managedBy"), errors);
        if manager.len() > MAX_MANAGED_BY_BYTES {
            errors.too_long(path.child("managedBy"), MAX_MANAGED_BY_BYTES);
        }
    }
    validate_completion_mode(spec, path, errors);
    if let Some(policy) = &spec.pod_failure_policy {
        validate_pod_failure_policy(policy, spec, &path.child("podFailurePolicy"), errors);
    }
    match (&spec.success_policy, spec.completions) {
        (Some(policy), _) if !is_indexed(spec) => {
            errors.invalid(path.child("successPolicy"), policy, REQUIRES_INDEXED)
        }
        (Some(policy), Some(completions)) => {
            validate_success_policy(policy, completions, &path.child("successPolicy"), errors);
        }
        _ => {}
    }
    if let Some(policy) = &spec.pod_replacement_policy {
        let supported: &[&str] =
            if spec.pod_failure_policy.is_some() { &["Failed"] } else { &["Failed", "TerminatingOrFailed"] };
        errors.one_of(path.child("podReplacementPolicy"), policy, supported);
    }
    pod::validate_template(&spec.template, &path.child("template"), errors);
    let path = path.child("template.spec.restartPolicy");
    match restart_policy(&spec.template) {
        "" | "Always" => errors.required(path, r#"valid values: "OnFailure", "Never""#),
        policy @ "OnFailure" if spec.pod_failure_policy.is_some() => {
            errors.invalid(path, policy, r#"only "Never" is supported when podFailurePolicy is specified"#);
        }
        policy => errors.one_of(path, policy, &["OnFailure", "Never"]),
    }
}

fn validate_completion_mode(spec: &JobSpec, path: &Path, errors: &mut ErrorList) {
    match spec.completion_mode.as_deref() {
        Some("Indexed") => validate_indexed(spec, path, errors),
        None | Some("NonIndexed") => {
            for (field, value) in [
                ("backoffLimitPerIndex", spec.backoff_limit_per_index),
                ("maxFailedIndexes", spec.max_failed_indexes),
            ] {
                if value.is_some() {
                    errors.invalid(path.child(field), value, REQUIRES_INDEXED);
                }
            }
        }
        Some(mode) => errors.not_supported(path.child("completionMode"), mode, &["NonIndexed", "Indexed"]),
    }
}

fn validate_indexed(spec: &JobSpec, path: &Path, errors: &mut ErrorList) {
    let (parallelism, failed) =
        (("parallelism", spec.parallelism), ("maxFailedIndexes", spec.max_failed_indexes));
    let at_most = |(field, value): (&str, Option<i32>), max: i32, when: &str, errors: &mut ErrorList| {
        if value > Some(max) {
            errors.invalid(path.child(field), value, format!("must be less than or equal to {max}{when}"));
        }
    };
    if spec.completions.is_none() {
        errors.required(path.child("completions"), "when completion mode is Indexed");
    } else if spec.max_failed_indexes > spec.completions {
        errors.invalid(path.child(failed.0), failed.1, "must be less than or equal to completions");
    }
    at_most(parallelism, MAX_INDEXES, " when completion mode is Indexed", errors);
    at_most(failed, MAX_INDEXES, "", errors);
    if spec.completions > Some(HIGH_COMPLETIONS) && spec.backoff_limit_per_index.is_some() {
        if spec.max_failed_indexes.is_none() {
            errors.required(
                path.child(failed.0),
                format!("must be specified when completions is above {HIGH_COMPLETIONS}"),
            );
        }
        let when =
            format!(" when completions are above {HIGH_COMPLETIONS} and used with backoff limit per index");
        at_most(parallelism, MAX_INDEXES_WITH_HIGH_COMPLETIONS, &when, errors);
        at_most(failed, MAX_INDEXES_WITH_HIGH_COMPLETIONS, &when, errors);
    }
}

/// Upstream: `WarningsForJobSpec`.
pub(super) fn spec_warnings(spec: &JobSpec, old: Option<&JobSpec>, path: &Path) -> Vec<String> {
    let mut warnings = Vec::new();
    if is_indexed(spec)
        && spec.completions > Some(HIGH_COMPLETIONS)
        && spec.parallelism > Some(MAX_INDEXES_WITH_HIGH_COMPLETIONS)
    {
        warnings.push(format!(
            "{path}: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than \
             10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
        ));
    }
    warnings.extend(pod::template_warnings(
        &spec.template,
        old.map(|old| &old.template),
        &path.child("template"),
    ));
    warnings
}
