//! Protobuf cannot tell an empty list or map from an absent one.

use serde_json::Value;

use crate::{Presence, Schema, Type};

/// Makes a decoded object what it would be after upstream stored it as protobuf: an empty list or map in a field
/// that is always written becomes null.
pub fn nullify_empty(object: &mut Value, schema: &Schema) {
    walk(object, &schema.root);
}

/// The decoder has bounded the depth.
fn walk(value: &mut Value, ty: &Type) {
    match (value, ty) {
        (Value::Array(items), Type::List(list)) => items.iter_mut().for_each(|item| walk(item, &list.items)),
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
                    true => *value = Value::Null,
                    false => walk(value, &field.ty),
                }
            }
        }
        _ => {}
    }
}
