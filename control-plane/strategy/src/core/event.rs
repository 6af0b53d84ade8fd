//! Core Events. Old clients write them, so only those with an `eventTime` have required fields.
//!
//! Upstream: `legacyValidateEvent` in `pkg/apis/core/validation`.

use skiff_kube::core::Event;
use skiff_kube::meta::MicroTime;

use crate::prelude::*;

/// Maximum bytes of `action`, `reason` and `reportingInstance`.
const MAX_NAME_BYTES: usize = 128;
const MAX_MESSAGE_BYTES: usize = 1 << 10;

impl Strategy for Event {
    const NAME: NameFormat = validation::path_segment_name;
    const STANDARD_FINALIZERS: bool = false;

    fn validate(&self, errors: &mut ErrorList) {
        validate_event(self, "reportingComponent", errors);
    }
}

/// Whether an optional time is set.
pub(crate) fn is_set(time: Option<&MicroTime>) -> bool {
    time.is_some_and(|time| !skiff_kube::is_zero_time(time.0))
}

/// The rules of both API groups, which differ in the name of `controller_field`.
pub(crate) fn validate_event(event: &Event, controller_field: &str, errors: &mut ErrorList) {
    let has_time = is_set(event.event_time.as_ref());
    let (namespace, involved) = (event.metadata.namespace.text(), event.involved_object.namespace.text());
    let matches = match (involved, has_time) {
        ("", false) => matches!(namespace, "" | "default"),
        ("", true) => matches!(namespace, "default" | "kube-system"),
        (_, false) => namespace == involved,
        (_, true) => true,
    };
    if !matches {
        errors.invalid("involvedObject.namespace", involved, "does not match event.namespace");
    }
    if !has_time {
        return;
    }
    let controller = event.reporting_component.text();
    if controller.is_empty() {
        errors.required(controller_field, "");
    }
    errors.invalid_each(controller_field, controller, validation::qualified_name(controller));
    for (field, text, is_required, max) in [
        ("reportingInstance", &event.reporting_instance, true, MAX_NAME_BYTES),
        ("action", &event.action, true, MAX_NAME_BYTES),
        ("reason", &event.reason, true, MAX_NAME_BYTES),
        ("message", &event.message, false, MAX_MESSAGE_BYTES),
    ] {
        match text.text().len() {
            0 if is_required => errors.required(field, ""),
            length if length > max => errors.invalid(field, "", format!("can have at most {max} characters")),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::assert_errors;

    #[test]
    fn only_an_event_with_a_time_has_required_fields() {
        assert_errors(
            "{apiVersion: v1, kind: Event, metadata: {name: 'system:a.1', namespace: default}}",
            &[
                ("{metadata: {namespace: b}}", "involvedObject.namespace: FieldValueInvalid"),
                ("{involvedObject: {namespace: b}}", "involvedObject.namespace: FieldValueInvalid"),
                (
                    "{eventTime: '2026-01-01T00:00:00.000000Z', reportingComponent: c, reason: R}",
                    "reportingInstance: FieldValueRequired; action: FieldValueRequired",
                ),
            ],
        );
    }
}
