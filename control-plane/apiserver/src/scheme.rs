//! The schemas of built-in kinds, and normalization of an object by its schema.
//!
//! Upstream: `runtime.Scheme` (`pkg/api/legacyscheme`).

use std::sync::Arc;

use serde_json::Value;
use skiff_schema::{FieldValidation, Schema, Schemas, decode};

use crate::error::{Error, Result};

/// The schema of a built-in kind.
///
/// # Errors
/// 500 if there is none.
pub(crate) fn schema(group: &str, version: &str, kind: &str) -> Result<&'static Arc<Schema>> {
    let schema = Schemas::builtin().get(group, version, kind);
    schema.ok_or_else(|| Error::internal(format!("no schema is known for {kind} in {group}/{version}")))
}

/// Round-trips an object through its schema: non-optional fields are present and ordered, and quantities and times
/// canonical. Semantically equal objects are then equal.
pub(crate) fn normalize(mut object: Value, schema: &Schema) -> Result<Value> {
    normalize_in_place(&mut object, schema)?;
    Ok(object)
}

/// The same; returns whether more than the order of fields has changed.
pub(crate) fn normalize_in_place(object: &mut Value, schema: &Schema) -> Result<bool> {
    let normalized = decode::normalize(object, schema, FieldValidation::Ignore);
    normalized.map(|normalized| normalized.has_changed).map_err(|error| Error::bad_request(error.to_string()))
}
