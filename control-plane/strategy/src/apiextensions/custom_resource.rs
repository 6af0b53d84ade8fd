//! Validation and warnings of custom resources.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/registry/customresource`.

use std::collections::BTreeSet;

use serde_json::Value;
use skiff_apimachinery::field::ErrorType;
use skiff_schema::SchemaError;
use skiff_schema::validate::{Rules, validate_list_types};

use super::embedded;
use super::v1::CustomResourceSubresourceScale;
use crate::kind::ratcheted;
use crate::prelude::*;
use crate::{Validated, meta};

/// Errors after which CEL rules are not evaluated: rules rely on types, required fields and sizes.
const BLOCKING: [ErrorType; 5] = [
    ErrorType::NotSupported,
    ErrorType::Required,
    ErrorType::TooLong,
    ErrorType::TooMany,
    ErrorType::TypeInvalid,
];
const NOT_CHECKED: &str = "some validation rules were not checked because the object was invalid; correct the \
                           existing errors to complete validation";

/// Validates the objects of one version of a CRD.
#[derive(Debug)]
pub struct CustomResourceValidator {
    rules: Rules,
    cel: Option<skiff_cel::Rules>,
    scale: Option<CustomResourceSubresourceScale>,
}

impl CustomResourceValidator {
    /// Compiles the patterns and CEL rules of an `openAPIV3Schema`.
    pub fn new(schema: &Value, scale: Option<&CustomResourceSubresourceScale>) -> Result<Self, SchemaError> {
        let cel = skiff_cel::Rules::read(schema).map_err(|(path, reason)| SchemaError { path, reason })?;
        Ok(Self { rules: Rules::new(schema)?, cel, scale: scale.cloned() })
    }

    /// Validates an object, metadata included; `old` is set for an update.
    pub fn validate(&self, object: &Value, old: Option<&Value>) -> Validated {
        let (mut errors, root) =
            (meta::validate_custom_metadata(object, old, validation::dns1123_subdomain), Path::default());
        self.rules.validate(self.rules.schema(), object, old, &root, &mut errors);
        // No invalid embedded resource may hold up a deletion.
        let is_terminating = object["metadata"]["deletionTimestamp"].is_string();
        let validate = |object: &Value, errors: &mut ErrorList| {
            if let Some(scale) = &self.scale {
                validate_replicas(object, &scale.spec_replicas_path, errors);
            }
            self.validate_scale_status(object, errors);
            if is_terminating {
                embedded::validate_all(object, self.rules.schema(), &root, errors);
            }
        };
        match old {
            Some(old) => errors.extend(ratcheted(object, old, validate)),
            None => validate(object, &mut errors),
        }
        if !is_terminating {
            embedded::validate_all(object, self.rules.schema(), &root, &mut errors);
        }
        let mut validated = self.finish(object, old, errors);
        validated.warnings.extend(finalizer_warnings(object, old));
        validated
    }

    /// Validates an update through the status subresource.
    pub fn validate_status(&self, object: &Value, old: &Value) -> Validated {
        let mut errors = ErrorList::default();
        if let Some((status, schema)) = object.get("status").zip(self.rules.schema().property("status")) {
            self.rules.validate(schema, status, old.get("status"), &Path::new("status"), &mut errors);
        }
        errors.extend(ratcheted(object, old, |object, errors| self.validate_scale_status(object, errors)));
        self.finish(object, Some(old), errors)
    }

    /// Adds the errors of list types and of CEL rules.
    fn finish(&self, object: &Value, old: Option<&Value>, mut errors: ErrorList) -> Validated {
        let duplicates = validate_list_types(object, self.rules.schema());
        if !duplicates.is_empty()
            && old.is_none_or(|old| validate_list_types(old, self.rules.schema()).is_empty())
        {
            errors.extend(duplicates);
        }
        let mut warnings = Vec::new();
        match &self.cel {
            Some(_) if errors.iter().any(|error| BLOCKING.contains(&error.kind)) => {
                errors.invalid("<nil>", (), NOT_CHECKED)
            }
            Some(cel) => {
                let validated = cel.validate(object, old);
                errors.extend(validated.errors);
                warnings = validated.warnings;
            }
            None => {}
        }
        Validated { errors, warnings }
    }

    fn validate_scale_status(&self, object: &Value, errors: &mut ErrorList) {
        let Some(scale) = &self.scale else { return };
        validate_replicas(object, &scale.status_replicas_path, errors);
        if let Some(path) = &scale.label_selector_path
            && let Err(detail) = nested(object, path, "string")
        {
            errors.invalid(path, "", detail);
        }
    }
}

fn validate_replicas(object: &Value, path: &str, errors: &mut ErrorList) {
    match nested(object, path, "int64").map(|replicas| replicas.and_then(Value::as_i64).unwrap_or_default()) {
        Err(detail) => errors.invalid(path, 0, detail),
        Ok(replicas @ ..0) => errors.invalid(path, replicas, "should be a non-negative integer"),
        Ok(replicas) if i32::try_from(replicas).is_err() => {
            errors.invalid(path, replicas, format!("should be less than or equal to {}", i32::MAX));
        }
        Ok(_) => {}
    }
}

/// A value on a path of the scale subresource has the wrong type.
#[derive(Debug, thiserror::Error)]
#[error("{path} accessor error: {value} is of the type {found}, expected {expected}")]
struct AccessorError {
    path: String,
    value: String,
    found: &'static str,
    expected: &'static str,
}

/// The value at a path such as `.spec.replicas`, which must have a Go type. Upstream: `unstructured.NestedInt64`.
fn nested<'a>(
    object: &'a Value,
    path: &str,
    go_type: &'static str,
) -> Result<Option<&'a Value>, AccessorError> {
    const MAP: &str = "map[string]interface {}";
    let expect = |value: &Value, expected, path: &str| {
        let (found, shown) = match value {
            Value::Null => ("<nil>", Some("<nil>")),
            Value::Bool(_) => ("bool", None),
            Value::Number(number) => (if number.is_i64() { "int64" } else { "float64" }, None),
            Value::String(text) => ("string", Some(text.as_str())),
            Value::Array(_) => ("[]interface {}", None),
            Value::Object(_) => (MAP, None),
        };
        if found == expected {
            return Ok(());
        }
        let value = shown.map_or_else(|| value.to_string(), str::to_owned);
        Err(AccessorError { path: path.to_owned(), value, found, expected })
    };
    let (mut value, mut walked) = (object, String::new());
    for name in path.strip_prefix('.').unwrap_or(path).split('.') {
        if value.is_null() {
            return Ok(None);
        }
        walked.extend([".", name]);
        expect(value, MAP, &walked)?;
        let Some(field) = value.get(name) else { return Ok(None) };
        value = field;
    }
    expect(value, go_type, &walked).map(|()| Some(value))
}

fn finalizer_warnings(object: &Value, old: Option<&Value>) -> Vec<String> {
    fn finalizers(object: &Value) -> BTreeSet<&str> {
        object["metadata"]["finalizers"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
    }
    let added = &finalizers(object) - &old.map(finalizers).unwrap_or_default();
    let is_unqualified =
        |name: &&str| !name.contains('/') && !["kubernetes", "orphan", "foregroundDeletion"].contains(name);
    let warning = |name: &str| {
        let with_path = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{with_path} to avoid accidental \
             conflicts with other finalizer writers"
        )
    };
    added.into_iter().filter(is_unqualified).map(warning).collect()
}
