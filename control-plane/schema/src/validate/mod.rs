//! OpenAPI schema validation of custom resources. Upstream:
//! `k8s.io/apiextensions-apiserver/pkg/apiserver/validation`.
//!
//! Covers types, formats, bounds, patterns, enums, `allOf`, `anyOf`, `oneOf`, `not` and list types. The
//! `skiff-cel` crate evaluates `x-kubernetes-validations` rules.

mod check;
mod elements;
pub mod format;
mod invalid;
mod list_type;
mod node;
mod number;
pub mod re2;

pub use elements::Elements;
pub use invalid::{Invalid, Problem};
pub use list_type::validate_list_types;
pub use node::Node;

use crate::SchemaError;
use check::Check;
use regex::Regex;
use serde_json::Value;
use skiff_apimachinery::field::{ErrorList, Path};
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
        let (mut patterns, mut bytes) = (HashMap::new(), 0);
        for pattern in Node(open_api_v3_schema).descendants().filter_map(|node| node.text("pattern")) {
            if !patterns.contains_key(pattern) {
                patterns.insert(pattern.to_owned(), compile(pattern, &mut bytes)?);
            }
        }
        Ok(Self { schema: open_api_v3_schema.clone(), patterns })
    }

    /// The `openAPIV3Schema`.
    pub fn schema(&self) -> Node<'_> {
        Node(&self.schema)
    }

    /// What is wrong about an object. Values that an update leaves unchanged are not checked (ratcheting): the
    /// schema may have become stricter since.
    pub fn check(&self, object: &Value, old: Option<&Value>) -> Vec<Invalid> {
        Check::run(&self.patterns, object, old, self.schema(), &Path::default())
    }

    /// The same for the value at `path`, by `schema`, which is the whole schema or a part of it.
    pub fn validate(
        &self,
        schema: Node<'_>,
        value: &Value,
        old: Option<&Value>,
        path: &Path,
        errors: &mut ErrorList,
    ) {
        let found = Check::run(&self.patterns, value, old, schema, path);
        errors.extend(found.iter().filter_map(|invalid| invalid.problem.at(&invalid.field)));
    }
}

/// A compiled pattern does not say how large it is: it counts as the smallest limit that it fits in.
fn compile(pattern: &str, bytes: &mut usize) -> Result<Regex, SchemaError> {
    let wrong = |reason: String| SchemaError {
        path: "pattern".into(),
        reason: format!("{:?}: {}", quoted(pattern), quoted(reason)),
    };
    re2::check_size(pattern).map_err(|error| wrong(error.to_string()))?;
    // A stored CRD may have a pattern that only the regex crate accepts.
    let translated = re2::translate(pattern).unwrap_or_else(|_| pattern.to_owned());
    let mut limit = limits::PATTERN_BYTES / 64;
    let compiled = loop {
        match regex::RegexBuilder::new(&translated).size_limit(limit).build() {
            Err(regex::Error::CompiledTooBig(_)) if limit < limits::PATTERN_BYTES => limit *= 8,
            Err(regex::Error::CompiledTooBig(_)) if limit < limits::LARGE_PATTERN_BYTES => limit *= 2,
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
    fn unicode_classes_may_be_repeated_but_not_without_limit() {
        let rules = |pattern: &str| Rules::new(&json!({ "type": "string", "pattern": pattern }));
        let tag = rules(r"^[\p{L}\p{N}_.:/=+\-@]{1,128}$").unwrap();
        assert_eq!([json!("größe"), json!("a b")].map(|value| tag.check(&value, None).len()), [0, 1]);
        assert!(rules(&r"\pL".repeat(1_000_000)).is_err());
    }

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
    fn errors_read_as_upstreams() {
        for (schema, value, expected) in [
            (
                json!({"type": "string"}),
                json!(1),
                r#"a: Invalid value: "integer": a in body must be of type string: "integer""#,
            ),
            (
                json!({"type": "integer", "format": "int32"}),
                json!("1"),
                r#"a: Invalid value: "string": a in body must be of type integer: "string""#,
            ),
            (
                json!({"type": "integer", "format": "int32"}),
                json!(1_i64 << 31),
                r#"<nil>: Invalid value: "": Checked value must be of type integer with format int32 in a"#,
            ),
            (
                json!({"x-kubernetes-int-or-string": true}),
                json!(true),
                r#"a: Invalid value: "boolean": a in body must be of type integer,string: "boolean""#,
            ),
            (
                json!({"type": "string", "format": "ipv4"}),
                json!("x"),
                r#"a: Invalid value: "x": a in body must be of type ipv4: "x""#,
            ),
            (
                json!({"type": "string", "maxLength": 1, "pattern": "y"}),
                json!("xx"),
                "a: Too long: may not be more than 1 byte",
            ),
            (
                json!({"type": "number", "maximum": 1e6}),
                json!(1e6 + 0.5),
                "a: Invalid value: 1000000.5: a in body should be less than or equal to 1e+06",
            ),
            (json!({"type": "number", "multipleOf": 0.1}), json!(0.3), ""),
            (
                json!({"type": "integer", "enum": [1, 2]}),
                json!(3),
                r#"a: Unsupported value: 3: supported values: "1", "2""#,
            ),
            (
                json!({"oneOf": [{"required": ["b"]}, {"required": ["c"]}]}),
                json!({}),
                r#"<nil>: Invalid value: "": "a" must validate one and only one schema (oneOf). Found none valid; a.b: Required value"#,
            ),
            (json!({"x-kubernetes-list-type": "set"}), json!([1, 2, 1, 1]), "a[2]: Duplicate value: 1"),
            (
                json!({"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["k"]}),
                json!([{"k": 1, "v": 1}, {"k": 1}]),
                r#"a[1]: Duplicate value: {"k":1}"#,
            ),
        ] {
            let (rules, object) =
                (Rules::new(&json!({"properties": {"a": schema}})).unwrap(), json!({"a": value}));
            let mut errors = validate_list_types(&object, rules.schema());
            rules.validate(rules.schema(), &object, None, &Path::default(), &mut errors);
            assert_eq!(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "), expected);
        }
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
