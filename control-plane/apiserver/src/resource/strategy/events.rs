//! Converts `events.k8s.io` Events to and from the core Events that are stored.
//!
//! Upstream: `pkg/apis/events/v1/conversion.go`.

use serde_json::Value;

use super::Conversion;

/// The names of an Event's fields in `events.k8s.io` and in the core group.
const EVENT_FIELDS: &[(&str, &str)] = &[
    ("regarding", "involvedObject"),
    ("note", "message"),
    ("reportingController", "reportingComponent"),
    ("deprecatedSource", "source"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedCount", "count"),
];

/// Converts `events.k8s.io` Events.
pub(super) const EVENT: Conversion = Conversion {
    to_stored: |event| rename(event, EVENT_FIELDS.iter().copied()),
    to_served: |event| rename(event, EVENT_FIELDS.iter().map(|&(new, old)| (old, new))),
};

fn rename(value: &mut Value, names: impl Iterator<Item = (&'static str, &'static str)>) {
    let Some(fields) = value.as_object_mut() else { return };
    for (from, to) in names {
        if let Some(value) = fields.shift_remove(from) {
            fields.insert(to.to_owned(), value);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_event_is_one_in_both_groups() {
        let served = json!({"regarding": {"name": "x"}, "note": "n", "reason": "R", "deprecatedCount": 3});
        let mut event = served.clone();
        (EVENT.to_stored)(&mut event);
        assert_eq!(
            event,
            json!({"involvedObject": {"name": "x"}, "message": "n", "reason": "R", "count": 3})
        );
        (EVENT.to_served)(&mut event);
        assert_eq!(event, served);
    }
}
