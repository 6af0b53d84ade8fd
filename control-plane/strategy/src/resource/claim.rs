//! ResourceClaim and ResourceClaimTemplate, whose specs are immutable.

use std::collections::HashSet;

use skiff_kube::api::resource::v1::{
    DeviceClaim, DeviceConstraint, DeviceRequest, DeviceToleration, ResourceClaim, ResourceClaimSpec,
    ResourceClaimTemplate,
};

use super::claim_status::{drop_deallocated_devices, validate_status};
use super::device::TAINT_EFFECTS;
use super::device_class::{MAX_CONFIGS, validate_opaque, validate_selectors};
use super::lists::{bounded, unique};
use super::names::{validate_fully_qualified_name, validate_label};
use crate::core::volume::validate_template_metadata;
use crate::prelude::*;

pub(super) const MAX_REQUESTS: usize = 32;
const MAX_SUBREQUESTS: usize = 8;
const MAX_CONSTRAINTS: usize = 32;

impl Strategy for ResourceClaim {
    fn set_defaults(&mut self) {
        set_spec_defaults(&mut self.spec);
        let allocated = self.status.as_mut().and_then(|status| status.allocation.as_mut()?.devices.as_mut());
        for result in allocated.into_iter().flat_map(|devices| devices.results.items_mut()) {
            set_toleration_defaults(&mut result.tolerations);
        }
    }

    fn prepare_for_subresource(&mut self, old: &Self, _subresource: Subresource) {
        if let (Some(status), Some(old)) = (&mut self.status, &old.status) {
            drop_deallocated_devices(status, old);
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_spec(&self.spec, &Path::new("spec"), errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        errors.immutable("spec", &self.spec, &old.spec);
    }

    fn validate_subresource(&self, old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        let (Some(status), Some(old_status)) = (&self.status, &old.status) else { return };
        let is_deleted = self.metadata.deletion_timestamp.is_some();
        validate_status(status, old_status, is_deleted, &RequestNames::of(&self.spec), errors);
    }
}

impl Strategy for ResourceClaimTemplate {
    fn set_defaults(&mut self) {
        set_spec_defaults(&mut self.spec.spec);
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate_template_metadata(self.spec.metadata.as_ref(), &Path::new("spec.metadata"), errors);
        validate_spec(&self.spec.spec, &Path::new("spec.spec"), errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("spec", &self.spec, &old.spec);
    }
}

fn set_spec_defaults(spec: &mut ResourceClaimSpec) {
    for request in spec.devices.iter_mut().flat_map(|devices| devices.requests.items_mut()) {
        if let Some(exact) = &mut request.exactly {
            set_count_defaults(&mut exact.allocation_mode, &mut exact.count);
            set_toleration_defaults(&mut exact.tolerations);
        }
        for alternative in request.first_available.items_mut() {
            set_count_defaults(&mut alternative.allocation_mode, &mut alternative.count);
            set_toleration_defaults(&mut alternative.tolerations);
        }
    }
}

fn set_count_defaults(mode: &mut Option<String>, count: &mut Option<i64>) {
    mode.default_to("ExactCount");
    if mode.text() == "ExactCount" {
        count.get_or_insert(1);
    }
}

fn set_toleration_defaults(tolerations: &mut Option<Vec<DeviceToleration>>) {
    tolerations.items_mut().iter_mut().for_each(|toleration| toleration.operator.default_to("Equal"));
}

/// What a claim's constraints, configuration and allocation may refer to: `request` or `request/subrequest`.
pub(super) struct RequestNames<'a>(HashSet<(&'a str, Option<&'a str>)>);

impl<'a> RequestNames<'a> {
    fn of(spec: &'a ResourceClaimSpec) -> Self {
        let requests = spec.devices.iter().flat_map(|devices| devices.requests.items());
        let names = requests.flat_map(|request| {
            let subrequests = request.first_available.items().iter().map(|sub| Some(sub.name.as_str()));
            subrequests.chain([None]).map(|subrequest| (request.name.as_str(), subrequest))
        });
        RequestNames(names.collect())
    }

    pub(super) fn validate_reference(&self, name: &str, path: &Path, errors: &mut ErrorList) {
        let (request, subrequest) =
            name.split_once('/').map_or((name, None), |(request, sub)| (request, Some(sub)));
        let is_too_deep = subrequest.is_some_and(|subrequest| subrequest.contains('/'));
        if !is_too_deep {
            name.split('/').for_each(|segment| validate_label(segment, path, errors));
        }
        if is_too_deep || !self.0.contains(&(request, subrequest)) {
            let rule = "must be the name of a request in the claim or the name of a request and a subrequest \
                        separated by '/'";
            errors.invalid(path, name, rule);
        }
    }

    /// Validates the `requests` of the struct at `path`.
    pub(super) fn validate_references(
        &self,
        names: &Option<Vec<String>>,
        path: &Path,
        errors: &mut ErrorList,
    ) {
        for (path, name) in unique(names, MAX_REQUESTS, |name| name, &path.child("requests"), errors) {
            self.validate_reference(name, &path, errors);
        }
    }
}

fn validate_spec(spec: &ResourceClaimSpec, path: &Path, errors: &mut ErrorList) {
    let Some(DeviceClaim { requests, constraints, config }) = &spec.devices else { return };
    let (names, path) = (RequestNames::of(spec), path.child("devices"));
    for (path, request) in
        unique(requests, MAX_REQUESTS, |request| &request.name, &path.child("requests"), errors)
    {
        validate_request(request, &path, errors);
    }
    for (path, constraint) in bounded(constraints, MAX_CONSTRAINTS, &path.child("constraints"), errors) {
        names.validate_references(&constraint.requests, &path, errors);
        validate_constraint(constraint, &path, errors);
    }
    for (path, config) in bounded(config, MAX_CONFIGS, &path.child("config"), errors) {
        names.validate_references(&config.requests, &path, errors);
        validate_opaque(&config.opaque, &path, errors);
    }
}

fn validate_request(request: &DeviceRequest, path: &Path, errors: &mut ErrorList) {
    validate_label(&request.name, &path.child("name"), errors);
    let rule = "exactly one of `exactly` or `firstAvailable` is required";
    match (&request.exactly, &request.first_available) {
        (None, None) => errors.required(path, rule),
        (Some(_), Some(_)) => errors.invalid(path, (), format!("{rule}, but multiple fields are set")),
        (Some(exact), None) => {
            let path = path.child("exactly");
            validate_class_and_count(
                &exact.device_class_name,
                exact.allocation_mode.text(),
                exact.count,
                &path,
                errors,
            );
            validate_selectors(&exact.selectors, &path, errors);
            validate_tolerations(&exact.tolerations, &path, errors);
        }
        (None, subrequests) => {
            let path = path.child("firstAvailable");
            for (path, sub) in unique(subrequests, MAX_SUBREQUESTS, |sub| &sub.name, &path, errors) {
                validate_label(&sub.name, &path.child("name"), errors);
                validate_class_and_count(
                    &sub.device_class_name,
                    sub.allocation_mode.text(),
                    sub.count,
                    &path,
                    errors,
                );
                validate_selectors(&sub.selectors, &path, errors);
                validate_tolerations(&sub.tolerations, &path, errors);
            }
        }
    }
}

fn validate_class_and_count(
    class: &str,
    mode: &str,
    count: Option<i64>,
    path: &Path,
    errors: &mut ErrorList,
) {
    errors.required_valid(path.child("deviceClassName"), class, validation::dns1123_subdomain);
    errors.one_of(path.child("allocationMode"), mode, &["All", "ExactCount"]);
    match (mode, count) {
        ("All", Some(count)) => {
            errors.invalid(path.child("count"), count, "must not be specified when allocationMode is 'All'")
        }
        ("ExactCount", Some(count @ ..=0)) => {
            errors.invalid(path.child("count"), count, "must be greater than zero")
        }
        _ => {}
    }
}

fn validate_tolerations(tolerations: &Option<Vec<DeviceToleration>>, path: &Path, errors: &mut ErrorList) {
    for (path, toleration) in path.items("tolerations", tolerations) {
        if let Some(key) = &toleration.key {
            errors.invalid_each(path.child("key"), key, validation::qualified_name(key));
        }
        match (toleration.operator.text(), toleration.value.text()) {
            ("Exists", "") => {}
            ("Exists", value) => {
                errors.invalid(path.child("value"), value, "must be empty for operator `Exists`")
            }
            ("Equal", value) => {
                errors.invalid_each(path.child("value"), value, validation::label_value(value))
            }
            (operator, _) => errors.not_supported(path.child("operator"), operator, &["Equal", "Exists"]),
        }
        if let Some(effect) = &toleration.effect {
            errors.one_of(path.child("effect"), effect, TAINT_EFFECTS);
        }
    }
}

fn validate_constraint(constraint: &DeviceConstraint, path: &Path, errors: &mut ErrorList) {
    match (&constraint.match_attribute, &constraint.distinct_attribute) {
        (Some(name), _) => validate_fully_qualified_name(name, &path.child("matchAttribute"), errors),
        (None, Some(name)) => validate_fully_qualified_name(name, &path.child("distinctAttribute"), errors),
        (None, None) => errors.required(
            path,
            r#"exactly one of "matchAttribute" or "distinctAttribute" is required, but multiple fields are set"#,
        ),
    }
}
