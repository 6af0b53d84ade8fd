//! Removes the fields that a create drops, and that a server-side apply would refuse the object for.
//!
//! Upstream: `fieldValidation=Warn`.

use serde_json::Value;
use skiff_apimachinery::limits::{CAUSES, quoted};
use skiff_schema::Type;

/// Returns what was removed, without its values.
pub(super) fn remove(object: &mut Value, ty: &Type, is_namespaced: bool) -> Vec<String> {
    let mut removed = Vec::new();
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        if !is_namespaced {
            metadata.shift_remove("namespace");
        }
        // For one such value K3s drops the whole map.
        for field in ["labels", "annotations"] {
            let Some(Value::Object(entries)) = metadata.get_mut(field) else { continue };
            entries.retain(|key, value| {
                let is_text = value.is_string() || value.is_null();
                if !is_text {
                    removed.push(format!("metadata.{field}[{}] is not a string", quoted(key)));
                }
                is_text
            });
        }
    }
    remove_unknown(object, ty, "", &mut removed);
    removed.truncate(CAUSES);
    removed
}

fn remove_unknown(value: &mut Value, ty: &Type, path: &str, removed: &mut Vec<String>) {
    let below = |name: &str| quoted(format_args!("{path}{}{name}", if path.is_empty() { "" } else { "." }));
    match (ty, value) {
        (Type::Object(object), Value::Object(fields)) => fields.retain(|name, value| {
            let field = object.field(name);
            match field {
                Some(field) => remove_unknown(value, &field.ty, &below(name), removed),
                None if object.open || removed.len() >= CAUSES => {}
                None => removed.push(format!("unknown field {:?}", below(name))),
            }
            field.is_some() || object.open
        }),
        (Type::Map(map), Value::Object(entries)) => {
            for (key, value) in entries {
                remove_unknown(value, &map.values, &below(key), removed);
            }
        }
        (Type::List(list), Value::Array(items)) => {
            for (index, item) in items.iter_mut().enumerate() {
                remove_unknown(item, &list.items, &format!("{path}[{index}]"), removed);
            }
        }
        _ => {}
    }
}
