//! OpenAPI schema validation of custom resources. Upstream:
//! `k8s.io/apiextensions-apiserver/pkg/apiserver/validation`.
//!
//! Covers types, bounds, patterns, enums, `allOf`, `anyOf`, `oneOf` and `not`. Only numeric formats are
//! checked. The `skiff-cel` crate evaluates `x-kubernetes-validations` rules.

mod check;
mod elements;
mod invalid;

pub use elements::Elements;
pub use invalid::{Invalid, Problem};

use crate::SchemaError;
use check::Check;
use regex::Regex;
use serde_json::Value;
use skiff_apimachinery::limits::{self, quoted};
use std::collections::HashMap;

/// The rules of one version of a custom resource.
#[derive(Debug)]
pub struct Rules {
    schema: Value,
    patterns: HashMap<String, Regex>,
}

impl Rules {
    /// Takes the rules of an `openAPIV3Schema`.
    pub fn new(open_api_v3_schema: &Value) -> Result<Self, SchemaError> {
        let mut patterns = HashMap::new();
        collect(open_api_v3_schema, &mut patterns, &mut 0)?;
        Ok(Self { schema: open_api_v3_schema.clone(), patterns })
    }

    /// What is wrong about an object; in the order of its schema. What a change leaves as it was is not held
    /// against it: its definition may have become stricter since.
    pub fn check(&self, object: &Value, old: Option<&Value>) -> Vec<Invalid> {
        Check::run(&self.patterns, object, old, &self.schema)
    }
}

/// Compiles all patterns below a schema, and adds up their `bytes`.
fn collect(
    schema: &Value,
    patterns: &mut HashMap<String, Regex>,
    bytes: &mut usize,
) -> Result<(), SchemaError> {
    match schema {
        Value::Object(fields) => {
            if let Some(pattern) = fields.get("pattern").and_then(Value::as_str)
                && !patterns.contains_key(pattern)
            {
                patterns.insert(pattern.into(), compile(pattern, bytes)?);
            }
            fields.values().try_for_each(|value| collect(value, patterns, bytes))
        }
        Value::Array(items) => items.iter().try_for_each(|item| collect(item, patterns, bytes)),
        _ => Ok(()),
    }
}

/// A compiled pattern does not say how large it is: it counts as the smallest limit that it fits in.
fn compile(pattern: &str, bytes: &mut usize) -> Result<Regex, SchemaError> {
    let wrong = |reason: String| SchemaError {
        path: "pattern".into(),
        reason: format!("{:?}: {}", quoted(pattern), quoted(reason)),
    };
    let mut limit = limits::PATTERN_BYTES / 64;
    let compiled = loop {
        match regex::RegexBuilder::new(pattern).size_limit(limit).build() {
            Err(regex::Error::CompiledTooBig(_)) if limit < limits::PATTERN_BYTES => limit *= 8,
            compiled => break compiled.map_err(|error| wrong(error.to_string()))?,
        }
    };
    *bytes += limit;
    if *bytes > limits::SCHEMA_PATTERN_BYTES {
        return Err(wrong(format!("the compiled patterns exceed {} bytes", limits::SCHEMA_PATTERN_BYTES)));
    }
    Ok(compiled)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_was_wrong_before_may_stay() {
        let item = json!({ "type": "object", "properties": { "size": { "type": "integer", "maximum": 5 } } });
        let rules = Rules::new(&json!({ "type": "object", "properties": {
            "spec": { "type": "object", "required": ["name"], "properties": { "name": { "type": "string" } } },
            "parts": { "type": "array", "items": item, "x-kubernetes-list-map-keys": ["name"] },
            "more": { "type": "array", "items": item },
        } }));
        let rules = rules.unwrap();
        let part = |name: &str, size| json!({ "name": name, "size": size });
        let old = json!({ "spec": {}, "parts": [part("a", 9)], "more": [part("a", 9)] });
        let fields = |new: &Value| {
            rules.check(new, Some(&old)).into_iter().map(|invalid| invalid.field).collect::<Vec<_>>()
        };
        assert_eq!(rules.check(&old, None).len(), 3);
        let mut new = old.clone();
        new["status"] = json!({});
        assert!(fields(&new).is_empty());
        new["parts"] = json!([part("b", 8), part("a", 9)]);
        new["more"] = json!([part("a", 9), part("b", 1)]);
        new["spec"]["color"] = "red".into();
        assert_eq!(fields(&new), ["spec.name", "parts[0].size", "more[0].size"]);
    }

    #[test]
    fn elements_are_found_by_their_keys() {
        let schema = json!({ "x-kubernetes-list-map-keys": ["port", "protocol"] });
        let port =
            |port, protocol: &str, name: &str| json!({ "port": port, "protocol": protocol, "name": name });
        let list = json!([port(1, "TCP", "a"), port(1, "UDP", "b"), port(1, "UDP", "c"), { "port": 2 }]);
        let elements = Elements::by_keys(&list, schema.as_object().unwrap()).unwrap();
        assert_eq!(elements.like(&port(1, "UDP", "")), Some(&list[1]));
        assert_eq!(elements.like(&json!({ "port": 2 })), Some(&list[3]));
        assert_eq!(elements.like(&port(2, "TCP", "")), None);
        let set = json!(["a", 1]);
        let elements = Elements::by_value(&set).unwrap();
        assert_eq!((elements.like(&json!(1)), elements.like(&json!("b"))), (Some(&set[1]), None));
    }
}
