//! Prunes a stored custom resource: its CRD may have lost fields since it was written, or have others in this version.
//!
//! Upstream: `unstructuredSchemaCoercer` in `k8s.io/apiextensions-apiserver/pkg/apiserver`.

use serde_json::Value;
use skiff_schema::{Scalar, Schema, Type};

use super::Custom;

impl Custom {
    /// Removes the fields that the schema does not specify, and malformed metadata.
    pub fn prune(&self, object: &mut Value) {
        self.prune_by(object, &self.schema);
    }

    /// The same by the schema of the object's own version.
    pub(crate) fn prune_converted(&self, object: &mut Value) {
        if let Some(schema) = self.schema_of(object) {
            self.prune_by(object, schema);
        }
    }

    /// Whether an object has fields that the schema of its own version lacks.
    pub(crate) fn has_unknown_fields(&self, object: &Value) -> bool {
        self.schema_of(object).filter(|_| !self.preserves_unknown_fields).is_some_and(|schema| {
            let mut pruned = object.clone();
            prune(&mut pruned, &schema.root);
            pruned != *object
        })
    }

    /// Defaults an object by the schema of the version that it is stored in. Only the served version prunes it, since
    /// earlier releases stored the fields of other versions too.
    pub(crate) fn default_stored(&self, object: &mut Value) {
        if let Some(schema) = self.schema_of(object).filter(|_| !self.preserves_unknown_fields) {
            schema.fill_defaults(object);
        }
    }

    fn schema_of(&self, object: &Value) -> Option<&Schema> {
        let (_, version) = object["apiVersion"].as_str()?.split_once('/')?;
        self.schemas.iter().find(|schema| schema.gvk.version == version).map(|schema| &**schema)
    }

    fn prune_by(&self, object: &mut Value, schema: &Schema) {
        if !self.preserves_unknown_fields {
            prune(object, &schema.root);
        }
        if let Some(Value::Object(metadata)) = object.get_mut("metadata")
            && metadata.get("generation").is_none_or(|generation| generation.is_null() || *generation == 0)
        {
            metadata.insert("generation".to_owned(), 1.into());
        }
    }
}

/// Whether a client can decode a field of `metadata`.
fn is_well_formed(value: &Value, ty: &Type) -> bool {
    match (ty, value) {
        (Type::Any, _) | (_, Value::Null) => true,
        (Type::Object(object), Value::Object(fields)) => fields
            .iter()
            .all(|(name, value)| object.field(name).is_none_or(|field| is_well_formed(value, &field.ty))),
        (Type::Map(map), Value::Object(values)) => {
            values.values().all(|value| is_well_formed(value, &map.values))
        }
        (Type::List(list), Value::Array(items)) => items.iter().all(|item| is_well_formed(item, &list.items)),
        (Type::Scalar(Scalar::Bool), _) => value.is_boolean(),
        (Type::Scalar(Scalar::Int64), _) => value.is_i64(),
        (Type::Scalar(_), _) => value.is_string(),
        _ => false,
    }
}

fn prune(value: &mut Value, ty: &Type) {
    match (ty, value) {
        (Type::Object(object), Value::Object(fields)) => {
            fields.retain(|name, value| match object.field(name) {
                // Only `metadata` is typed.
                Some(field) if object.typed => is_well_formed(value, &field.ty),
                Some(field) => {
                    prune(value, &field.ty);
                    !value.is_null() || field.nullable || field.default.is_some()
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
