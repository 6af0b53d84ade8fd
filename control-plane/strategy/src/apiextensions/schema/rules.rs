//! The `x-kubernetes-validations` of a CRD: their fields, their types and their estimated cost.
//!
//! Upstream: `ValidateCustomResourceDefinitionOpenAPISchema` and `CELSchemaContext`.

use std::cmp::Reverse;

use serde::Deserialize;
use serde_json::{Value, json};
use skiff_apimachinery::field::ErrorType;
use skiff_schema::validate::Node;

use super::keywords::Scope;
use super::resolve;
use crate::apiextensions::v1::ValidationRule;
use crate::prelude::*;

const VALIDATIONS: &str = "x-kubernetes-validations";
const REASONS: [&str; 4] =
    ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];
/// The limit on the estimated cost of one expression, over all values that it applies to.
const EXPRESSION_COST_LIMIT: u64 = 10_000_000;
/// The limit on that of all expressions of a schema.
const SCHEMA_COST_LIMIT: u64 = 100_000_000;
/// How many expressions are named when a schema is over its limit.
const MOST_EXPENSIVE: usize = 4;

fn rules(node: Node<'_>, path: &Path) -> impl Iterator<Item = (Path, ValidationRule)> {
    let rules = path.each(VALIDATIONS, node.list(VALIDATIONS));
    rules.map(|(path, rule)| (path, ValidationRule::deserialize(rule).unwrap_or_default()))
}

/// Validates the fields of a schema's rules.
pub(super) fn validate(node: Node<'_>, path: &Path, errors: &mut ErrorList) {
    let is_blank = |text: &str| !text.is_empty() && text.trim().is_empty();
    let has_line_breaks = |text: &str| text.contains(['\n', '\r']);
    for (path, rule) in rules(node, path) {
        let (message, field_path) = (rule.message.text(), rule.field_path.text());
        if rule.rule.trim().is_empty() {
            errors.required(path.child("rule"), "rule is not specified");
        } else if is_blank(message) {
            errors.invalid(path.child("message"), message, "must be non-empty if specified");
        } else if has_line_breaks(message.trim()) {
            errors.invalid(path.child("message"), message, "must not contain line breaks");
        } else if has_line_breaks(rule.rule.trim()) && message.is_empty() {
            errors.required(path.child("message"), "message must be specified if rule contains line breaks");
        }
        if is_blank(rule.message_expression.text()) {
            errors.required(
                path.child("messageExpression"),
                "messageExpression must be non-empty if specified",
            );
        }
        if let Some(reason) = &rule.reason {
            errors.one_of(path.child("reason"), reason, &REASONS);
        }
        for (applies, detail) in [
            (is_blank(field_path), "must be non-empty if specified"),
            (has_line_breaks(field_path), "must not contain line breaks"),
            (resolve(node, field_path, true).is_err(), "must be a valid path"),
        ] {
            if applies {
                errors.invalid(path.child("fieldPath"), field_path, detail);
            }
        }
    }
}

/// Compiles the rules of one `openAPIV3Schema`, and adds up their cost.
#[derive(Default)]
pub(super) struct Compiler {
    errors: ErrorList,
    total_cost: u64,
    /// The expressions that take at least a hundredth of the schema's limit.
    expensive: Vec<(Path, u64)>,
}

impl Compiler {
    /// Compiles the rules of one schema.
    pub(super) fn compile(&mut self, node: Node<'_>, scope: Scope<'_>, path: &Path) {
        if node.list(VALIDATIONS).is_empty() || self.errors.is_full() {
            return;
        }
        let Some(compiled) = skiff_cel::compile_rules(node.0, scope.is_root || node.is_embedded_resource())
        else {
            let detail = "internal error: failed to construct type information for x-kubernetes-validations rules: \
                          unable to convert structural schema to CEL declarations";
            return self.errors.add(ErrorType::Internal, path.child(VALIDATIONS), detail);
        };
        let cardinality = scope.cardinality.unwrap_or(compiled.max_cardinality);
        for ((path, rule), compiled) in rules(node, path).zip(compiled.rules) {
            self.add_cost(&path, "rule", compiled.cost.saturating_mul(cardinality));
            for (field, error) in
                [("rule", compiled.error), ("messageExpression", compiled.message_expression_error)]
            {
                if let Some(error) = error {
                    self.errors.invalid(path.child(field), internal(&rule), error);
                }
            }
            if let Some(cost) = compiled.message_expression_cost {
                self.add_cost(&path, "messageExpression", cost);
            }
            if let Some(list) = scope.uncorrelatable.filter(|_| compiled.uses_old_self) {
                let detail = format!(
                    "oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"
                );
                self.errors.invalid(path.child("rule"), &rule.rule, detail);
            }
            if let Some(optional) = rule.optional_old_self.filter(|_| !compiled.uses_old_self) {
                self.errors.invalid(
                    path.child("optionalOldSelf"),
                    optional,
                    "may not be set if oldSelf is not used in rule",
                );
            }
        }
    }

    fn add_cost(&mut self, rule: &Path, field: &str, cost: u64) {
        if cost > EXPRESSION_COST_LIMIT {
            let detail = over_budget(&format!("estimated {field} cost"), cost, EXPRESSION_COST_LIMIT);
            self.errors.forbidden(rule.child(field), detail);
        }
        self.total_cost = self.total_cost.saturating_add(cost);
        if cost >= SCHEMA_COST_LIMIT / 100 {
            self.expensive.push((rule.child(field), cost));
        }
    }

    /// The errors of all rules, and of their total cost.
    pub(super) fn finish(mut self, root: &Path) -> ErrorList {
        if self.total_cost > SCHEMA_COST_LIMIT {
            self.expensive.sort_by_key(|(_, cost)| Reverse(*cost));
            for (path, _) in self.expensive.iter().take(MOST_EXPENSIVE) {
                let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
                self.errors.forbidden(path, detail);
            }
            let name = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
            self.errors.forbidden(root, over_budget(name, self.total_cost, SCHEMA_COST_LIMIT));
        }
        self.errors
    }
}

/// A rule as upstream's errors show it.
fn internal(rule: &ValidationRule) -> Value {
    json!({
        "Rule": rule.rule,
        "Message": rule.message.text(),
        "MessageExpression": rule.message_expression.text(),
        "Reason": rule.reason,
        "FieldPath": rule.field_path.text(),
        "OptionalOldSelf": rule.optional_old_self,
    })
}

fn over_budget(name: &str, cost: u64, limit: u64) -> String {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}"),
        factor => format!("{factor:.1}"),
    };
    format!(
        "{name} exceeds budget by factor of {factor}x (try simplifying the rule, or adding maxItems, maxProperties, \
         and maxLength where arrays, maps, and strings are declared)"
    )
}
