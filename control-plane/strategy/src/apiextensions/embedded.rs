//! The `apiVersion`, `kind` and `metadata` of objects with `x-kubernetes-embedded-resource`.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/objectmeta`.

use serde_json::Value;
use skiff_apimachinery::field::Error;
use skiff_kube::meta::ObjectMeta;
use skiff_schema::validate::Node;

use super::names::validate_kind;
use crate::meta;
use crate::prelude::*;

/// Validates all embedded resources in a value.
pub(super) fn validate_all(value: &Value, schema: Node<'_>, path: &Path, errors: &mut ErrorList) {
    schema.walk(value, path, &mut |schema, value, path| {
        if schema.is_embedded_resource() && value.is_object() {
            validate(value, path, errors);
        }
    });
}

/// Validates one embedded resource.
pub(super) fn validate(resource: &Value, path: &Path, errors: &mut ErrorList) {
    for field in ["apiVersion", "kind"] {
        let path = path.child(field);
        match resource.get(field) {
            None => errors.required(path, ""),
            Some(Value::String(text)) if text.is_empty() => errors.invalid(path, text, "must not be empty"),
            Some(Value::String(kind)) if field == "kind" => validate_kind(kind, path, errors),
            Some(Value::String(version)) if version.matches('/').count() > 1 => {
                errors.invalid(path, version, format!("unexpected GroupVersion string: {version}"));
            }
            Some(Value::String(_)) => {}
            Some(other) => errors.invalid(path, other, "must be a string"),
        }
    }
    let Some(given) = resource.get("metadata").filter(|metadata| !metadata.is_null()) else { return };
    let mut repaired = given.clone();
    skiff_kube::repair(&mut repaired);
    match serde_json::from_value(repaired) {
        Ok(metadata) => errors.extend(metadata_errors(metadata).into_iter().map(|error| below(path, error))),
        Err(error) => errors.invalid(path.child("metadata"), given, error),
    }
}

fn metadata_errors(mut metadata: ObjectMeta) -> ErrorList {
    let mut errors = ErrorList::default();
    // The name is optional.
    metadata.name.default_to("name");
    meta::validate_name(&metadata, validation::path_segment_name, &mut errors);
    if let Some(namespace) = &metadata.namespace {
        errors.invalid_each("metadata.namespace", namespace, validation::dns1123_label(namespace));
    }
    errors.nonnegative("metadata.generation", metadata.generation.unwrap_or_default());
    meta::validate_object_meta(&metadata, false, &mut errors);
    errors
}

/// An error of the value at `path`, whose field was relative to that value.
pub(super) fn below(path: &Path, error: Error) -> Error {
    let field = match error.field.as_str() {
        "<nil>" => path.to_string(),
        index if index.starts_with('[') => format!("{path}{index}"),
        field => path.child(field).to_string(),
    };
    Error { field, ..error }
}
