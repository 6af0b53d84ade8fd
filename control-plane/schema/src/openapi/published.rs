//! Publishes CRD schemas in OpenAPI as their authors wrote them. Upstream:
//! `k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder`.

use super::Version;
use super::definitions::Definitions;
use crate::custom;
use crate::validate::Node;
use serde_json::{Map, Value, json};

/// What every resource has besides its own fields.
const OWN: [(&str, &str); 2] = [
    ("apiVersion", "APIVersion defines the API group and version of this representation of the object."),
    ("kind", "Kind is the type of the object. It is immutable."),
];
const METADATA: &str = "Standard object's metadata.";
/// What the older document has no words for.
const UNSAID: [&str; 4] = ["allOf", "anyOf", "oneOf", "not"];
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const SELECTABLE: &str = "x-kubernetes-selectable-fields";

fn is_on(schema: &Value, name: &str) -> bool {
    schema[name] == true
}

impl Definitions {
    /// The definition of a custom resource, from its `openAPIV3Schema`.
    pub(super) fn custom(&mut self, source: &Value) -> Value {
        let older = self.version == Version::V2;
        // Clients of the older document would refuse what it does not name.
        if older && is_on(source, PRESERVE) {
            let selectable = source.get(SELECTABLE).map(|fields| (SELECTABLE, fields.clone()));
            return [("type", json!("object"))].into_iter().chain(selectable).collect();
        }
        let mut definition = source.clone();
        if older {
            simplify(&mut definition);
        }
        self.complete(&mut definition, true);
        definition
    }

    /// Adds what the objects in a schema have because they are resources.
    fn complete(&mut self, schema: &mut Value, is_root: bool) {
        let is_opaque = self.version == Version::V2 && is_on(schema, PRESERVE);
        if is_root || is_on(schema, "x-kubernetes-embedded-resource") && !is_opaque {
            let metadata = self.described(&custom::metadata("Pod"), METADATA);
            let properties = &mut schema["properties"];
            for (name, description) in OWN {
                properties[name] = json!({ "type": "string", "description": description });
            }
            properties["metadata"] = metadata;
        }
        below(schema, &mut |schema| self.complete(schema, false));
    }
}

/// Does something with every schema right below one.
fn below(schema: &mut Value, each: &mut dyn FnMut(&mut Value)) {
    let Some(schema) = schema.as_object_mut() else { return };
    let properties = schema.get_mut("properties").and_then(Value::as_object_mut);
    properties.into_iter().flat_map(Map::values_mut).for_each(&mut *each);
    for field in ["items", "additionalProperties"] {
        schema.get_mut(field).filter(|schema| schema.is_object()).into_iter().for_each(&mut *each);
    }
}

/// Leaves out what the older document cannot say.
fn simplify(schema: &mut Value) {
    let is_opaque = is_on(schema, "nullable")
        || is_on(schema, PRESERVE) && matches!(schema["type"].as_str(), None | Some("object" | "array"));
    let either = is_on(schema, "x-kubernetes-int-or-string");
    // Clients take a null for a missing field.
    let is_nullable = |name: &&str| Node(schema).field(name).is_some_and(|field| field.flag("nullable"));
    let required: Vec<Value> =
        Node(schema).texts("required").filter(|name| !is_nullable(name)).map(Value::from).collect();
    if let Some(fields) = schema.as_object_mut() {
        UNSAID.iter().for_each(|name| drop(fields.shift_remove(*name)));
        if required.is_empty() {
            fields.shift_remove("required");
        } else {
            fields.insert("required".into(), required.into());
        }
        if is_opaque {
            for name in ["nullable", "type", "items", "properties", "additionalProperties"] {
                fields.shift_remove(name);
            }
        }
        if either {
            fields.shift_remove("type");
        }
    }
    below(schema, &mut simplify);
}
