//! Field management for an update that leaves `spec` alone, as those of status, labels and finalizers do. Nobody
//! gains or loses a field below `spec`, so those field sets are kept without being decoded.
//!
//! Upstream has no counterpart.

use serde_json::{Value, json};
use skiff_apimachinery::value::{equal, identical};

use super::managers::{Managers, UPDATERS_MAX};
use super::{Writer, clear, update};
use crate::Schema;

const SPEC: &str = "f:spec";

fn managed_fields(object: &Value) -> &Value {
    &object["metadata"]["managedFields"]
}

fn entries(object: &Value) -> &[Value] {
    managed_fields(object).as_array().map_or(&[], Vec::as_slice)
}

/// Whether the spec is unchanged, the live entries are those that count, and none of them can be merged into another.
pub(super) fn applies(live: &Value, new: &Value, writer: &Writer<'_>) -> bool {
    let (sent, stored) = (entries(new), entries(live));
    (1..UPDATERS_MAX).contains(&stored.len())
        && new["spec"].is_object()
        && equal(&new["spec"], &live["spec"])
        && *sent != [json!({})]
        && (sent.is_empty()
            || !writer.subresource.is_empty()
            || equal(managed_fields(new), managed_fields(live)))
}

/// Sets the managedFields of `new`, if this module [`applies`].
pub(super) fn track(live: &Value, new: &mut Value, schema: &Schema, writer: &Writer<'_>) {
    let (mut sent, stored) = (clear(new).unwrap_or_default(), entries(live));
    let mut managers = Managers::read(live, Some(SPEC)).unwrap_or_default();
    if managers.0.is_empty() {
        return;
    }
    update(live, new, schema, writer, &mut managers);
    managers.write(new);
    for entry in
        new.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut).into_iter().flatten()
    {
        // Of entries with the same identity the last one counts.
        let Some(at) = stored.iter().rposition(|stored| identity(stored) == identity(entry)) else {
            continue;
        };
        let Some(fields) = stored[at]["fieldsV1"].get(SPEC) else { continue };
        // A patch or a PUT mostly brings a copy of them.
        let copy = sent.get_mut(at).and_then(|sent| sent.get_mut("fieldsV1")?.get_mut(SPEC)).map(Value::take);
        entry["fieldsV1"][SPEC] =
            copy.filter(|copy| identical(copy, fields)).unwrap_or_else(|| fields.clone());
    }
}

fn identity(entry: &Value) -> [&str; 4] {
    ["manager", "operation", "apiVersion", "subresource"].map(|name| entry[name].as_str().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Schemas;
    use crate::apply::{FieldSet, track_whole};

    #[test]
    fn the_result_is_that_of_decoding_every_field_set() {
        let (schema, reset) = (Schemas::builtin().get("", "v1", "Pod").unwrap(), FieldSet::default());
        let creator =
            Writer { manager: "creator", subresource: "", time: "2026-01-01T00:00:00Z", reset: &reset };
        let spec = json!({"containers": [{"name": "c", "env": [{"name": "A", "value": "1"}]}]});
        let mut live = json!({"metadata": {"name": "p", "labels": {"a": "1"}}, "spec": spec, "status": {}});
        track_whole(None, &mut live, schema, &creator);
        let labels = |labels: Value| json!({"metadata": {"labels": labels}});
        let mut steps = vec![
            ("creator", "status", json!({"status": {"phase": "Running"}}), true),
            (
                "creator",
                "status",
                json!({"metadata": {"managedFields": [{"fieldsV1": {"f:spec": {}}}]}}),
                true,
            ),
            ("creator", "", labels(json!({"b": "1"})), true),
            ("other", "", labels(json!({"a": "2"})), true),
            ("other", "", json!({"metadata": {"labels": null, "managedFields": null}}), true),
            ("other", "", json!({"spec": {"hostname": "h"}}), false),
        ];
        // There are three entries now, and the oldest are merged beyond ten.
        for (index, name) in ["d", "e", "f", "g", "h", "i", "j", "k", "l"].into_iter().enumerate() {
            steps.push((name, "", labels(json!({name: "1"})), 3 + index < UPDATERS_MAX));
        }
        for (manager, subresource, patch, is_shortcut) in steps {
            let writer = Writer { manager, subresource, ..creator.clone() };
            let mut new = crate::patch::merge(&live, &patch);
            assert_eq!(applies(&live, &new, &writer), is_shortcut, "{patch}");
            for sent in [json!([{}]), json!([{"manager": "edited"}])] {
                let edited = crate::patch::merge(&new, &json!({"metadata": {"managedFields": sent}}));
                assert!(!applies(&live, &edited, &creator));
            }
            let mut expected = new.clone();
            track_whole(Some(&live), &mut expected, schema, &writer);
            crate::apply::track(Some(&live), &mut new, schema, &writer).unwrap();
            assert_eq!(new.to_string(), expected.to_string(), "{patch}");
            live = new;
        }
    }
}
