//! The metrics of a HorizontalPodAutoscaler.

use skiff_kube::api::autoscaling::v2::{MetricIdentifier, MetricSpec, MetricTarget, ResourceMetricSource};
use skiff_kube::quantity;

use super::validate_reference;
use crate::core::pod;
use crate::prelude::*;

/// 80 % of the requested CPU.
pub(super) fn default_metric() -> MetricSpec {
    let target = MetricTarget {
        type_: "Utilization".to_owned(),
        average_utilization: Some(80),
        ..MetricTarget::default()
    };
    let resource = Some(ResourceMetricSource { name: "cpu".to_owned(), target });
    MetricSpec { type_: "Resource".to_owned(), resource, ..MetricSpec::default() }
}

pub(super) fn validate(metric: &MetricSpec, path: &Path, errors: &mut ErrorList) {
    let sources = [
        ("ContainerResource", "containerResource", metric.container_resource.is_some()),
        ("External", "external", metric.external.is_some()),
        ("Object", "object", metric.object.is_some()),
        ("Pods", "pods", metric.pods.is_some()),
        ("Resource", "resource", metric.resource.is_some()),
    ];
    if metric.type_.is_empty() {
        errors.required(path.child("type"), "must specify a metric source type");
    }
    errors.one_of(path.child("type"), &metric.type_, &sources.map(|(type_, ..)| type_));
    validate_first_source(metric, path, errors);
    let has_several = sources.iter().filter(|(.., is_set)| *is_set).count() > 1;
    for (type_, field, is_set) in sources {
        if type_ == metric.type_ && !is_set {
            errors.required(path.child(field), "must populate information for the given metric source");
        } else if type_ != metric.type_ && is_set && has_several {
            errors.forbidden(path.child(field), "must populate the given metric source only");
        }
    }
}

fn validate_first_source(metric: &MetricSpec, path: &Path, errors: &mut ErrorList) {
    if let Some(source) = &metric.object {
        let (path, target) = (path.child("object"), &source.target);
        validate_reference(&source.described_object, false, &path.child("describedObject"), errors);
        validate_custom(&source.metric, target, &path, errors);
        if target.value.is_none() && target.average_value.is_none() {
            errors.required(
                path.child("target.averageValue"),
                "must set either a target value or averageValue",
            );
        }
    } else if let Some(source) = &metric.external {
        let (path, target) = (path.child("external"), &source.target);
        validate_custom(&source.metric, target, &path, errors);
        match (&target.value, &target.average_value) {
            (None, None) => errors.required(
                path.child("target.averageValue"),
                "must set either a target value for metric or a per-pod target",
            ),
            (Some(_), Some(_)) => errors.forbidden(
                path.child("target.value"),
                "may not set both a target value for metric and a per-pod target",
            ),
            _ => {}
        }
    } else if let Some(source) = &metric.pods {
        let path = path.child("pods");
        validate_custom(&source.metric, &source.target, &path, errors);
        if source.target.average_value.is_none() {
            errors.required(path.child("target.averageValue"), "must specify a positive target averageValue");
        }
    } else if let Some(source) = &metric.resource {
        validate_resource(&source.name, &source.target, &path.child("resource"), errors);
    } else if let Some(source) = &metric.container_resource {
        let path = path.child("containerResource");
        if !source.name.is_empty() {
            pod::validate_container_resource_name(&source.name, &path.child("name"), errors);
        }
        match source.container.as_str() {
            "" => errors.required(path.child("container"), "must specify a container"),
            name => errors.invalid_each(path.child("container"), name, validation::dns1123_label(name)),
        }
        validate_resource(&source.name, &source.target, &path, errors);
    }
}

/// What the sources of custom and external metrics share.
fn validate_custom(metric: &MetricIdentifier, target: &MetricTarget, path: &Path, errors: &mut ErrorList) {
    match metric.name.as_str() {
        "" => errors.required(path.child("metric.name"), "must specify a metric name"),
        name => errors.invalid_each(path.child("metric.name"), name, validation::path_segment_name(name)),
    }
    validate_target(target, &path.child("target"), errors);
}

/// What the sources of resource metrics share.
fn validate_resource(name: &str, target: &MetricTarget, path: &Path, errors: &mut ErrorList) {
    if name.is_empty() {
        errors.required(path.child("name"), "must specify a resource name");
    }
    let path = path.child("target");
    validate_target(target, &path, errors);
    match (target.average_utilization, &target.average_value) {
        (None, None) => errors.required(
            path.child("averageUtilization"),
            "must set either a target raw value or a target utilization",
        ),
        (Some(_), Some(_)) => errors.forbidden(
            path.child("averageValue"),
            "may not set both a target raw value and a target utilization",
        ),
        _ => {}
    }
}

fn validate_target(target: &MetricTarget, path: &Path, errors: &mut ErrorList) {
    if target.type_.is_empty() {
        errors.required(path.child("type"), "must specify a metric target type");
    }
    if !["Utilization", "Value", "AverageValue"].contains(&target.type_.as_str()) {
        errors.invalid(
            path.child("type"),
            &target.type_,
            "must be either Utilization, Value, or AverageValue",
        );
    }
    for (field, value) in [("value", &target.value), ("averageValue", &target.average_value)] {
        if value.as_ref().is_some_and(|value| quantity::nanos(value) <= 0) {
            errors.invalid(path.child(field), value, "must be positive");
        }
    }
    if let Some(percent @ ..=0) = target.average_utilization {
        errors.invalid(path.child("averageUtilization"), percent, "must be greater than 0");
    }
}
