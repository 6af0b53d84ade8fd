//! The `default` values in a CRD's schema: each must be pruned, and valid by its schema and CEL rules.
//!
//! Upstream: `ValidateDefaults` in `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/defaulting`.

use serde_json::{Value, json};
use skiff_apimachinery::field::Error;
use skiff_cel::Budget;
use skiff_schema::validate::{Node, Rules};

use crate::apiextensions::embedded;
use crate::prelude::*;

const RESOURCE_FIELDS: [&str; 3] = ["apiVersion", "kind", "metadata"];

/// Validates the defaults of a structural schema.
pub(super) fn validate(root: Node<'_>, path: &Path, errors: &mut ErrorList) {
    // Patterns that do not compile are reported later.
    if root.descendants().any(|node| node.has("default"))
        && let Ok(rules) = Rules::new(root.0)
    {
        Defaults { rules: &rules, budget: Budget::of_cost(Budget::OBJECT), errors }.validate(
            root,
            true,
            &[],
            path,
        );
    }
}

struct Defaults<'a> {
    rules: &'a Rules,
    /// For the CEL rules of all defaults together.
    budget: Budget,
    errors: &'a mut ErrorList,
}

/// A step from a resource into its `apiVersion`, `kind` or `metadata`: a field, or `None` for a list item.
type Step<'a> = Option<&'a str>;

impl Defaults<'_> {
    /// `in_meta` leads to the schema if that is in one of the [`RESOURCE_FIELDS`], and is empty otherwise.
    fn validate(&mut self, node: Node<'_>, is_root: bool, in_meta: &[Step<'_>], path: &Path) {
        let is_resource = is_root || node.is_embedded_resource();
        let in_meta = if is_resource { &[] } else { in_meta };
        if let Some(default) = node.get("default") {
            self.validate_default(node, default, is_root, in_meta, &path.child("default"));
        }
        let items = node.items().map(|items| (None, items));
        for (step, child) in
            items.into_iter().chain(node.properties().map(|(name, property)| (Some(name), property)))
        {
            let is_meta = !in_meta.is_empty()
                || is_resource && step.is_some_and(|name| RESOURCE_FIELDS.contains(&name));
            let in_meta = if is_meta { [in_meta, &[step]].concat() } else { Vec::new() };
            let path = step.map_or_else(|| path.child("items"), |name| path.child("properties").key(name));
            self.validate(child, false, &in_meta, &path);
        }
    }

    fn validate_default(
        &mut self,
        node: Node<'_>,
        default: &Value,
        is_root: bool,
        in_meta: &[Step<'_>],
        path: &Path,
    ) {
        let mut errors = ErrorList::default();
        if in_meta.is_empty() {
            if has_unknown_fields(default, Some(node), is_root, false) {
                self.errors.invalid(path, default, "must not have unknown fields");
            }
            if is_root && default.is_object() {
                embedded::validate(default, path, &mut errors);
            }
            embedded::validate_all(default, node, path, &mut errors);
        } else if let Some(problems) = metadata_problems(default, in_meta) {
            errors.invalid(path, default, format!("must result in valid metadata: {problems}"));
        }
        if errors.is_empty() {
            self.rules.validate(node, default, None, path, &mut errors);
        }
        if errors.is_empty() {
            validate_rules_compile(node, default, is_root, path, &mut errors);
        }
        if errors.is_empty()
            && let Ok(Some(cel)) = skiff_cel::Rules::read(node.0)
        {
            // The default must be valid in a new object, and in an update that keeps it.
            let mut found = [None, Some(default)]
                .into_iter()
                .map(|old| cel.validate_within(default, old, &self.budget).errors);
            let found = found.find(|found| !found.is_empty()).unwrap_or_default();
            errors.extend(found.into_iter().map(|error| embedded::below(path, error)));
        }
        self.errors.extend(errors);
    }
}

/// A rule that does not compile is reported at the default that it would be evaluated on.
fn validate_rules_compile(node: Node<'_>, value: &Value, is_root: bool, path: &Path, errors: &mut ErrorList) {
    if node.has("x-kubernetes-validations")
        && let Some(compiled) = skiff_cel::compile_rules(node.0, is_root || node.is_embedded_resource())
    {
        for error in compiled.rules.into_iter().filter_map(|rule| rule.error) {
            errors.invalid(path, node.type_(), format!("rule compile error: {error}"));
        }
    }
    for (name, value) in value.as_object().into_iter().flatten() {
        if let Some(property) = node.property(name) {
            validate_rules_compile(property, value, false, &path.child(name), errors);
        }
    }
}

/// What is wrong with a resource that has only this default.
fn metadata_problems(default: &Value, steps: &[Step<'_>]) -> Option<String> {
    let (Some(field), steps) = steps.split_first()? else { return None };
    let mut resource = json!({"apiVersion": "validation/v1", "kind": "Validation"});
    resource[*field] = steps.iter().rev().fold(default.clone(), |value, step| match step {
        Some(name) => Value::from_iter([(*name, value)]),
        None => Value::Array(vec![value]),
    });
    let mut errors = ErrorList::default();
    embedded::validate(&resource, &Path::default(), &mut errors);
    match errors.iter().map(Error::to_string).collect::<Vec<_>>().as_slice() {
        [] => None,
        [one] => Some(one.clone()),
        several => Some(format!("[{}]", several.join(", "))),
    }
}

/// Whether pruning would change a value. `preserves` is set in the items of a list that preserves unknown fields.
fn has_unknown_fields(value: &Value, schema: Option<Node<'_>>, is_root: bool, preserves: bool) -> bool {
    let preserves = preserves || schema.is_some_and(Node::preserves_unknown_fields);
    match value {
        Value::Object(fields) => fields.iter().any(|(name, value)| match schema {
            Some(schema)
                if (is_root || schema.is_embedded_resource()) && RESOURCE_FIELDS.contains(&name.as_str()) =>
            {
                false
            }
            Some(schema) if schema.property(name).is_some() || schema.has("additionalProperties") => {
                has_unknown_fields(value, schema.field(name), false, false)
            }
            _ => !preserves,
        }),
        Value::Array(items) => {
            items.iter().any(|item| has_unknown_fields(item, schema.and_then(Node::items), false, preserves))
        }
        _ => false,
    }
}
