//! The system fields of ObjectMeta, and `generateName`.
//!
//! Upstream: `k8s.io/apiserver/pkg/registry/rest`.

use std::collections::HashSet;

use rand::RngExt;
use serde_json::{Map, Value, json};
use skiff_apimachinery::value::get;

use super::is_equal_except;
use crate::error::{Error, Result};
use crate::object;
use crate::request::RequestContext;
use crate::resource::Resource;

/// Characters of generated names: no vowels, so that they spell no words.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Length of the random suffix.
const SUFFIX: usize = 5;
/// Maximum length of the `generateName` prefix.
const MAX_BASE: usize = 63 - SUFFIX;
/// The fields that no update changes.
const SYSTEM_FIELDS: [&str; 7] = [
    "name",
    "namespace",
    "uid",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
];

/// Sets the UID, creationTimestamp, namespace and generation of a new object.
pub(super) fn fill_system_fields(object: &mut Value, resource: &Resource, namespace: &str) -> Result<()> {
    let counted = resource.strategy.counted;
    let metadata = object::metadata(object)?;
    for field in
        ["resourceVersion", "selfLink", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"]
    {
        metadata.shift_remove(field);
    }
    if resource.namespaced {
        metadata.insert("namespace".to_owned(), namespace.into());
    } else {
        metadata.shift_remove("namespace");
    }
    metadata.insert("uid".to_owned(), object::uid().into());
    metadata.insert("creationTimestamp".to_owned(), object::timestamp(object::now()).into());
    if counted {
        metadata.insert("generation".to_owned(), 1.into());
    }
    Ok(())
}

/// Sets the name from `generateName` if it is empty; returns whether it did.
pub(super) fn generate_name(object: &mut Value) -> Result<bool> {
    let metadata = object::metadata(object)?;
    let text = |field: &str| metadata.get(field).and_then(Value::as_str).unwrap_or_default();
    if !text("name").is_empty() || text("generateName").is_empty() {
        return Ok(false);
    }
    let base: String = text("generateName").chars().take(MAX_BASE).collect();
    let mut random = rand::rng();
    let suffix = (0..SUFFIX).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())]));
    let name = base + &suffix.collect::<String>();
    metadata.insert("name".to_owned(), name.into());
    Ok(true)
}

/// An object with only the system fields of another.
pub(super) fn system_fields(object: &Value) -> Value {
    let fields = SYSTEM_FIELDS
        .iter()
        .filter_map(|field| Some(((*field).to_owned(), object["metadata"].get(field)?.clone())));
    Value::from_iter([("metadata", fields.collect::<Map<_, _>>())])
}

/// Restores the system fields from `old`.
pub(super) fn preserve_immutable(new: &mut Value, old: &Value) -> Result<()> {
    let (new, old) = (object::metadata(new)?, old["metadata"].as_object());
    for field in SYSTEM_FIELDS {
        match old.and_then(|old| get(old, field)) {
            value if value == get(new, field) => {}
            Some(value) => drop(new.insert(field.to_owned(), value.clone())),
            None => drop(new.shift_remove(field)),
        }
    }
    Ok(())
}

/// Removes repeated ownerReferences, with a warning.
pub(super) fn dedup_owner_references(ctx: &RequestContext, object: &mut Value) {
    dedup_with_warning(ctx, object, "");
}

/// The same for those that admission has added.
pub(super) fn dedup_admitted_owner_references(ctx: &RequestContext, object: &mut Value) {
    dedup_with_warning(ctx, object, " after mutating admission happens");
}

fn dedup_with_warning(ctx: &RequestContext, object: &mut Value, when: &str) {
    let references = object.get_mut("metadata").and_then(|metadata| metadata.get_mut("ownerReferences"));
    let Some(references) = references.and_then(Value::as_array_mut).filter(|all| all.len() > 1) else {
        return;
    };
    let (mut seen, mut repeated) = (HashSet::new(), Vec::new());
    references.retain(|reference| {
        let is_new = seen.insert(reference.clone());
        repeated.extend((!is_new).then(|| object::text(reference, "uid").to_owned()));
        is_new
    });
    if !repeated.is_empty() {
        ctx.warn(format!(
            ".metadata.ownerReferences contains duplicate entries{when}; API server dedups owner references in 1.20+, and may \
             reject such requests as early as 1.24; please fix your requests; duplicate UID(s) observed: {}",
            repeated.join(", ")
        ));
    }
}

/// Increments the generation if the spec changed, unless the strategy already has; returns whether it did.
pub(super) fn update_generation(new: &mut Value, old: &Value) -> Result<bool> {
    let is_due = new["metadata"]["generation"] == old["metadata"]["generation"]
        && !is_equal_except(new, old, &["metadata", "status", "kind", "apiVersion"]);
    if is_due {
        increment_generation(new)?;
    }
    Ok(is_due)
}

/// Increments `metadata.generation`.
pub(super) fn increment_generation(object: &mut Value) -> Result<()> {
    let generation = object::at(object, "metadata.generation").and_then(Value::as_i64).unwrap_or(0);
    object::set(object, "generation", Some((generation + 1).into()))
}

/// Checks UID and resourceVersion preconditions; 409 if one fails.
pub(super) fn check_expected(resource: &Resource, live: &Value, uid: &str, version: &str) -> Result<()> {
    let name = object::text(live, "metadata.name");
    let is = |field: &str| object::text(&live["metadata"], field);
    if !uid.is_empty() && uid != is("uid") {
        let why =
            format!("Precondition failed: UID in precondition: {uid}, UID in object meta: {}", is("uid"));
        return Err(Error::conflict(resource, name, why));
    }
    if !matches!(version, "" | "0") && version != is("resourceVersion") {
        return Err(Error::modified(resource, name));
    }
    Ok(())
}

/// A `Success` Status for an object.
pub(super) fn success(resource: &Resource, object: &Value) -> Value {
    let mut details = json!({ "name": object["metadata"]["name"] });
    if !resource.group.is_empty() {
        details["group"] = resource.group.clone().into();
    }
    details["kind"] = resource.plural.clone().into();
    details["uid"] = object["metadata"]["uid"].clone();
    json!({
        "kind": "Status",
        "apiVersion": "v1",
        "metadata": {},
        "status": "Success",
        "details": details,
    })
}
