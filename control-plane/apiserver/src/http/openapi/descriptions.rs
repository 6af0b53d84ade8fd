//! The descriptions of built-in types and their fields, which `kubectl explain` prints. The build script takes them
//! from the sources of k8s-openapi. They are read from the binary while a document is built, and not kept.
//!
//! Upstream: `pkg/generated/openapi`.

use serde_json::{Value, json};

/// A block for each type: its name, then one line for each description with the field's name (empty for the type's
/// own), a tab and a JSON string.
const DESCRIPTIONS: &str = include_str!(concat!(env!("OUT_DIR"), "/descriptions.txt"));

/// Adds the descriptions and enum values to the definitions of an OpenAPI v2 or v3 document.
pub(super) fn add(mut document: Value) -> Value {
    let is_v3 = document.get("openapi").is_some();
    let Some(definitions) = document.pointer_mut(if is_v3 { "/components/schemas" } else { "/definitions" })
    else {
        return document;
    };
    super::enums::add(definitions);
    for (name, lines) in DESCRIPTIONS.split("\n\n").filter_map(|block| block.split_once('\n')) {
        let Some(definition) = definitions.get_mut(name) else { continue };
        for (field, literal) in lines.lines().filter_map(|line| line.split_once('\t')) {
            let described = match field {
                "" => Some(&mut *definition),
                field => definition.get_mut("properties").and_then(|properties| properties.get_mut(field)),
            };
            let (Some(Value::Object(described)), Ok(text)) = (described, serde_json::from_str(literal))
            else {
                continue;
            };
            // In v3 nothing may stand beside a reference.
            if is_v3 && let Some(reference) = described.shift_remove("$ref") {
                described.insert("allOf".to_owned(), json!([{ "$ref": reference }]));
            }
            described.insert("description".to_owned(), text);
        }
    }
    document
}
