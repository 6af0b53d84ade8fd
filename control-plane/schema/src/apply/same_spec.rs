//! Field management for an update that leaves `spec` alone, as those of status, labels and finalizers do. Nobody
//! gains or loses a field below `spec`, so those field sets are copied without being decoded.
//!
//! Upstream has no counterpart.

use serde_json::{Value, json};

use super::managers::{Managers, UPDATERS_MAX};
use super::{Writer, clear, update};
use crate::Schema;

const SPEC: &str = "f:spec";

fn entries(object: &Value) -> &[Value] {
    object["metadata"]["managedFields"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether the spec is unchanged, the live entries are those that count, and none of them can be merged into another.
pub(super) fn applies(live: &Value, new: &Value, writer: &Writer<'_>) -> bool {
    let (sent, stored) = (entries(new), entries(live));
    (1..UPDATERS_MAX).contains(&stored.len())
        && new["spec"].is_object()
        && new["spec"] == live["spec"]
        && *sent != [json!({})]
        && (sent.is_empty() || !writer.subresource.is_empty() || sent == stored)
}

/// Sets the managedFields of `new`, if this module [`applies`].
pub(super) fn track(live: &Value, new: &mut Value, schema: &Schema, writer: &Writer<'_>) {
    clear(new);
    let mut old = outline(live);
    let mut managers = Managers::of(&old).unwrap_or_default();
    if managers.0.is_empty() {
        return;
    }
    clear(&mut old);
    let spec = new["spec"].take();
    update(&old, new, schema, writer, &mut managers);
    new["spec"] = spec;
    managers.write(new);
    for entry in
        new.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut).into_iter().flatten()
    {
        // Of entries with the same identity the last one counts.
        let stored = entries(live).iter().rfind(|stored| identity(stored) == identity(entry));
        if let Some(fields) = stored.and_then(|stored| stored["fieldsV1"].get(SPEC)) {
            entry["fieldsV1"][SPEC] = fields.clone();
        }
    }
}

fn identity(entry: &Value) -> [&str; 4] {
    ["manager", "operation", "apiVersion", "subresource"].map(|name| entry[name].as_str().unwrap_or_default())
}

/// A copy with a null spec, whose managers have `spec` itself in place of its fields.
fn outline(live: &Value) -> Value {
    copy(live, |name, value| match name {
        "spec" => Some(Value::Null),
        "metadata" => Some(copy(value, |name, _| {
            (name == "managedFields").then(|| Value::Array(entries(live).iter().map(outline_entry).collect()))
        })),
        _ => None,
    })
}

fn outline_entry(entry: &Value) -> Value {
    copy(entry, |name, fields| {
        (name == "fieldsV1")
            .then(|| copy(fields, |name, below| (name == SPEC && below.is_object()).then(|| json!({}))))
    })
}

/// A copy of an object, except for the fields that `replace` has another value for.
fn copy(object: &Value, replace: impl Fn(&str, &Value) -> Option<Value>) -> Value {
    let Value::Object(fields) = object else { return object.clone() };
    let copies = fields
        .iter()
        .map(|(name, value)| (name.clone(), replace(name, value).unwrap_or_else(|| value.clone())));
    Value::Object(copies.collect())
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
