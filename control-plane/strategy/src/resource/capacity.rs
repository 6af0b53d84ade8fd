//! The policy for requests that share a device's capacity.

use skiff_kube::Quantity;
use skiff_kube::api::resource::v1::{CapacityRequestPolicy, CapacityRequestPolicyRange};
use skiff_kube::quantity::{self, nanos};

use super::lists::unique;
use crate::prelude::*;

const MAX_VALID_VALUES: usize = 10;

pub(super) fn validate_request_policy(
    policy: &CapacityRequestPolicy,
    capacity: &Quantity,
    path: &Path,
    errors: &mut ErrorList,
) {
    match (&policy.valid_values, &policy.valid_range, &policy.default) {
        (None, None, _) => {}
        (Some(_), Some(_), _) => errors.forbidden(
            path,
            r#"exactly one policy can be specified, cannot specify "validValues" and "validRange" at the same time"#,
        ),
        (Some(_), None, None) => errors.required(path.child("default"), "required when validValues is defined"),
        (None, Some(_), None) => errors.required(path.child("default"), "required when validRange is defined"),
        (None, Some(range), Some(default)) => validate_range(range, default, capacity, &path.child("validRange"), errors),
        (values, None, Some(default)) => validate_values(values, default, capacity, &path.child("validValues"), errors),
    }
}

fn validate_values(
    values: &Option<Vec<Quantity>>,
    default: &Quantity,
    capacity: &Quantity,
    path: &Path,
    errors: &mut ErrorList,
) {
    for (before, (index, value)) in values.items().iter().zip(values.items().iter().enumerate().skip(1)) {
        if nanos(before) > nanos(value) {
            errors.invalid(path.index(index), value, "values must be sorted in ascending order");
        }
    }
    let values = unique(values, MAX_VALID_VALUES, |value| quantity::value(value).to_string(), path, errors);
    for (path, value) in values.iter().filter(|(_, value)| nanos(value) > nanos(capacity)) {
        errors.invalid(path, value, format!("option is larger than capacity value: {}", capacity.0));
    }
    if !values.iter().any(|(_, value)| nanos(value) == nanos(default)) {
        errors.invalid(path, default, "default value is not valid according to the requestPolicy");
    }
}

fn validate_range(
    range: &CapacityRequestPolicyRange,
    default: &Quantity,
    capacity: &Quantity,
    path: &Path,
    errors: &mut ErrorList,
) {
    let min = &range.min;
    if min.0.is_empty() {
        return errors.required(path.child("min"), "required when validRange is defined");
    }
    if nanos(default) < nanos(min) {
        errors.invalid(path.child("min"), default, format!("default is less than min: {}", min.0));
    }
    let mut at_most = |field: &str, value: &Quantity, bound: &Quantity, problem: &str| {
        if nanos(value) > nanos(bound) {
            errors.invalid(path.child(field), value, format!("{problem}: {}", bound.0));
        }
    };
    at_most("min", min, capacity, "min is larger than capacity value");
    if let Some(max) = &range.max {
        at_most("max", min, max, "min is larger than max");
        at_most("max", max, capacity, "max is larger than capacity value");
        at_most("max", default, max, "default is more than max");
    }
    let Some(step) = &range.step else { return };
    let (path, first) = (path.child("step"), nanos(min).saturating_add(nanos(step)));
    if first > nanos(capacity) {
        let sum = skiff_apimachinery::quantity::Quantity::from_nanos(first);
        let sum = if min.0.ends_with('i') { sum.in_binary() } else { sum };
        errors.invalid(&path, step, format!("one step {sum} is larger than capacity value: {}", capacity.0));
    }
    let whole = |value| i128::from(quantity::value(value));
    for value in range.max.iter().chain([default]) {
        // A step of zero is rejected here; upstream divides by it.
        if (whole(value) - whole(min)).checked_rem(whole(step)) != Some(0) {
            errors.invalid(
                &path,
                value,
                format!("value is not a multiple of a given step ({}) from ({})", step.0, min.0),
            );
        }
    }
}
