//! Runs strategies on YAML, in the API server's order.

use serde_json::Value;
use skiff_schema::decode::{Document, Syntax};
use skiff_schema::{FieldValidation, Schema, Schemas, patch};

use crate::{Kind, Subresource, Validated};

/// The result of a write.
pub(crate) struct Written {
    /// The defaulted and prepared object.
    pub(crate) object: Value,
    /// Each error as `field: reason`.
    pub(crate) errors: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn yaml(text: &str) -> Value {
    Document::parse(text.as_bytes(), Syntax::Yaml).unwrap().into_value()
}

fn lookup(object: &Value) -> (&'static dyn Kind, &'static Schema) {
    let (api_version, kind) = (object["apiVersion"].as_str().unwrap(), object["kind"].as_str().unwrap());
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    (crate::lookup(group, version, kind).unwrap(), Schemas::builtin().get(group, version, kind).unwrap())
}

fn normalized(object: Value) -> Value {
    let schema = lookup(&object).1;
    Document::of(object).decode(schema, FieldValidation::Strict).unwrap().0
}

fn defaulted(object: Value) -> Value {
    let mut object = normalized(object);
    lookup(&object).0.set_defaults(&mut object);
    normalized(object)
}

fn written(object: Value, Validated { errors, warnings }: Validated) -> Written {
    let errors = errors.iter().map(|error| format!("{}: {}", error.field, error.kind.reason())).collect();
    Written { object, errors, warnings }
}

/// Creates an object.
pub(crate) fn create(object: &str) -> Written {
    create_with(object, "{}")
}

/// Creates an object after a strategic merge patch.
pub(crate) fn create_with(object: &str, change: &str) -> Written {
    let object = yaml(object);
    let (kind, schema) = lookup(&object);
    let mut object = defaulted(patch::strategic(&object, &yaml(change), schema).unwrap());
    let warnings = std::cell::RefCell::new(Vec::new());
    kind.prepare_for_create(&mut object, &|warning| warnings.borrow_mut().push(warning));
    let object = normalized(object);
    let mut validated = kind.validate(&object);
    validated.warnings.splice(..0, warnings.take());
    written(object, validated)
}

/// Updates a stored object, which is defaulted but not prepared or validated, by a strategic merge patch.
pub(crate) fn update(stored: &str, change: &str) -> Written {
    update_through(stored, change, None)
}

/// The same through a subresource.
pub(crate) fn update_subresource(stored: &str, change: &str, subresource: Subresource) -> Written {
    update_through(stored, change, Some(subresource))
}

fn update_through(stored: &str, change: &str, subresource: Option<Subresource>) -> Written {
    let old = defaulted(yaml(stored));
    let (kind, schema) = lookup(&old);
    let mut object = defaulted(patch::strategic(&old, &yaml(change), schema).unwrap());
    kind.prepare_for_update(&mut object, &old, subresource);
    let object = normalized(object);
    let validated = kind.validate_update(&object, &old, subresource);
    written(object, validated)
}

/// Asserts that `object` is valid, and that each patch of it gives exactly its errors, separated by `; `.
#[track_caller]
pub(crate) fn assert_errors(object: &str, cases: &[(&str, &str)]) {
    assert_eq!(create(object).errors, [""; 0]);
    for (change, expected) in cases {
        assert_eq!(create_with(object, change).errors.join("; "), *expected, "{change}");
    }
}
