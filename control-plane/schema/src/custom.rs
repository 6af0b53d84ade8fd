//! Structural schemas of custom resources. Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema`.
//!
//! Only the structure is compiled here: types, fields, list types and preserved unknown fields. Value
//! validations (patterns, bounds, rules) are separate and have their own errors.

use crate::types::{Field, List, ListKind, Map, Object, Presence, Scalar, Strategy, Type};
use crate::validate::Node;
use crate::{Gvk, SchemaError, Schemas};
use serde_json::{Map as Json, Value};
use skiff_apimachinery::limits::{DEPTH, LimitError, Meter};
use std::collections::HashSet;
use std::sync::Arc;

/// Compiles a structural schema.
pub(crate) fn compile(gvk: &Gvk, schema: &Value) -> Result<Type, SchemaError> {
    let group: Vec<&str> = gvk.group.rsplit('.').collect();
    let name = format!("{}.{}.{}", group.join("."), gvk.version, gvk.kind);
    match ty(schema, &mut Path::default())? {
        Type::Object(object) => {
            let mut object = (*object).clone();
            object.name = name;
            Ok(Type::Object(resource(object).into()))
        }
        // A schema without fields that keeps everything.
        Type::Any => {
            let object = Object::new(name, Vec::new(), Vec::new());
            Ok(Type::Object(resource(Object { open: true, ..object }).into()))
        }
        _ => Err(Path::default().error("type must be object at the root")),
    }
}

/// Adds what every resource has.
fn resource(object: Object) -> Object {
    const OWN: [&str; 3] = ["apiVersion", "kind", "metadata"];
    let mut fields = vec![
        field("apiVersion", Type::Scalar(Scalar::String), false),
        field("kind", Type::Scalar(Scalar::String), false),
        field("metadata", metadata("Pod"), false),
    ];
    for own in &mut fields {
        own.default = object.field(&own.name).and_then(|declared| declared.default.clone());
    }
    fields.extend(object.fields.iter().filter(|field| !OWN.contains(&field.name.as_str())).cloned());
    let whole = Object::new(object.name.clone(), fields, Vec::new());
    let declared_metadata = object.field("metadata").map(|declared| declared.ty.clone());
    Object { atomic: object.atomic, open: object.open, declared_metadata, ..whole }
}

/// The type of a built-in kind's `metadata`.
pub(crate) fn metadata(kind: &str) -> Type {
    let known = Schemas::builtin().get("", "v1", kind).and_then(|schema| schema.object()?.field("metadata"));
    known.map_or(Type::Any, |field| field.ty.clone())
}

pub(crate) fn field(name: &str, ty: Type, required: bool) -> Field {
    Field {
        name: name.into(),
        ty,
        presence: Presence::Set,
        required,
        default: None,
        nullable: false,
        patch: Strategy::default(),
        patch_replaces: false,
        route: name.into(),
        alias: None,
        named: None,
    }
}

/// Where in the schema we are.
#[derive(Default)]
struct Path(Vec<String>);

impl Path {
    fn error(&self, reason: impl Into<String>) -> SchemaError {
        let path = std::iter::once("openAPIV3Schema").chain(self.0.iter().map(String::as_str));
        SchemaError { path: path.collect::<Vec<_>>().join("."), reason: reason.into() }
    }

    fn below<T>(&mut self, part: String, run: impl FnOnce(&mut Self) -> T) -> T {
        self.0.push(part);
        let result = run(self);
        self.0.pop();
        result
    }
}

/// Replaces each null that is not `nullable` by its default. Without a default a field is removed, and a list item is
/// left for validation to reject.
pub(crate) fn prune_nulls(value: &mut Value, schema: Node<'_>, added: &Meter) -> Result<(), LimitError> {
    // Returns whether the value is to be kept.
    let prune = |value: &mut Value, schema: Node<'_>| {
        if !value.is_null() || schema.flag("nullable") {
            return prune_nulls(value, schema, added).map(|()| true);
        }
        let Some(default) = schema.get("default") else { return Ok(false) };
        value.clone_from(default);
        added.value(default, 0).map(|()| true)
    };
    match value {
        Value::Object(fields) => {
            let mut pruned = HashSet::new();
            for (name, value) in fields.iter_mut() {
                let may_change = value.is_null() || value.is_object() || value.is_array();
                if may_change
                    && let Some(schema) = schema.field(name)
                    && !prune(value, schema)?
                {
                    pruned.insert(name.clone());
                }
            }
            if !pruned.is_empty() {
                fields.retain(|name, _| !pruned.contains(name));
            }
            Ok(())
        }
        Value::Array(items) => match schema.items() {
            Some(schema) => items.iter_mut().try_for_each(|item| prune(item, schema).map(drop)),
            None => Ok(()),
        },
        _ => Ok(()),
    }
}

/// Fills in the defaults of a custom resource. A null that is no value of its own is replaced too.
///
/// Stops once the defaults alone are beyond the limits of an object.
pub(crate) fn fill(value: &mut Value, ty: &Type, added: &Meter) -> Result<(), LimitError> {
    match (ty, value) {
        (Type::Object(object), Value::Object(fields)) if !object.typed => {
            for field in object.defaulted.iter().map(|at| &object.fields[*at]) {
                let is_unset = fields.get(&field.name).is_none_or(|value| value.is_null() && !field.nullable);
                if let Some(default) = field.default.as_ref().filter(|_| is_unset) {
                    fields.insert(field.name.clone(), default.clone());
                    added.key(&field.name)?;
                    added.value(default, 0)?;
                }
            }
            if let Some(ty) = &object.declared_metadata
                && let Some(metadata) = fields.get_mut("metadata")
            {
                fill(metadata, ty, added)?;
            }
            fields.iter_mut().try_for_each(|(name, value)| match object.field(name) {
                Some(field) => fill(value, &field.ty, added),
                None => Ok(()),
            })
        }
        (Type::Map(map), Value::Object(fields)) => {
            fields.values_mut().try_for_each(|value| fill(value, &map.values, added))
        }
        (Type::List(list), Value::Array(items)) => {
            items.iter_mut().try_for_each(|item| fill(item, &list.items, added))
        }
        _ => Ok(()),
    }
}

fn ty(schema: &Value, path: &mut Path) -> Result<Type, SchemaError> {
    let Value::Object(schema) = schema else { return Err(path.error("must be an object")) };
    if path.0.len() > DEPTH {
        return Err(path.error(format!("nests deeper than {DEPTH}")));
    }
    let flag = |name: &str| schema.get(name) == Some(&Value::Bool(true));
    if flag("x-kubernetes-int-or-string") {
        return Ok(Type::Scalar(Scalar::IntOrString));
    }
    let scalar = match schema.get("type").and_then(Value::as_str) {
        Some("object") => return object(schema, path),
        Some("array") => return array(schema, path),
        Some("string") => Scalar::String,
        Some("boolean") => Scalar::Bool,
        Some("number") => Scalar::Double,
        Some("integer") if schema.get("format").and_then(Value::as_str) == Some("int32") => Scalar::Int32,
        Some("integer") => Scalar::Int64,
        Some(other) => return Err(path.error(format!("type {other:?} is not supported"))),
        None if flag("x-kubernetes-preserve-unknown-fields") => {
            return if schema.contains_key("properties") { object(schema, path) } else { Ok(Type::Any) };
        }
        None => return Err(path.error("type must not be empty for specified object fields")),
    };
    Ok(Type::Scalar(scalar))
}

fn object(schema: &Json<String, Value>, path: &mut Path) -> Result<Type, SchemaError> {
    let flag = |name: &str| schema.get(name) == Some(&Value::Bool(true));
    let atomic = schema.get("x-kubernetes-map-type").and_then(Value::as_str) == Some("atomic");
    let open = flag("x-kubernetes-preserve-unknown-fields") || flag("additionalProperties");
    match schema.get("additionalProperties") {
        Some(Value::Bool(true)) if !schema.contains_key("properties") => {
            return Ok(Type::Map(Arc::new(Map { values: Type::Any, atomic })));
        }
        Some(values @ Value::Object(_)) => {
            let values = path.below("additionalProperties".into(), |path| ty(values, path))?;
            return Ok(Type::Map(Arc::new(Map { values, atomic })));
        }
        _ => {}
    }
    let empty = Json::new();
    let properties = schema.get("properties").and_then(Value::as_object).unwrap_or(&empty);
    let required = schema.get("required").and_then(Value::as_array).into_iter().flatten();
    let required: HashSet<&str> = required.filter_map(Value::as_str).collect();
    let mut fields = Vec::with_capacity(properties.len());
    for (name, property) in properties {
        let ty = path.below(format!("properties[{name}]"), |path| ty(property, path))?;
        let mut field = field(name, ty, required.contains(name.as_str()));
        field.default = property.get("default").cloned();
        field.nullable = property.get("nullable") == Some(&Value::Bool(true));
        fields.push(field);
    }
    let object = Object { atomic, open, ..Object::new(String::new(), fields, Vec::new()) };
    let object = if flag("x-kubernetes-embedded-resource") { resource(object) } else { object };
    Ok(Type::Object(object.into()))
}

fn array(schema: &Json<String, Value>, path: &mut Path) -> Result<Type, SchemaError> {
    let Some(items) = schema.get("items") else { return Err(path.error("items must be specified")) };
    let items = match path.below("items".into(), |path| ty(items, path))? {
        // A list that preserves unknown fields does so in its items.
        Type::Object(object)
            if schema.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(true)) =>
        {
            Type::Object(Object { open: true, ..(*object).clone() }.into())
        }
        items => items,
    };
    let kind = match schema.get("x-kubernetes-list-type").and_then(Value::as_str) {
        Some("set") => ListKind::Set,
        Some("map") => {
            let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
            let keys: Vec<String> =
                keys.into_iter().flatten().filter_map(Value::as_str).map(Into::into).collect();
            if keys.is_empty() {
                return Err(path.error("x-kubernetes-list-map-keys must not be empty for a list of type map"));
            }
            ListKind::Map(keys)
        }
        _ => ListKind::Atomic,
    };
    Ok(Type::List(Arc::new(List { items, kind, wrapped: false })))
}
