//! The schemas of built-in kinds, and normalization of an object by its schema.
//!
//! Upstream: `runtime.Scheme` (`pkg/api/legacyscheme`).

use std::sync::Arc;

use serde_json::Value;
use skiff_schema::decode::Document;
use skiff_schema::{FieldValidation, Schema, Schemas};

use crate::error::{Error, Result};

/// The schema of a kind.
///
/// # Errors
/// 500: there is none.
pub(crate) fn schema(group: &str, version: &str, kind: &str) -> Result<&'static Arc<Schema>> {
    let schema = Schemas::builtin().get(group, version, kind);
    schema.ok_or_else(|| Error::internal(format!("no schema is known for {kind} in {group}/{version}")))
}

/// An object as its schema writes it: what is always there is there, in the usual order, and
/// amounts and times have their usual form. Two that mean the same are equal then.
pub(crate) fn normalize(object: Value, schema: &Schema) -> Result<Value> {
    let decoded = Document::of(object).decode(schema, FieldValidation::Ignore);
    decoded.map(|(object, _)| object).map_err(|error| Error::bad_request(error.to_string()))
}
