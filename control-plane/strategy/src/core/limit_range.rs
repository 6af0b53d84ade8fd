//! LimitRanges.
//!
//! Upstream: `SetDefaults_LimitRangeItem` and `ValidateLimitRange` in `pkg/apis/core`.

use std::collections::{BTreeSet, HashSet};

use skiff_kube::core::{LimitRange, LimitRangeItem};
use skiff_kube::quantity::nanos;
use skiff_kube::{Quantity, ResourceList};

use super::pod::{set_resource_list_defaults, validate_container_resource_name, validate_resource_name};
use crate::prelude::*;

const NANOS_PER_UNIT: i128 = 1_000_000_000;

impl Strategy for LimitRange {
    fn set_defaults(&mut self) {
        for item in self.spec.iter_mut().flat_map(|spec| &mut spec.limits) {
            let LimitRangeItem { type_, max, min, default, default_request, max_limit_request_ratio } = item;
            if type_ == "Container" {
                fill(default, max);
                fill(default_request, default);
                fill(default_request, min);
            }
            [max, min, default, default_request, max_limit_request_ratio]
                .into_iter()
                .for_each(set_resource_list_defaults);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        let mut types = HashSet::new();
        for (path, item) in Path::new("spec").each("limits", &spec.limits) {
            validate_type(&item.type_, &path.child("type"), errors);
            if !types.insert(&item.type_) {
                errors.duplicate(path.child("type"), &item.type_);
            }
            validate_item(item, &path, errors);
        }
    }
}

/// Copies the resources that `list` lacks.
fn fill(list: &mut Option<ResourceList>, from: &Option<ResourceList>) {
    for (name, quantity) in from.iter().flatten() {
        list.get_or_insert_default().entry(name.clone()).or_insert_with(|| quantity.clone());
    }
}

fn validate_type(name: &str, path: &Path, errors: &mut ErrorList) {
    let problems = validation::qualified_name(name);
    if problems.is_empty()
        && !name.contains('/')
        && !matches!(name, "Pod" | "Container" | "PersistentVolumeClaim")
    {
        errors.invalid(path, name, "must be a standard limit type or fully qualified");
    }
    errors.invalid_each(path, name, problems);
}

fn validate_item(item: &LimitRangeItem, path: &Path, errors: &mut ErrorList) {
    let validate_name = match item.type_.as_str() {
        "Pod" | "Container" => validate_container_resource_name,
        _ => validate_resource_name,
    };
    let mut lists = [
        ("max", item.max.as_ref()),
        ("min", item.min.as_ref()),
        ("default", item.default.as_ref()),
        ("defaultRequest", item.default_request.as_ref()),
        ("maxLimitRequestRatio", item.max_limit_request_ratio.as_ref()),
    ];
    let mut names = BTreeSet::new();
    for (field, list) in &mut lists {
        if item.type_ == "Pod" && field.starts_with("default") && list.take().is_some() {
            errors.forbidden(path.child(field), "may not be specified when `type` is 'Pod'");
        }
        for name in list.iter().flat_map(|list| list.keys()) {
            validate_name(name, &path.child(field).key(name), errors);
            names.insert(name);
        }
    }
    let bounds_storage =
        [&item.min, &item.max].into_iter().flatten().any(|list| list.contains_key("storage"));
    if item.type_ == "PersistentVolumeClaim" && !bounds_storage {
        let detail = "either minimum or maximum storage value is required, but neither was provided";
        errors.required(path.child("limits"), detail);
    }
    for name in names {
        validate_bounds(name, lists.map(|(_, list)| list?.get(name)), path, errors);
    }
}

/// Validates that the quantities of one resource are consistent.
fn validate_bounds(name: &str, quantities: [Option<&Quantity>; 5], path: &Path, errors: &mut ErrorList) {
    let [max, min, default, request, ratio] = quantities;
    let mut invalid = |field, value: Option<&Quantity>, detail: String| {
        errors.invalid(path.child(field).key(name), value, detail);
    };
    // The field and the value of the error, and the two quantities that must be in order.
    for (field, shown, (low_name, low), (high_name, high)) in [
        ("min", min, ("min", min), ("max", max)),
        ("defaultRequest", request, ("min", min), ("default request", request)),
        ("defaultRequest", request, ("default request", request), ("max", max)),
        ("defaultRequest", request, ("default request", request), ("default limit", default)),
        ("default", min, ("min", min), ("default", default)),
        ("default", max, ("default", default), ("max", max)),
    ] {
        if let Some((low, high)) = low.zip(high).filter(|(low, high)| nanos(low) > nanos(high)) {
            invalid(
                field,
                shown,
                format!("{low_name} value {} is greater than {high_name} value {}", low.0, high.0),
            );
        }
    }
    if let Some(value) = ratio {
        if nanos(value) < NANOS_PER_UNIT {
            invalid("maxLimitRequestRatio", ratio, format!("ratio {} is less than 1", value.0));
        }
        let span = min.zip(max).map(|(min, max)| nanos(max) as f64 / nanos(min) as f64);
        if let Some(span) = span.filter(|span| nanos(value) as f64 / NANOS_PER_UNIT as f64 > *span) {
            invalid(
                "maxLimitRequestRatio",
                ratio,
                format!("ratio {} is greater than max/min = {span:.6}", value.0),
            );
        }
    }
    let is_native = !name.contains('/') || name.contains("kubernetes.io/");
    if let Some((limit, value)) =
        default.zip(request).filter(|(limit, request)| nanos(limit) != nanos(request))
        && (!is_native || name.starts_with("hugepages-"))
    {
        let detail =
            format!("default value {} must equal to defaultRequest value {} in {name}", limit.0, value.0);
        invalid("defaultRequest", request, detail);
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{create, yaml};

    fn range(limits: &str) -> String {
        format!("{{apiVersion: v1, kind: LimitRange, metadata: {{name: a}}, spec: {{limits: [{limits}]}}}}")
    }

    #[test]
    fn container_defaults_follow_the_bounds() {
        let created =
            create(&range("{type: Container, max: {cpu: '2'}, min: {cpu: '1', memory: 1Mi}}")).object;
        let item = &created["spec"]["limits"][0];
        assert_eq!(
            (&item["default"], &item["defaultRequest"]),
            (&yaml("{cpu: '2'}"), &yaml("{cpu: '2', memory: 1Mi}"))
        );
    }

    #[test]
    fn limits_are_consistent() {
        for (limits, expected) in [
            ("{type: pod}", "[0].type: FieldValueInvalid"),
            ("{type: Pod}, {type: Pod}", "[1].type: FieldValueDuplicate"),
            ("{type: Pod, default: {cpu: '1'}}", "[0].default: FieldValueForbidden"),
            ("{type: Pod, min: {cpu: '2'}, max: {cpu: 1500m}}", "[0].min[cpu]: FieldValueInvalid"),
            ("{type: PersistentVolumeClaim}", "[0].limits: FieldValueRequired"),
            (
                "{type: Container, default: {cpu: '1'}, defaultRequest: {cpu: '2'}}",
                "[0].defaultRequest[cpu]: FieldValueInvalid",
            ),
            (
                "{type: Container, default: {a.io/b: '2'}, defaultRequest: {a.io/b: '1'}}",
                "[0].defaultRequest[a.io/b]: FieldValueInvalid",
            ),
            (
                "{type: Pod, min: {cpu: '1'}, max: {cpu: '2'}, maxLimitRequestRatio: {cpu: '3'}}",
                "[0].maxLimitRequestRatio[cpu]: FieldValueInvalid",
            ),
        ] {
            assert_eq!(create(&range(limits)).errors, [format!("spec.limits{expected}")], "{limits}");
        }
    }
}
