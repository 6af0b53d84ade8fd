//! Protobuf cannot tell an empty list or map from an absent one.

use serde_json::Value;

use crate::{Presence, Schema, Type};

/// Makes a decoded object what it would be after upstream stored it as protobuf: an empty list or map in a field
/// that is always written becomes null.
pub fn nullify_empty(object: &mut Value, schema: &Schema) {
    canonicalize(object, schema);
}

/// The same; returns whether it changed the object.
pub fn canonicalize(object: &mut Value, schema: &Schema) -> bool {
    let mut has_changed = false;
    walk(object, &schema.root, &mut has_changed);
    has_changed
}

/// The decoder has bounded the depth.
fn walk(value: &mut Value, ty: &Type, has_changed: &mut bool) {
    match (value, ty) {
        (Value::Array(items), Type::List(list)) => {
            items.iter_mut().for_each(|item| walk(item, &list.items, has_changed))
        }
        (Value::Object(fields), Type::Object(object)) => {
            for (name, value) in fields.iter_mut().filter(|(_, value)| value.is_array() || value.is_object())
            {
                let Some(field) = object.field(name) else { continue };
                let is_empty = match (&*value, &field.ty) {
                    (Value::Array(items), Type::List(_)) => items.is_empty(),
                    (Value::Object(entries), Type::Map(_)) => entries.is_empty(),
                    _ => false,
                };
                match is_empty && field.presence == Presence::Always {
                    true => (*value, *has_changed) = (Value::Null, true),
                    false => walk(value, &field.ty, has_changed),
                }
            }
        }
        _ => {}
    }
}
