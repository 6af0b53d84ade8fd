//! Accessors for the common fields of objects, which are JSON values.
//!
//! Upstream: `k8s.io/apimachinery/pkg/apis/meta/v1/unstructured`.

use chrono::{DateTime, SecondsFormat, Utc};
use serde_json::{Map, Value};
use skiff_apimachinery::value::get;

use crate::error::{Error, Result};

/// The value at a path of fields: `metadata.name`.
#[must_use]
pub fn at<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    path.split('.').try_fold(value, |value, field| get(value.as_object()?, field))
}

/// The string at a path; empty if absent.
#[must_use]
pub fn text<'a>(value: &'a Value, path: &str) -> &'a str {
    at(value, path).and_then(Value::as_str).unwrap_or_default()
}

/// Whether there is `true` at a path.
#[must_use]
pub fn flag(value: &Value, path: &str) -> bool {
    at(value, path).and_then(Value::as_bool).unwrap_or(false)
}

/// The timestamp at a path, as a Unix time.
#[must_use]
pub fn time(value: &Value, path: &str) -> Option<i64> {
    DateTime::parse_from_rfc3339(text(value, path)).ok().map(|time| time.timestamp())
}

/// The current Unix time.
#[must_use]
pub fn now() -> i64 {
    Utc::now().timestamp()
}

/// Formats a Unix time as RFC 3339.
#[must_use]
pub fn timestamp(seconds: i64) -> String {
    let time = DateTime::<Utc>::from_timestamp(seconds, 0).unwrap_or_default();
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

/// An object's mutable metadata, created if missing.
///
/// # Errors
/// The value or its metadata is not a JSON object.
pub fn metadata(object: &mut Value) -> Result<&mut Map<String, Value>> {
    let fields = object.as_object_mut().ok_or_else(|| Error::bad_request("the body is not a JSON object"))?;
    let metadata = fields.entry("metadata").or_insert_with(|| Map::new().into());
    if metadata.is_null() {
        *metadata = Map::new().into();
    }
    metadata.as_object_mut().ok_or_else(|| Error::bad_request("metadata must be an object"))
}

/// Sets a field of the metadata, or removes it.
///
/// # Errors
/// As [`metadata`].
pub fn set(object: &mut Value, field: &str, value: Option<Value>) -> Result<()> {
    let metadata = metadata(object)?;
    match value {
        Some(value) => metadata.insert(field.to_owned(), value),
        None => metadata.shift_remove(field),
    };
    Ok(())
}

/// The object's finalizers.
#[must_use]
pub fn finalizers(object: &Value) -> Vec<String> {
    let list = at(object, "metadata.finalizers").and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

/// Sets `kind` and `apiVersion`, and orders them and `metadata` first, as upstream does.
#[must_use]
pub fn ordered(object: Value, api_version: &str, kind: &str) -> Value {
    let Value::Object(mut fields) = object else { return object };
    let mut ordered = Map::with_capacity(fields.len());
    ordered.insert("kind".to_owned(), kind.into());
    ordered.insert("apiVersion".to_owned(), api_version.into());
    ordered
        .insert("metadata".to_owned(), fields.shift_remove("metadata").unwrap_or_else(|| Map::new().into()));
    let status = fields.shift_remove("status");
    ordered.extend(fields.into_iter().filter(|(name, _)| name != "kind" && name != "apiVersion"));
    ordered.extend(status.map(|status| ("status".to_owned(), status)));
    ordered.into()
}

/// An object's JSON text. `to_string` gives the same more slowly, through a `Formatter`.
pub(crate) fn to_json(object: &Value) -> Result<Vec<u8>> {
    serde_json::to_vec(object).map_err(Error::internal)
}

/// An object without its resourceVersion and managedFields timestamps, for semantic comparison.
#[must_use]
pub fn essence(object: &Value) -> Value {
    let mut object = object.clone();
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.shift_remove("resourceVersion");
        if let Some(Value::Array(managers)) = metadata.get_mut("managedFields") {
            managers
                .iter_mut()
                .filter_map(Value::as_object_mut)
                .for_each(|entry| drop(entry.shift_remove("time")));
            // They are ordered by time.
            let identity = ["manager", "operation", "apiVersion", "subresource"];
            managers.sort_by(|a, b| {
                identity.map(|key| a[key].as_str()).cmp(&identity.map(|key| b[key].as_str()))
            });
        }
    }
    object
}

/// An object without some fields of its `metadata`, `spec` or `status`.
pub(crate) fn without(mut object: Value, section: &str, fields: &[&str]) -> Value {
    if let Some(section) = object.get_mut(section).and_then(Value::as_object_mut) {
        section.retain(|field, _| !fields.contains(&field.as_str()));
    }
    object
}

/// A random (version 4) UUID.
pub(crate) fn uid() -> String {
    let mut bytes: [u8; 16] = rand::random();
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let hex = format!("{:032x}", u128::from_be_bytes(bytes));
    format!("{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
}
