//! The system fields of ObjectMeta, `generateName`, and the validation of metadata.
//!
//! Upstream: `k8s.io/apimachinery/pkg/api/validation`.

use rand::RngExt;
use serde_json::{Map, Value, json};

use crate::error::{Cause, Error, Result};
use crate::object;
use crate::resource::Resource;

/// Characters of generated names: no vowels, so that they spell no words.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Length of the random suffix.
const SUFFIX: usize = 5;
/// Maximum length of the `generateName` prefix.
const MAX_BASE: usize = 63 - SUFFIX;
/// Maximum total size of annotations, in bytes.
const MAX_ANNOTATIONS: usize = 256 << 10;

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

/// Restores the immutable metadata from `old`, and increments the generation if the spec changed.
pub(super) fn preserve_immutable(new: &mut Value, old: &Value, resource: &Resource) -> Result<()> {
    let before = old["metadata"].as_object();
    let immutable =
        ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "generation"];
    for field in immutable.into_iter().chain(["name", "namespace", "generateName"]) {
        let value = before.and_then(|before| before.get(field)).cloned();
        object::set(new, field, value)?;
    }
    if resource.strategy.counted && desired_state(new) != desired_state(old) {
        increment_generation(new)?;
    }
    Ok(())
}

/// Increments `metadata.generation`.
pub(super) fn increment_generation(object: &mut Value) -> Result<()> {
    let generation = object::at(object, "metadata.generation").and_then(Value::as_i64).unwrap_or(0);
    object::set(object, "generation", Some((generation + 1).into()))
}

/// Everything but metadata and status.
fn desired_state(object: &Value) -> Map<String, Value> {
    let fields = object.as_object().into_iter().flatten();
    let ignored = ["metadata", "status", "kind", "apiVersion"];
    fields
        .filter(|(name, _)| !ignored.contains(&name.as_str()))
        .map(|(k, v)| (k.clone(), v.clone()))
        .collect()
}

/// Validates name, labels, annotations and finalizers.
pub(super) fn validate(object: &Value, old: Option<&Value>, resource: &Resource) -> Vec<Cause> {
    let mut causes = Vec::new();
    let name = object::text(object, "metadata.name");
    if old.is_none() {
        match resource.strategy.names.problem(name) {
            _ if name.is_empty() => {
                causes.push(Cause::required("metadata.name", "name or generateName is required"));
            }
            Some(problem) => causes.push(Cause::invalid("metadata.name", &name.into(), problem)),
            None => {}
        }
    }
    let entries = |path| object::at(object, path).and_then(Value::as_object).into_iter().flatten();
    for (key, value) in entries("metadata.labels") {
        if !is_qualified(key) {
            causes.push(Cause::invalid("metadata.labels", &key.as_str().into(), KEY));
        }
        let text = value.as_str().unwrap_or_default();
        if !text.is_empty() && !is_name(text) {
            causes.push(Cause::invalid("metadata.labels", &text.into(), VALUE));
        }
    }
    let mut size = 0;
    for (key, value) in entries("metadata.annotations") {
        size += key.len() + value.as_str().map_or(0, str::len);
        if !is_qualified(&key.to_lowercase()) {
            causes.push(Cause::invalid("metadata.annotations", &key.as_str().into(), KEY));
        }
    }
    if size > MAX_ANNOTATIONS {
        let message = format!("Too long: may not be more than {MAX_ANNOTATIONS} bytes");
        causes.push(Cause { reason: "FieldValueTooLong", message, field: "metadata.annotations".to_owned() });
    }
    if let Some(old) = old.filter(|old| object::at(old, "metadata.deletionTimestamp").is_some()) {
        let before = object::finalizers(old);
        let new: Vec<String> =
            object::finalizers(object).into_iter().filter(|f| !before.contains(f)).collect();
        if !new.is_empty() {
            let why = format!(
                "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
                new.iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ")
            );
            causes.push(Cause::forbidden("metadata.finalizers", &why));
        }
    }
    causes
}

const KEY: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an \
                   alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
                   '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const VALUE: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', \
                     and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or \
                     '12345', regex used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";

/// Whether a key is a qualified name, such as `example.com/name`.
fn is_qualified(key: &str) -> bool {
    match key.split_once('/') {
        Some((domain, name)) => crate::resource::Names::Subdomain.problem(domain).is_none() && is_name(name),
        None => is_name(key),
    }
}

fn is_name(text: &str) -> bool {
    let ends = |c: Option<char>| c.is_some_and(|c| c.is_ascii_alphanumeric());
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    text.len() <= 63 && text.chars().all(inner) && ends(text.chars().next()) && ends(text.chars().last())
}

/// Checks UID and resourceVersion preconditions; 409 if one fails.
pub(super) fn check_expected(resource: &Resource, live: &Value, uid: &str, version: &str) -> Result<()> {
    let name = object::text(live, "metadata.name");
    let is = |field: &str| {
        object::at(live, &format!("metadata.{field}")).and_then(Value::as_str).unwrap_or_default()
    };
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
