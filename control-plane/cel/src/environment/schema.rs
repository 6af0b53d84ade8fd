//! The CEL type of a structural schema. Upstream: `SchemaDeclType` in `k8s.io/apiserver/pkg/cel/common`.

use std::collections::HashSet;

use serde_json::{Value as Json, json};
use skiff_apimachinery::limits::{self, quoted};

use crate::checker::{Decl, Type};
use crate::parse::is_reserved;

/// The size of a request, which bounds every value that its schema does not.
pub(super) const MAX_REQUEST_BYTES: u64 = 3 * 1024 * 1024;
/// The same without the quotes or brackets of a value.
const MAX_CONTENT_BYTES: u64 = MAX_REQUEST_BYTES - 2;

/// The declaration of a schema node, and the least bytes that its values take in JSON. None if expressions cannot
/// access it, as when it has no type.
pub(super) fn declare(
    schema: &Json,
    is_resource_root: bool,
    name: &str,
    depth: usize,
) -> Option<(Decl, u64)> {
    if depth > limits::ENVELOPE_DEPTH {
        return None;
    }
    let bound = |keyword: &str| schema[keyword].as_i64().map(|bound| u64::try_from(bound).unwrap_or(0));
    // `maxLength` counts code points, of up to four bytes.
    let max_bytes = bound("maxLength").map(|length| length.saturating_mul(4));
    if schema["x-kubernetes-int-or-string"] == true {
        return Some((Decl::sized(Type::Dyn, max_bytes.unwrap_or(MAX_CONTENT_BYTES)), 1));
    }
    let values = &schema["additionalProperties"];
    Some(match (schema["type"].as_str()?, schema["format"].as_str().unwrap_or_default()) {
        ("array", _) => {
            let (items, bytes) = declare_child(&schema["items"], name, "@idx", depth)?;
            (Decl::list(items, bound("maxItems").unwrap_or(MAX_CONTENT_BYTES / (bytes + 1))), 2)
        }
        ("object", _) if values.is_object() => {
            let (values, bytes) = declare_child(values, name, "@elem", depth)?;
            let entries = bound("maxProperties").unwrap_or(MAX_CONTENT_BYTES / (bytes + 6));
            (Decl::map(Type::String.into(), values, entries), 2)
        }
        ("object", _) => object(schema, is_resource_root, name, depth),
        ("string", "byte") => (Decl::sized(Type::Bytes, bound("maxLength").unwrap_or(MAX_CONTENT_BYTES)), 2),
        ("string", "duration") => (Decl::sized(Type::Duration, 32), 3),
        ("string", "date") => (Decl::sized(Type::Timestamp, 12), 12),
        ("string", "date-time") => (Decl::sized(Type::Timestamp, 32), 21),
        ("string", _) => {
            let values = schema["enum"].as_array().into_iter().flatten();
            let longest = values.map(|value| value.as_str().map_or(0, str::len) as u64).max();
            (Decl::sized(Type::String, max_bytes.or(longest).unwrap_or(MAX_CONTENT_BYTES)), 2)
        }
        ("boolean", _) => (Type::Bool.into(), 4),
        ("number", _) => (Type::Double.into(), 1),
        ("integer", _) => (Type::Int.into(), 1),
        _ => return None,
    })
}

fn declare_child(schema: &Json, parent: &str, step: &str, depth: usize) -> Option<(Decl, u64)> {
    let name = quoted(format_args!("{parent}.{step}"));
    declare(schema, schema["x-kubernetes-embedded-resource"] == true, &name, depth + 1)
}

fn object(schema: &Json, is_resource_root: bool, name: &str, depth: usize) -> (Decl, u64) {
    let declared = &schema["properties"];
    let metadata = &declared["metadata"]["properties"];
    let has_meta = [&declared["kind"], &declared["apiVersion"], &metadata["name"], &metadata["generateName"]]
        .iter()
        .all(|field| field["type"] == "string");
    // These are accessible at the root of a resource, whatever its schema says.
    let implied = (is_resource_root && !has_meta).then(|| {
        let string = json!({ "type": "string" });
        let metadata = json!({ "type": "object", "properties": { "name": string, "generateName": string } });
        json!({ "kind": string, "apiVersion": string, "metadata": metadata })
    });
    let implied = implied.unwrap_or_default();
    let own = declared.as_object().into_iter().flatten().filter(|(field, _)| implied.get(field).is_none());
    let required: HashSet<&str> =
        schema["required"].as_array().into_iter().flatten().filter_map(Json::as_str).collect();
    let (mut fields, mut min_bytes) = (Vec::new(), 2);
    for (field, property) in own.chain(implied.as_object().into_iter().flatten()) {
        let escaped = escape(field);
        let step = escaped.as_deref().unwrap_or_default();
        let Some((decl, bytes)) = declare_child(property, name, step, depth) else { continue };
        if required.contains(field.as_str()) && property["default"].is_null() {
            min_bytes += field.len() as u64 + bytes + 4;
        }
        fields.extend(escaped.map(|escaped| (escaped, decl)));
    }
    (Type::object(name, fields).into(), min_bytes)
}

/// The identifier of a property; none if it cannot have one.
fn escape(name: &str) -> Option<String> {
    if is_reserved(name) {
        return Some(format!("__{name}__"));
    }
    let is_escapable = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_.-/".contains(c));
    is_escapable.then(|| {
        name.replace("__", "__underscores__")
            .replace('.', "__dot__")
            .replace('-', "__dash__")
            .replace('/', "__slash__")
    })
}
