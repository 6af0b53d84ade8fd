//! The API group `autoscaling`. The API server converts `v1` to `v2` first.
//!
//! Upstream: `pkg/apis/autoscaling`.

mod behavior;
mod metrics;
#[cfg(test)]
mod tests;

use skiff_kube::api::autoscaling::v2::{CrossVersionObjectReference, HorizontalPodAutoscaler};

use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<HorizontalPodAutoscaler>()];

/// The prefix and the names of the annotations in which `v1` holds the fields of `v2`.
const ROUND_TRIP: (&str, [&str; 6]) = (
    "autoscaling.alpha.kubernetes.io/",
    ["metrics", "current-metrics", "conditions", "behavior", "scale-down-tolerance", "scale-up-tolerance"],
);

impl Strategy for HorizontalPodAutoscaler {
    fn set_defaults(&mut self) {
        if let Some(annotations) = &mut self.metadata.annotations {
            let (prefix, names) = ROUND_TRIP;
            annotations.retain(|key, _| key.strip_prefix(prefix).is_none_or(|name| !names.contains(&name)));
        }
        let spec = &mut self.spec;
        spec.min_replicas.get_or_insert(1);
        if spec.metrics.items().is_empty() {
            spec.metrics = Some(vec![metrics::default_metric()]);
        }
        if let Some(behavior) = &mut spec.behavior {
            behavior::set_defaults(behavior);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_spec(self, true, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        let (new, old) = (&self.spec.scale_target_ref, &old.spec.scale_target_ref);
        validate_spec(self, (&new.api_version, &new.kind) != (&old.api_version, &old.kind), errors);
    }

    fn validate_subresource(&self, _: &Self, _: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        errors.nonnegative("status.currentReplicas", status.current_replicas.unwrap_or(0));
        errors.nonnegative("status.desiredReplicas", status.desired_replicas);
    }
}

/// `needs_group` is unset where the kind of the target has not changed.
fn validate_spec(autoscaler: &HorizontalPodAutoscaler, needs_group: bool, errors: &mut ErrorList) {
    let (spec, at_least_one) = (&autoscaler.spec, "must be greater than or equal to 1");
    let (min, max) = (spec.min_replicas.unwrap_or(1), spec.max_replicas);
    if min < 1 {
        errors.invalid("spec.minReplicas", min, at_least_one);
    }
    match max {
        0 => errors.required("spec.maxReplicas", "must be set and greater than 0"),
        ..0 => errors.invalid("spec.maxReplicas", max, at_least_one),
        1.. => {}
    }
    if max < min {
        errors.invalid("spec.maxReplicas", max, "must be greater than or equal to `minReplicas`");
    }
    let target = &spec.scale_target_ref;
    let needs_group = needs_group && target.kind != "ReplicationController";
    validate_reference(target, needs_group, &Path::new("spec.scaleTargetRef"), errors);
    for (path, metric) in Path::new("spec").items("metrics", &spec.metrics) {
        metrics::validate(metric, &path, errors);
    }
    if min == 0
        && !spec.metrics.items().iter().any(|metric| matches!(metric.type_.as_str(), "Object" | "External"))
    {
        let detail =
            "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.forbidden("spec.metrics", detail);
    }
    if let Some(behavior) = &spec.behavior {
        behavior::validate(behavior, errors);
    }
}

fn validate_reference(
    reference: &CrossVersionObjectReference,
    needs_group: bool,
    path: &Path,
    errors: &mut ErrorList,
) {
    errors.required_valid(path.child("kind"), &reference.kind, validation::path_segment_name);
    errors.required_valid(path.child("name"), &reference.name, validation::path_segment_name);
    let (path, api_version) = (path.child("apiVersion"), reference.api_version.text());
    let (group, version) = api_version.split_once('/').unwrap_or_default();
    if version.contains('/') {
        errors.invalid(path, api_version, format!("unexpected GroupVersion string: {api_version}"));
    } else if needs_group && group.is_empty() {
        errors.invalid(path, api_version, "apiVersion must specify API group");
    }
}
