//! The API group `events.k8s.io`. Its Events are stored as core Events, whose field names the errors use.
//!
//! Upstream: `ValidateEventCreate` and `ValidateEventUpdate` in `pkg/apis/core/validation`.

use skiff_kube::api::events::v1::Event;
use skiff_kube::core;
use skiff_kube::meta::Time;

use crate::core::event::{is_set, validate_event};
use crate::prelude::*;

pub(crate) static KINDS: Kinds = &[kind::<Event>()];

impl Strategy for Event {
    fn validate(&self, errors: &mut ErrorList) {
        validate_as_core(self, errors);
        validate_series(self, errors);
        if !is_set(self.event_time.as_ref()) {
            errors.required("eventTime", "");
        }
        if !matches!(self.type_.text(), "Normal" | "Warning") {
            errors.invalid("type", "", format!("has invalid value: {}", self.type_.text()));
        }
        let has_time =
            |time: &Option<Time>| time.as_ref().is_some_and(|time| !skiff_kube::is_zero_time(time.0));
        let deprecated = [
            ("firstTimestamp", has_time(&self.deprecated_first_timestamp)),
            ("lastTimestamp", has_time(&self.deprecated_last_timestamp)),
            ("count", self.deprecated_count.is_some()),
            (
                "source",
                self.deprecated_source.as_ref().is_some_and(|source| *source != core::EventSource::default()),
            ),
        ];
        for (field, _) in deprecated.iter().filter(|(_, is_set)| *is_set) {
            errors.invalid(field, "", "needs to be unset");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        validate_as_core(self, errors);
        if self.series != old.series {
            validate_series(self, errors);
        }
        errors.immutable("involvedObject", &self.regarding, &old.regarding);
        errors.immutable("reason", self.reason.text(), old.reason.text());
        errors.immutable("message", self.note.text(), old.note.text());
        errors.immutable("source", &self.deprecated_source, &old.deprecated_source);
        errors.immutable("firstTimestamp", &self.deprecated_first_timestamp, &old.deprecated_first_timestamp);
        errors.immutable("lastTimestamp", &self.deprecated_last_timestamp, &old.deprecated_last_timestamp);
        errors.immutable("count", &self.deprecated_count.unwrap_or(0), &old.deprecated_count.unwrap_or(0));
        errors.immutable("type", self.type_.text(), old.type_.text());
        errors.immutable("eventTime", &self.event_time, &old.event_time);
        errors.immutable("action", self.action.text(), old.action.text());
        errors.immutable("related", &self.related, &old.related);
        errors.immutable(
            "reportingController",
            self.reporting_controller.text(),
            old.reporting_controller.text(),
        );
        errors.immutable("reportingInstance", self.reporting_instance.text(), old.reporting_instance.text());
    }
}

fn validate_as_core(event: &Event, errors: &mut ErrorList) {
    let event = event.clone();
    let converted = core::Event {
        metadata: event.metadata,
        event_time: event.event_time,
        involved_object: event.regarding.unwrap_or_default(),
        reporting_component: event.reporting_controller,
        reporting_instance: event.reporting_instance,
        action: event.action,
        reason: event.reason,
        message: event.note,
        ..core::Event::default()
    };
    validate_event(&converted, "reportingController", errors);
}

fn validate_series(event: &Event, errors: &mut ErrorList) {
    let Some(series) = &event.series else { return };
    if series.count < 2 {
        errors.invalid("series.count", "", "should be at least 2");
    }
    if !is_set(Some(&series.last_observed_time)) {
        errors.required("series.lastObservedTime", "");
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{assert_errors, update};

    const EVENT: &str = "{apiVersion: events.k8s.io/v1, kind: Event, metadata: {name: a, namespace: default},
        eventTime: '2026-01-01T00:00:00.000000Z', type: Normal, action: A, reason: R,
        reportingController: a.io/c, reportingInstance: i}";

    #[test]
    fn a_new_event_is_complete() {
        assert_errors(
            EVENT,
            &[
                ("{eventTime: null}", "eventTime: FieldValueRequired"),
                ("{type: Error}", "type: FieldValueInvalid"),
                ("{deprecatedCount: 1}", "count: FieldValueInvalid"),
                (
                    "{series: {count: 1}}",
                    "series.count: FieldValueInvalid; series.lastObservedTime: FieldValueRequired",
                ),
                (&format!("{{note: {}}}", "x".repeat(1025)), "message: FieldValueInvalid"),
            ],
        );
    }

    #[test]
    fn only_the_series_changes() {
        let series = "{series: {count: 2, lastObservedTime: '2026-01-01T00:00:01.000000Z'}}";
        assert_eq!(update(EVENT, series).errors, [""; 0]);
        assert_eq!(update(EVENT, "{note: other}").errors, ["message: FieldValueInvalid"]);
    }
}
