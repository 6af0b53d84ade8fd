//! Prunes a stored custom resource: its CRD may have lost fields since it was written, or have others in this version.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/pruning`.

use serde_json::Value;
use skiff_schema::Type;

use super::Custom;

impl Custom {
    /// Removes the fields that the schema does not specify.
    pub fn prune(&self, object: &mut Value) {
        if !self.preserves_unknown_fields {
            prune(object, &self.schema.root);
        }
    }
}

fn prune(value: &mut Value, ty: &Type) {
    match (ty, value) {
        // Only `metadata` is typed, and no CRD changes it.
        (Type::Object(object), Value::Object(fields)) if !object.typed => {
            fields.retain(|name, value| match object.field(name) {
                Some(field) => {
                    prune(value, &field.ty);
                    true
                }
                None => object.open,
            });
        }
        (Type::Map(map), Value::Object(values)) => {
            values.values_mut().for_each(|value| prune(value, &map.values))
        }
        (Type::List(list), Value::Array(items)) => items.iter_mut().for_each(|item| prune(item, &list.items)),
        _ => {}
    }
}
