//! The status of a Job, which an external controller may write (`managedBy`).

use std::collections::HashSet;

use skiff_apimachinery::field::ErrorType;
use skiff_kube::api::batch::v1::{JobSpec, JobStatus};

use super::indexes::{count_indexes, first_common_index};
use super::job_spec::is_indexed;
use crate::apps::validate_counts;
use crate::prelude::*;

const COMPLETE: &str = "Complete";
const FAILED: &str = "Failed";
const FAILURE_TARGET: &str = "FailureTarget";
const CRITERIA_MET: &str = "SuccessCriteriaMet";

fn has(status: &JobStatus, type_: &str, value: &str) -> bool {
    status.conditions.items().iter().any(|condition| condition.type_ == type_ && condition.status == value)
}

fn is(status: &JobStatus, type_: &str) -> bool {
    has(status, type_, "True")
}

fn is_finished(status: &JobStatus) -> bool {
    is(status, COMPLETE) || is(status, FAILED)
}

pub(super) fn validate(spec: &JobSpec, status: &JobStatus, old: &JobStatus, errors: &mut ErrorList) {
    validate_pod_counts(spec, status, old, errors);
    validate_uncounted(status, errors);
    validate_conditions(spec, status, old, errors);
    validate_times(spec, status, old, errors);
    validate_indexes(spec, status, errors);
}

fn validate_pod_counts(spec: &JobSpec, status: &JobStatus, old: &JobStatus, errors: &mut ErrorList) {
    let path = Path::new("status");
    let running = [("active", status.active), ("terminating", status.terminating)];
    validate_counts(&path, &running, errors);
    validate_counts(
        &path,
        &[("succeeded", status.succeeded), ("failed", status.failed), ("ready", status.ready)],
        errors,
    );
    for (field, count) in running.into_iter().filter(|(_, count)| *count > Some(0) && is_finished(status)) {
        errors.invalid(path.child(field), count, format!("{field}>0 is invalid for finished job"));
    }
    if status.ready > Some(status.active.unwrap_or(0)) {
        errors.invalid("status.ready", status.ready, "cannot set more ready pods than active");
    }
    let mut grows = |field: &str, new: Option<i32>, old: Option<i32>| {
        if new.unwrap_or(0) < old.unwrap_or(0) {
            errors.invalid(
                path.child(field),
                new.unwrap_or(0),
                format!("cannot decrease the {field} counter"),
            );
        }
    };
    grows("failed", status.failed, old.failed);
    // An elastic Indexed Job forgets the indexes that a scale-down removes.
    if !is_indexed(spec) || spec.completions != spec.parallelism {
        grows("succeeded", status.succeeded, old.succeeded);
    }
}

fn validate_uncounted(status: &JobStatus, errors: &mut ErrorList) {
    let Some(pods) = &status.uncounted_terminated_pods else { return };
    let (path, mut seen) = (Path::new("status.uncountedTerminatedPods"), HashSet::new());
    for (path, uid) in path.items("succeeded", &pods.succeeded).chain(path.items("failed", &pods.failed)) {
        let is_new = seen.insert(uid);
        if uid.is_empty() {
            errors.invalid(path, uid, "must not be empty");
        } else if !is_new {
            errors.duplicate(path, uid);
        }
    }
    if !seen.is_empty() && is_finished(status) {
        errors.invalid(path, pods, "must be empty for finished job");
    }
}

fn validate_conditions(spec: &JobSpec, status: &JobStatus, old: &JobStatus, errors: &mut ErrorList) {
    let mut reject = |detail: &str| errors.add(ErrorType::Invalid, "status.conditions", detail);
    for (one, other) in [
        (COMPLETE, FAILED),
        (COMPLETE, FAILURE_TARGET),
        (CRITERIA_MET, FAILED),
        (CRITERIA_MET, FAILURE_TARGET),
    ] {
        if is(status, one) && is(status, other) {
            reject(&format!("cannot set {one}=True and {other}=true conditions"));
        }
    }
    for (terminal, interim) in [(FAILED, FAILURE_TARGET), (COMPLETE, CRITERIA_MET)] {
        if is(status, terminal) && !is(status, interim) {
            reject(&format!("cannot set {terminal}=True condition without the {interim}=true condition"));
        }
    }
    if spec.success_policy.is_some() && is(status, COMPLETE) && !is(status, CRITERIA_MET) {
        reject("cannot set Complete=True for Job with SuccessPolicy unless SuccessCriteriaMet=True");
    }
    for type_ in
        [FAILED, COMPLETE, FAILURE_TARGET].into_iter().filter(|type_| is(old, type_) && !is(status, type_))
    {
        reject(&format!("cannot disable the terminal {type_}=True condition"));
    }
    match (is(old, CRITERIA_MET), is(status, CRITERIA_MET)) {
        (true, false) => reject("cannot disable the SuccessCriteriaMet=True condition"),
        (false, true) if is(old, COMPLETE) => {
            reject("cannot set SuccessCriteriaMet=True for Job already has Complete=true conditions");
        }
        _ => {}
    }
}

fn validate_times(spec: &JobSpec, status: &JobStatus, old: &JobStatus, errors: &mut ErrorList) {
    let (start, end, path) = (&status.start_time, &status.completion_time, "status.completionTime");
    match (end, is(status, COMPLETE)) {
        (Some(_), false) => {
            errors.invalid(path, end, "cannot set completionTime when there is no Complete=True condition")
        }
        (None, true) => errors.required(path, "completionTime is required for Complete jobs"),
        _ => {}
    }
    if end.is_some() && end < start {
        errors.invalid(path, end, "must be equal to or after `startTime`");
    }
    if end.is_some() && old.completion_time.is_some() {
        errors.immutable(path, end, &old.completion_time);
    }
    let suspended = spec.suspend == Some(true);
    let never_starts = suspended && spec.completions == Some(0);
    if start.is_none() && is_finished(status) && !never_starts {
        errors.required("status.startTime", "startTime is required for finished job");
    }
    let resumes = is(old, "Suspended") && has(status, "Suspended", "False");
    if old.start_time.is_some() && *start != old.start_time && !suspended && !resumes {
        errors.invalid("status.startTime", start, "field is immutable for unsuspended job once set");
    }
}

fn validate_indexes(spec: &JobSpec, status: &JobStatus, errors: &mut ErrorList) {
    let completed = status.completed_indexes.text();
    let parse = |field: &str, list: &str, errors: &mut ErrorList| {
        if let Some(Err(error)) = spec.completions.map(|completions| count_indexes(list, completions)) {
            errors.invalid(format!("status.{field}"), list, format!("error parsing {field}: {error}"));
        }
    };
    parse("completedIndexes", completed, errors);
    if !completed.is_empty() && !is_indexed(spec) {
        let detail = "cannot set non-empty completedIndexes when non-indexed completion mode";
        errors.invalid("status.completedIndexes", completed, detail);
    }
    let (Some(failed), path) = (&status.failed_indexes, "status.failedIndexes") else { return };
    match spec.backoff_limit_per_index {
        Some(_) => parse("failedIndexes", failed, errors),
        None => errors.invalid(
            path,
            failed,
            "cannot set non-null failedIndexes when backoffLimitPerIndex is null",
        ),
    }
    if let Some(index) =
        spec.completions.and_then(|completions| first_common_index([completed, failed], completions))
    {
        errors.invalid(path, failed, format!("failedIndexes and completedIndexes overlap at index: {index}"));
    }
}
