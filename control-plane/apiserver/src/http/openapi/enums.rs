//! The values of the enum fields of built-in types. `scripts/openapi-enums.py` generates the table.
//!
//! Upstream: `pkg/generated/openapi`.

use serde_json::Value;

/// A line for each field: its type, its name, and its values with commas between them.
const ENUMS: &str = include_str!("enums.txt");

pub(super) fn add(definitions: &mut Value) {
    for line in ENUMS.lines() {
        let words: Vec<&str> = line.splitn(3, ' ').collect();
        let [name, field, values] = words[..] else { continue };
        let Some(field) = definitions.pointer_mut(&format!("/io.k8s.api.{name}/properties/{field}")) else {
            continue;
        };
        let schema = if field["type"] == "array" { &mut field["items"] } else { field };
        schema["enum"] = values.split(',').collect();
    }
}
