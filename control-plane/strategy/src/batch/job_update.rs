//! What an update may change in a Job.

use skiff_kube::api::batch::v1::{JobSpec, JobStatus};
use skiff_kube::conditions;
use skiff_kube::core::{Container, PodSpec};

use super::job_spec::is_indexed;
use crate::prelude::*;

pub(super) fn validate(spec: &JobSpec, old: &JobSpec, old_status: &JobStatus, errors: &mut ErrorList) {
    if !is_indexed(spec) {
        errors.immutable("spec.completions", &spec.completions, &old.completions);
    } else if spec.completions.is_some()
        && spec.completions != old.completions
        && spec.completions != spec.parallelism
    {
        errors.invalid(
            "spec.completions",
            spec.completions,
            "can only be modified in tandem with spec.parallelism",
        );
    }
    errors.immutable("spec.selector", &spec.selector, &old.selector);
    match (&spec.template.spec, &old.template.spec) {
        (Some(pod), Some(old_pod)) if is_at_rest(old, old_status) => {
            errors.immutable("spec.template.spec", pod, &with_mutable_fields(old_pod.clone(), pod));
        }
        _ => errors.immutable("spec.template", &spec.template, &old.template),
    }
    errors.immutable("spec.completionMode", &spec.completion_mode, &old.completion_mode);
    errors.immutable("spec.podFailurePolicy", &spec.pod_failure_policy, &old.pod_failure_policy);
    errors.immutable(
        "spec.backoffLimitPerIndex",
        &spec.backoff_limit_per_index,
        &old.backoff_limit_per_index,
    );
    errors.immutable("spec.managedBy", &spec.managed_by, &old.managed_by);
    errors.immutable("spec.successPolicy", &spec.success_policy, &old.success_policy);
}

/// Whether the Job is suspended and has no pods. Then its template's metadata and some of its spec may change.
fn is_at_rest(spec: &JobSpec, status: &JobStatus) -> bool {
    spec.suspend == Some(true)
        && status.active.unwrap_or(0) == 0
        && (status.start_time.is_none() || conditions::is_true(&status.conditions, "Suspended"))
}

/// `old` with the scheduling directives and the resources of `new`.
fn with_mutable_fields(mut old: PodSpec, new: &PodSpec) -> PodSpec {
    let mut affinity = old.affinity.take().unwrap_or_default();
    affinity.node_affinity = new.affinity.as_ref().and_then(|affinity| affinity.node_affinity.clone());
    old.affinity =
        Some(affinity).filter(|affinity| new.affinity.is_some() || *affinity != Default::default());
    old.node_selector.clone_from(&new.node_selector);
    old.tolerations.clone_from(&new.tolerations);
    old.scheduling_gates.clone_from(&new.scheduling_gates);
    let resize = |old: &mut [Container], new: &[Container]| {
        old.iter_mut().zip(new).for_each(|(old, new)| old.resources.clone_from(&new.resources));
    };
    resize(&mut old.containers, &new.containers);
    resize(old.init_containers.items_mut(), new.init_containers.items());
    old
}
