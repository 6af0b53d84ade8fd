//! OpenAPI definitions (JSON Schema) of the kinds. Upstream: `k8s.io/kubernetes/pkg/generated/openapi`.

use super::Version;
use crate::Schema;
use crate::types::{Field, ListKind, Object, Presence, Scalar, Type};
use serde_json::{Map, Value, json};

const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Time";
const MICRO_TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
const SCHEMA_PROPS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
/// What users ask of objects whose kind they have defined themselves.
const OF_METADATA: [(&str, &str); 14] = [
    (
        "annotations",
        "Annotations hold arbitrary metadata for tools and users. They cannot be used in selectors.",
    ),
    (
        "creationTimestamp",
        "CreationTimestamp is a timestamp that the server sets when the object is created.",
    ),
    (
        "deletionGracePeriodSeconds",
        "The grace period, in seconds, that the object has to terminate once deletion is requested.",
    ),
    ("deletionTimestamp", "DeletionTimestamp is the time at which the object is due to be deleted."),
    (
        "finalizers",
        "Finalizers block deletion until the list is empty. Each controller removes its entry after its cleanup.",
    ),
    ("generateName", "A prefix from which the server generates a unique name if no name is set."),
    ("generation", "Generation is incremented on each change to the desired state."),
    ("labels", "Labels are key-value pairs that selectors match."),
    ("managedFields", "Records which field manager owns which fields. Maintained by the server."),
    ("name", "Name identifies the object. It is unique among objects of its kind in its namespace."),
    ("namespace", "Namespace is the namespace of the object; empty for cluster-scoped kinds."),
    ("ownerReferences", "The owners of this object. It is garbage collected once all of them are deleted."),
    ("resourceVersion", "The version of the object. It changes on every update."),
    ("uid", "UID uniquely identifies the object, even among later objects of the same name."),
];

/// The definitions of a document, each made once.
pub(super) struct Definitions {
    pub(super) version: Version,
    done: Map<String, Value>,
}

impl Definitions {
    pub(super) fn new(version: Version) -> Self {
        Self { version, done: Map::new() }
    }

    pub(super) fn finish(mut self) -> Map<String, Value> {
        self.done.sort_keys();
        self.done
    }

    /// Adds a kind with all that it holds. Returns the reference to it.
    pub(super) fn add(&mut self, schema: &Schema) -> Value {
        let Some(object) = schema.object() else { return json!({ "type": "object" }) };
        match &schema.source {
            Some(source) if !self.done.contains_key(&object.name) => {
                let definition = self.custom(source);
                self.done.insert(object.name.clone(), definition);
            }
            _ => self.object(object),
        }
        let gvk = &schema.gvk;
        let kind = json!({ "group": gvk.group, "kind": gvk.kind, "version": gvk.version });
        if let Some(Value::Object(definition)) = self.done.get_mut(&object.name) {
            let kinds = definition.entry("x-kubernetes-group-version-kind").or_insert_with(|| json!([]));
            if let Value::Array(kinds) = kinds
                && !kinds.contains(&kind)
            {
                kinds.push(kind);
            }
        }
        self.version.reference(&object.name)
    }

    /// Defines a named object.
    fn object(&mut self, object: &Object) {
        if self.done.contains_key(&object.name) {
            return;
        }
        // It may hold itself.
        self.done.insert(object.name.clone(), Value::Null);
        let definition = self.fields(object);
        self.done.insert(object.name.clone(), definition);
    }

    fn fields(&mut self, object: &Object) -> Value {
        let mut properties = Map::new();
        for field in &object.fields {
            let known = OF_METADATA.iter().find(|(name, _)| object.name == METADATA && field.name == *name);
            let description = known.map(|(_, description)| *description);
            let mut definition = self.field(field, description);
            // In a CRD's schema, these are any JSON and not an object.
            match field.name.as_str() {
                "default" | "example" if object.name == SCHEMA_PROPS => definition = json!({}),
                "enum" if object.name == SCHEMA_PROPS => definition["items"] = json!({}),
                _ => {}
            }
            properties.insert(field.name.clone(), definition);
        }
        let mut definition = Map::new();
        definition.insert("type".into(), "object".into());
        if !properties.is_empty() {
            definition.insert("properties".into(), Value::Object(properties));
        }
        let required: Vec<&str> =
            object.fields.iter().filter(|field| field.required).map(|field| field.name.as_str()).collect();
        if !required.is_empty() {
            definition.insert("required".into(), json!(required));
        }
        if object.atomic {
            definition.insert("x-kubernetes-map-type".into(), "atomic".into());
        }
        if object.open {
            definition.insert("x-kubernetes-preserve-unknown-fields".into(), true.into());
        }
        Value::Object(definition)
    }

    /// A type with a description.
    pub(super) fn described(&mut self, ty: &Type, description: &str) -> Value {
        let extras = Map::from_iter([("description".to_owned(), description.into())]);
        self.with_extras(ty, extras)
    }

    fn field(&mut self, field: &Field, description: Option<&str>) -> Value {
        let mut extras = Map::new();
        if let Some(description) = description {
            extras.insert("description".into(), description.into());
        }
        let struct_value = field.presence == Presence::Always && matches!(field.ty, Type::Object(_));
        if let Some(default) = field.default.clone().or_else(|| struct_value.then(|| json!({}))) {
            extras.insert("default".into(), default);
        }
        let (merge, retain) = (field.patch.merge, field.patch.retain_keys);
        let strategies = [(merge, "merge"), (retain, "retainKeys"), (field.patch_replaces, "replace")];
        let strategies: Vec<&str> =
            strategies.iter().filter(|(set, _)| *set).map(|(_, name)| *name).collect();
        if let Some(key) = &field.patch.key {
            extras.insert("x-kubernetes-patch-merge-key".into(), json!(key));
        }
        if !strategies.is_empty() {
            extras.insert("x-kubernetes-patch-strategy".into(), strategies.join(",").into());
        }
        self.with_extras(&field.ty, extras)
    }

    fn with_extras(&mut self, ty: &Type, mut extras: Map<String, Value>) -> Value {
        match self.ty(ty) {
            // Nothing may stand beside a reference.
            Value::Object(ty)
                if ty.contains_key("$ref") && !extras.is_empty() && self.version == Version::V3 =>
            {
                extras.insert("allOf".into(), json!([ty]));
                Value::Object(extras)
            }
            Value::Object(mut ty) => {
                ty.extend(extras);
                Value::Object(ty)
            }
            ty => ty,
        }
    }

    fn ty(&mut self, ty: &Type) -> Value {
        match ty {
            Type::Scalar(scalar) => self.scalar(*scalar),
            Type::Object(object) if object.name.is_empty() => self.fields(object),
            Type::Object(object) => {
                self.object(object);
                self.version.reference(&object.name)
            }
            Type::Map(map) => {
                let mut definition =
                    json!({ "type": "object", "additionalProperties": self.ty(&map.values) });
                if map.atomic {
                    definition["x-kubernetes-map-type"] = "atomic".into();
                }
                definition
            }
            Type::List(list) => {
                let mut definition = json!({ "type": "array", "items": self.ty(&list.items) });
                match &list.kind {
                    ListKind::Atomic => definition["x-kubernetes-list-type"] = "atomic".into(),
                    ListKind::Set => definition["x-kubernetes-list-type"] = "set".into(),
                    ListKind::Map(keys) => {
                        definition["x-kubernetes-list-map-keys"] = json!(keys);
                        definition["x-kubernetes-list-type"] = "map".into();
                    }
                }
                definition
            }
            Type::Either(_) => json!({}),
            Type::Any => json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true }),
        }
    }

    fn scalar(&mut self, scalar: Scalar) -> Value {
        let (name, definition) = match scalar {
            Scalar::Bool => return json!({ "type": "boolean" }),
            Scalar::Int32 => return json!({ "type": "integer", "format": "int32" }),
            Scalar::Int64 => return json!({ "type": "integer", "format": "int64" }),
            Scalar::Double => return json!({ "type": "number", "format": "double" }),
            Scalar::String => return json!({ "type": "string" }),
            Scalar::Bytes => return json!({ "type": "string", "format": "byte" }),
            Scalar::Time => (TIME, json!({ "type": "string", "format": "date-time" })),
            Scalar::MicroTime => (MICRO_TIME, json!({ "type": "string", "format": "date-time" })),
            Scalar::Quantity if self.version == Version::V2 => (QUANTITY, json!({ "type": "string" })),
            Scalar::Quantity => (QUANTITY, json!({ "oneOf": [{ "type": "string" }, { "type": "number" }] })),
            Scalar::IntOrString if self.version == Version::V2 => {
                (INT_OR_STRING, json!({ "type": "string", "format": "int-or-string" }))
            }
            Scalar::IntOrString => {
                let either = json!([{ "type": "integer" }, { "type": "string" }]);
                (INT_OR_STRING, json!({ "format": "int-or-string", "oneOf": either }))
            }
        };
        self.done.entry(name).or_insert(definition);
        self.version.reference(name)
    }
}
