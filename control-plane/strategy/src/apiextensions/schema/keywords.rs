//! The OpenAPI keywords and Kubernetes extensions of each schema in a CRD's schema.
//!
//! Upstream: `ValidateCustomResourceDefinitionOpenAPISchema`.

use std::collections::HashSet;

use serde_json::Value;
use skiff_schema::validate::Node;

use super::rules::{self, Compiler};
use super::structural::require_type;
use crate::prelude::*;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const LIST_TYPE: &str = "x-kubernetes-list-type";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const MAP_KEYS: &str = "x-kubernetes-list-map-keys";

/// What the enclosing schemas say about a schema.
#[derive(Clone, Copy, Default)]
pub(super) struct Scope<'a> {
    pub(super) is_root: bool,
    /// Whether CEL rules are compiled here.
    compiles: bool,
    /// It is in the `apiVersion`, `kind` or `metadata` of a resource.
    in_resource_meta: bool,
    /// Where it is, if it may have no default there.
    no_defaults: Option<&'a str>,
    /// The outermost list whose items have no old value.
    pub(super) uncorrelatable: Option<&'a Path>,
    /// How many values it can have in one object; `None` if that is unbounded.
    pub(super) cardinality: Option<u64>,
}

/// Validates a schema and all in it, and compiles its CEL rules if `compiles` is set.
pub(super) fn validate(root: Node<'_>, path: &Path, compiles: bool, errors: &mut ErrorList) {
    let scope = Scope { is_root: true, compiles, cardinality: Some(1), ..Scope::default() };
    let mut compiler = Compiler::default();
    validate_node(root, scope, path, &mut compiler, errors);
    errors.extend(compiler.finish(path));
}

fn validate_node(
    node: Node<'_>,
    scope: Scope<'_>,
    path: &Path,
    compiler: &mut Compiler,
    errors: &mut ErrorList,
) {
    let before = errors.len();
    validate_standard(node, scope, path, errors);
    let cardinality =
        scope.cardinality.zip(max_elements(node)).map(|(outer, inner)| outer.saturating_mul(inner));
    let inner = Scope { is_root: false, cardinality, ..scope };
    if let Some(values) = node.additional_properties() {
        let in_metadata =
            scope.in_resource_meta.then_some("inside additionalProperties applying to object metadata");
        let inner = Scope { no_defaults: in_metadata.or(scope.no_defaults), ..inner };
        validate_node(values, inner, &path.child("additionalProperties"), compiler, errors);
    }
    for (name, property) in node.properties() {
        let is_meta = (scope.is_root || node.is_embedded_resource())
            && matches!(name, "apiVersion" | "kind" | "metadata");
        let top_level = (is_meta && scope.is_root).then(|| format!("in top-level {name}"));
        let no_defaults = top_level.as_deref().or(scope.no_defaults);
        let inner = Scope { in_resource_meta: scope.in_resource_meta || is_meta, no_defaults, ..inner };
        validate_node(property, inner, &path.child("properties").key(name), compiler, errors);
    }
    for (path, nested) in node.junctors(path) {
        validate_node(nested, Scope { compiles: false, ..inner }, &path, compiler, errors);
    }
    if let Some(items) = node.items() {
        let uncorrelatable = scope.uncorrelatable.or((node.list_type() != Some("map")).then_some(path));
        validate_node(items, Scope { uncorrelatable, ..inner }, &path.child("items"), compiler, errors);
    }
    validate_extensions(node, path, errors);
    rules::validate(node, path, errors);
    if scope.compiles && errors.len() == before {
        compiler.compile(node, scope, path);
    }
}

/// How many values each of a schema's children can have in one of its values.
fn max_elements(node: Node<'_>) -> Option<u64> {
    let keyword = match node.type_() {
        "object" if node.has("additionalProperties") => "maxProperties",
        "array" => "maxItems",
        _ => return Some(1),
    };
    node.integer(keyword).map(|max| max.max(0).unsigned_abs())
}

fn validate_standard(node: Node<'_>, scope: Scope<'_>, path: &Path, errors: &mut ErrorList) {
    if !node.type_().is_empty() {
        errors.one_of(path.child("type"), node.type_(), &TYPES);
    }
    if let Some(place) = scope.no_defaults.filter(|_| node.has("default")) {
        errors.forbidden(path.child("default"), format!("must not be set {place}"));
    }
    for keyword in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
        if node.has(keyword) {
            errors.forbidden(path.child(keyword), format!("{keyword} is not supported"));
        }
    }
    let is_closed_or_map = node.has("additionalProperties") && !node.flag("additionalProperties");
    let forbidden = [
        (node.type_() == "null", "type", "type cannot be set to null, use nullable as an alternative"),
        (!node.list("items").is_empty(), "items", "items must be a schema object and not an array"),
        (
            scope.in_resource_meta && node.is_embedded_resource(),
            "x-kubernetes-embedded-resource",
            "must not be used inside of resource meta",
        ),
        (
            node.flag("uniqueItems"),
            "uniqueItems",
            "uniqueItems cannot be set to true since the runtime complexity becomes quadratic",
        ),
        (
            is_closed_or_map && node.has("properties"),
            "additionalProperties",
            "additionalProperties and properties are mutual exclusive",
        ),
    ];
    for (_, keyword, detail) in forbidden.into_iter().filter(|(applies, ..)| *applies) {
        errors.forbidden(path.child(keyword), detail);
    }
}

fn validate_extensions(node: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let preserve = "x-kubernetes-preserve-unknown-fields";
    if node.get(preserve) == Some(&Value::Bool(false)) {
        errors.invalid(path.child(preserve), false, "must be true or undefined");
    }
    for (keyword, type_, supported) in
        [(MAP_TYPE, "object", &["atomic", "granular"][..]), (LIST_TYPE, "array", &["atomic", "set", "map"])]
    {
        if let Some(value) = node.text(keyword) {
            require_type(node, type_, &format!("must be {type_} if {keyword} is specified"), path, errors);
            errors.one_of(path.child(keyword), value, supported);
        }
    }
    if node.has(MAP_KEYS) {
        let detail = "must be map if x-kubernetes-list-map-keys is non-empty";
        match node.list_type() {
            None => errors.required(path.child(LIST_TYPE), detail),
            Some("map") => {}
            Some(other) => errors.invalid(path.child(LIST_TYPE), other, detail),
        }
    }
    match node.list_type() {
        Some("set") if node.type_() == "array" => validate_set(node, path, errors),
        Some("map") => validate_map_list(node, path, errors),
        _ => {}
    }
    if let Some(list_type @ ("set" | "map")) = node.list_type()
        && node.items().is_some_and(|items| items.flag("nullable"))
    {
        errors.forbidden(
            path.child("items.nullable"),
            format!("cannot be nullable when {LIST_TYPE} is {list_type}"),
        );
    }
}

fn validate_set(node: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let Some(items) = node.items() else { return };
    let keyword = match items.type_() {
        "array" if items.list_type().is_some_and(|list_type| list_type != "atomic") => LIST_TYPE,
        "object" if items.text(MAP_TYPE) != Some("atomic") => MAP_TYPE,
        _ => return,
    };
    let detail = "must be atomic as item of a list with x-kubernetes-list-type=set";
    errors.invalid(path.child("items").child(keyword), items.list_type(), detail);
}

fn validate_map_list(node: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let (condition, items_path) = ("x-kubernetes-list-type is map", path.child("items"));
    if !node.has(MAP_KEYS) {
        errors.required(path.child(MAP_KEYS), format!("must not be empty if {condition}"));
    }
    let Some(items) = node.items() else {
        return match node.get("items") {
            None => errors.required(items_path, format!("must have a schema if {condition}")),
            Some(several) => {
                errors.invalid(items_path, several, format!("must only have a single schema if {condition}"))
            }
        };
    };
    let is_object = items.type_() == "object";
    if !is_object {
        errors.invalid(
            items_path.child("type"),
            items.type_(),
            format!("must be object if parent array's {condition}"),
        );
    }
    let (required, mut seen): (HashSet<&str>, _) = (items.texts("required").collect(), HashSet::new());
    // Each error shows all keys, so each is reported once.
    let (mut has_unknown, mut has_duplicate) = (false, false);
    for key in node.list_map_keys() {
        has_duplicate |= !seen.insert(key);
        let Some(property) = items.property(key) else {
            has_unknown = true;
            continue;
        };
        let (path, because) =
            (items_path.child("properties").key(key), "this property is in x-kubernetes-list-map-keys");
        if is_object && matches!(property.type_(), "array" | "object") {
            errors.invalid(
                path.child("type"),
                "object",
                format!("must be a scalar type if parent array's {condition}"),
            );
        }
        if !required.contains(key) && !property.has("default") {
            errors.required(
                path.child("default"),
                format!("{because}, so it must have a default or be a required property"),
            );
        }
        if property.flag("nullable") {
            errors.forbidden(path.child("nullable"), format!("{because}, so it cannot be nullable"));
        }
    }
    for (applies, detail) in [
        (has_unknown, "entries must all be names of item properties"),
        (has_duplicate, "must not contain duplicate entries"),
    ] {
        if applies && is_object {
            errors.invalid(path.child(MAP_KEYS), node.get(MAP_KEYS), detail);
        }
    }
}
