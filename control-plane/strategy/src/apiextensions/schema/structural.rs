//! Structural schemas: every field has a type, and `allOf`, `anyOf`, `oneOf` and `not` only validate values.
//!
//! Upstream: `ValidateStructural` in `k8s.io/apiextensions-apiserver/pkg/apiserver/schema`.

use serde_json::{Value, json};
use skiff_apimachinery::field::Error;
use skiff_schema::validate::{Node, re2};

use crate::prelude::*;

/// The keywords that a schema in a logical junctor may not have, and what they must be instead.
const NOT_IN_JUNCTORS: [(&str, &str); 12] = [
    ("type", "empty"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-validations", "empty"),
];

#[derive(Clone, Copy, PartialEq)]
enum Level {
    Root,
    Item,
    Field,
}

/// The first thing in a schema that a structural schema cannot express. Upstream: `NewStructural`.
pub(super) fn unsupported(root: Node<'_>) -> Option<String> {
    root.descendants().find_map(|node| {
        let keywords =
            ["id", "$schema", "$ref", "patternProperties", "dependencies", "additionalItems", "definitions"];
        if let Some(keyword) = keywords.into_iter().find(|keyword| node.has(keyword)) {
            Some(format!("OpenAPIV3Schema '{}' is not supported", keyword.replace("$schema", "schema")))
        } else if node.get("x-kubernetes-preserve-unknown-fields") == Some(&Value::Bool(false)) {
            Some(
                "internal error: 'x-kubernetes-preserve-unknown-fields' must be true or undefined".to_owned(),
            )
        } else {
            (!node.list("items").is_empty())
                .then(|| "OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned())
        }
    })
}

/// The errors of a schema, sorted.
pub(super) fn validate(root: Node<'_>, path: &Path) -> Vec<Error> {
    let mut errors = ErrorList::default();
    validate_node(root, Level::Root, path, &mut errors);
    for (nested_path, nested) in root.junctors(path) {
        validate_completeness(nested, &nested_path, Some(root), path, &mut errors);
    }
    let mut errors: Vec<Error> = errors.into_iter().collect();
    errors.sort_by_cached_key(Error::to_string);
    errors
}

fn validate_node(node: Node<'_>, level: Level, path: &Path, errors: &mut ErrorList) {
    match node.items() {
        Some(items) => validate_node(items, Level::Item, &path.child("items"), errors),
        None if node.type_() == "array" => errors.required(path.child("items"), "must be specified"),
        None => {}
    }
    for (name, property) in node.properties() {
        validate_node(property, Level::Field, &path.child("properties").key(name), errors);
    }
    if let Some(values) = node.additional_properties() {
        validate_node(values, Level::Field, &path.child("additionalProperties"), errors);
    }
    validate_type(node, level, path, errors);
    validate_resource(node, level, path, errors);
    // An int-or-string may name its types in `anyOf`, or in the `anyOf` of its first `allOf`.
    let names_types = |node: Node<'_>| {
        node.get("anyOf").is_some_and(|any| *any == json!([{"type": "integer"}, {"type": "string"}]))
    };
    let candidates = [Some(node), node.list("allOf").first().map(Node)].into_iter().flatten();
    let exempt: Vec<&Value> =
        candidates.filter(|node| names_types(*node)).flat_map(|node| node.list("anyOf")).collect();
    validate_value_keywords(node, &exempt, path, errors);
}

/// Adds the error of a `type` that is not the one that another keyword needs.
pub(super) fn require_type(
    node: Node<'_>,
    expected: &str,
    detail: &str,
    path: &Path,
    errors: &mut ErrorList,
) {
    match node.type_() {
        "" => errors.required(path.child("type"), detail),
        found if found != expected => errors.invalid(path.child("type"), found, detail),
        _ => {}
    }
}

fn validate_type(node: Node<'_>, level: Level, path: &Path, errors: &mut ErrorList) {
    if node.is_embedded_resource() {
        require_type(
            node,
            "object",
            "must be object if x-kubernetes-embedded-resource is true",
            path,
            errors,
        );
    } else if node.type_().is_empty() && !node.is_int_or_string() && !node.preserves_unknown_fields() {
        let place = match level {
            Level::Root => "at the root",
            Level::Item => "for specified array items",
            Level::Field => "for specified object fields",
        };
        errors.required(path.child("type"), format!("must not be empty {place}"));
    }
    if level == Level::Root && !matches!(node.type_(), "" | "object") {
        errors.invalid(path.child("type"), node.type_(), "must be object at the root");
    }
    for keyword in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if node.is_int_or_string() && node.flag(keyword) {
            errors.invalid(path.child(keyword), true, "must be false if x-kubernetes-int-or-string is true");
        }
    }
}

/// Validates what is special about the root and about an embedded resource.
fn validate_resource(node: Node<'_>, level: Level, path: &Path, errors: &mut ErrorList) {
    let (is_root, is_embedded) = (level == Level::Root, node.is_embedded_resource());
    if !is_root && !is_embedded {
        return;
    }
    for (applies, place) in
        [(is_root, "at the root"), (is_embedded, "if x-kubernetes-embedded-resource is set")]
    {
        if applies && node.has("additionalProperties") {
            errors.forbidden(path.child("additionalProperties"), format!("must not be used {place}"));
        }
    }
    let properties = path.child("properties");
    for (name, expected) in [("kind", "string"), ("apiVersion", "string"), ("metadata", "object")] {
        if let Some(found) = node.property(name).map(Node::type_).filter(|found| *found != expected) {
            errors.invalid(properties.key(name).child("type"), found, format!("must be {expected}"));
        }
    }
    if let Some(metadata) = node.property("metadata").filter(|_| is_root) {
        let mut keywords = metadata.0.as_object().into_iter().flatten().map(|(keyword, _)| keyword.as_str());
        if !keywords.all(|keyword| matches!(keyword, "type" | "default" | "properties"))
            || !metadata.properties().all(|(name, _)| matches!(name, "name" | "generateName"))
        {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.forbidden(properties.key("metadata"), detail);
        }
    }
    if is_embedded && !node.preserves_unknown_fields() && node.properties().next().is_none() {
        let condition = "x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.required(properties, format!("must not be empty if {condition}"));
    }
}

/// Validates the pattern and the logical junctors, except for the schemas in `exempt`.
fn validate_value_keywords(node: Node<'_>, exempt: &[&Value], path: &Path, errors: &mut ErrorList) {
    for (path, nested) in node.junctors(path) {
        if !exempt.iter().any(|exempt| std::ptr::eq(*exempt, nested.0)) {
            validate_nested(nested, exempt, &path, errors);
        }
    }
    if let Some(pattern) = node.text("pattern")
        && let Err(error) = re2::translate(pattern)
    {
        errors.invalid(
            path.child("pattern"),
            pattern,
            format!("must be a valid regular expression, but isn't: {error}"),
        );
    }
}

/// Validates a schema in a logical junctor.
fn validate_nested(node: Node<'_>, exempt: &[&Value], path: &Path, errors: &mut ErrorList) {
    validate_value_keywords(node, exempt, path, errors);
    if let Some(items) = node.items() {
        validate_nested(items, &[], &path.child("items"), errors);
    }
    for (name, property) in node.properties() {
        validate_nested(property, &[], &path.child("properties").key(name), errors);
    }
    for (keyword, instead) in NOT_IN_JUNCTORS.into_iter().filter(|(keyword, _)| node.has(keyword)) {
        errors.forbidden(path.child(keyword), format!("must be {instead} to be structural"));
    }
    if node.flag("additionalProperties") || node.additional_properties().is_some() {
        errors.forbidden(path.child("additionalProperties"), "must be undefined to be structural");
    }
    if node.property("metadata").is_some() {
        errors
            .forbidden(path.child("properties").key("metadata"), "must not be specified in a nested context");
    }
}

/// What a logical junctor names must be specified outside of it too.
fn validate_completeness(
    nested: Node<'_>,
    nested_path: &Path,
    outer: Option<Node<'_>>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let Some(outer) = outer else {
        return errors.required(path, format!("because it is defined in {nested_path}"));
    };
    for (nested_path, nested) in nested.junctors(nested_path) {
        validate_completeness(nested, &nested_path, Some(outer), path, errors);
    }
    if let Some(items) = nested.items() {
        validate_completeness(
            items,
            &nested_path.child("items"),
            outer.items(),
            &path.child("items"),
            errors,
        );
    }
    for (name, property) in nested.properties() {
        let [nested_path, path] = [nested_path, path].map(|path| path.child("properties").key(name));
        validate_completeness(property, &nested_path, outer.property(name), &path, errors);
    }
}
