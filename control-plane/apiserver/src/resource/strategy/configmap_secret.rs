//! Validation of ConfigMaps and Secrets.
//!
//! Upstream: `pkg/apis/core/validation`.

use serde_json::Value;

use super::immutable;
use crate::error::Cause;
use crate::object;

/// Maximum total size of the values, in bytes.
const MAX_BYTES: usize = 1 << 20;
const KEY: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. 'key.name',  or \
                   'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
/// Keys that secrets of certain types must have.
const NEEDED: [(&str, &[&str]); 4] = [
    ("kubernetes.io/dockercfg", &[".dockercfg"]),
    ("kubernetes.io/dockerconfigjson", &[".dockerconfigjson"]),
    ("kubernetes.io/ssh-auth", &["ssh-privatekey"]),
    ("kubernetes.io/tls", &["tls.crt", "tls.key"]),
];

/// Validates a ConfigMap: its keys, its size and `immutable`.
pub(super) fn config_map(map: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = keys(map, "data");
    causes.extend(keys(map, "binaryData"));
    for key in map["data"].as_object().into_iter().flatten().map(|(key, _)| key) {
        if map["binaryData"].get(key).is_some() {
            let why = "duplicate of key present in binaryData";
            causes.push(Cause::invalid(format!("data[{key}]"), &key.as_str().into(), why));
        }
    }
    if size(&map["data"]) + size(&map["binaryData"]) / 4 * 3 > MAX_BYTES {
        causes.push(too_long(""));
    }
    causes.extend(validate_immutable(map, old, &["immutable", "data", "binaryData"]));
    causes
}

/// Validates a Secret, including the keys that its type requires.
pub(super) fn secret(secret: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = keys(secret, "data");
    if size(&secret["data"]) / 4 * 3 > MAX_BYTES {
        causes.push(too_long("data"));
    }
    let kind = object::text(secret, "type");
    let missing = |key: &&&str| secret["data"].get(**key).is_none();
    let needed = NEEDED.iter().filter(|(of, _)| *of == kind).flat_map(|(_, keys)| *keys);
    causes.extend(needed.filter(missing).map(|key| Cause::required(format!("data[{key}]"), "")));
    causes.extend(immutable::fixed(secret, old, &["type"]));
    causes.extend(validate_immutable(secret, old, &["immutable", "data"]));
    causes
}

/// Rejects changes to an object with `immutable: true`.
fn validate_immutable(new: &Value, old: Option<&Value>, fields: &[&str]) -> Vec<Cause> {
    let old = old.filter(|old| object::flag(old, "immutable"));
    let why = "field is immutable when `immutable` is set";
    let fields: Vec<(&str, &str)> = fields.iter().map(|field| (*field, why)).collect();
    immutable::forbidden(new, old, &fields)
}

fn keys(object: &Value, field: &str) -> Vec<Cause> {
    let keys = object[field].as_object().into_iter().flatten().map(|(key, _)| key.as_str());
    let wrong = keys.filter_map(|key| Some((key, problem(key)?)));
    wrong.map(|(key, why)| Cause::invalid(format!("{field}[{key}]"), &key.into(), why)).collect()
}

fn problem(key: &str) -> Option<&'static str> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    match key {
        _ if key.len() > 253 => Some("must be no more than 253 characters"),
        "" => Some(KEY),
        _ if !key.chars().all(is_part) => Some(KEY),
        "." => Some("must not be '.'"),
        ".." => Some("must not be '..'"),
        _ if key.starts_with("..") => Some("must not start with '..'"),
        _ => None,
    }
}

/// The total size of the values; four base64 characters are three bytes.
fn size(data: &Value) -> usize {
    data.as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str()).map(str::len).sum()
}

fn too_long(field: &str) -> Cause {
    let message = format!("Too long: may not be more than {MAX_BYTES} bytes");
    Cause { reason: "FieldValueTooLong", message, field: field.to_owned() }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(causes: &[Cause]) -> Vec<&str> {
        causes.iter().map(|cause| cause.field.as_str()).collect()
    }

    #[test]
    fn keys_can_be_names_of_files() {
        let map = |data: Value| config_map(&json!({ "data": data }), None);
        assert!(map(json!({ "a.b-c_D": "x", ".env": "y" })).is_empty());
        assert_eq!(
            fields(&map(json!({ "": "x", "..a": "y", "a/b": "z" }))),
            ["data[]", "data[..a]", "data[a/b]"]
        );
        let twice = json!({ "data": { "a": "" }, "binaryData": { "a": "" } });
        assert_eq!(fields(&config_map(&twice, None)), ["data[a]"]);
        let tls = json!({ "type": "kubernetes.io/tls", "data": { "tls.key": "" } });
        assert_eq!(fields(&secret(&tls, None)), ["data[tls.crt]"]);
    }

    #[test]
    fn what_is_immutable_stays_so() {
        let old = json!({ "immutable": true, "data": { "a": "b" } });
        assert!(config_map(&old, Some(&old)).is_empty());
        let new = json!({ "data": { "a": "c" } });
        assert_eq!(fields(&config_map(&new, Some(&old))), ["immutable", "data"]);
        assert!(config_map(&old, Some(&new)).is_empty(), "it may become so");
    }
}
