//! Compiles the `x-kubernetes-validations` of one schema node. Upstream: `Compile` in
//! `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.

use serde_json::Value as Json;

use super::compile;
use super::schema::{MAX_REQUEST_BYTES, declare};
use crate::checker::{Decl, Env, Sizes, Type};

/// The rules of a schema node, type-checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompiledRules {
    /// How many values of the node fit into a request.
    pub max_cardinality: u64,
    /// One for each rule, in order.
    pub rules: Vec<CompiledRule>,
}

/// What compiling a rule found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CompiledRule {
    /// The detail of the error of `rule`.
    pub error: Option<String>,
    /// The detail of the error of `messageExpression`.
    pub message_expression_error: Option<String>,
    /// The estimated cost of one evaluation of `rule`.
    pub cost: u64,
    /// That of `messageExpression`, if it compiles.
    pub message_expression_cost: Option<u64>,
    /// Whether it is a transition rule.
    pub uses_old_self: bool,
}

/// Type-checks the rules of a schema node and estimates their cost; none if the node has no CEL type.
/// A resource root is the `openAPIV3Schema` itself or an embedded resource.
#[must_use]
pub fn compile_rules(schema: &Json, is_resource_root: bool) -> Option<CompiledRules> {
    let (decl, min_bytes) = declare(schema, is_resource_root, "selfType", 0)?;
    let rules = schema["x-kubernetes-validations"].as_array().into_iter().flatten();
    Some(CompiledRules {
        max_cardinality: MAX_REQUEST_BYTES / (min_bytes + 1),
        rules: rules.map(|rule| compile_rule(rule, &decl)).collect(),
    })
}

fn compile_rule(rule: &Json, decl: &Decl) -> CompiledRule {
    let text = |field: &str| rule[field].as_str().unwrap_or_default();
    let mut compiled = CompiledRule::default();
    if text("rule").trim().is_empty() {
        return compiled;
    }
    let old = if rule["optionalOldSelf"] == true { Type::optional(decl.ty.clone()) } else { decl.ty.clone() };
    let env = Env { variables: vec![("self", decl.ty.clone()), ("oldSelf", old)], ..Env::default() };
    match compile(text("rule"), &env) {
        Ok(checked) if *checked.result() == Type::Bool => {
            compiled.uses_old_self = checked.uses("oldSelf");
            compiled.cost = checked.cost(Sizes::Rule(decl));
        }
        Ok(_) => compiled.error = Some("cel expression must evaluate to a bool".to_owned()),
        Err(error) => compiled.error = Some(error.to_string()),
    }
    if compiled.error.is_some() || text("messageExpression").is_empty() {
        return compiled;
    }
    match compile(text("messageExpression"), &env) {
        Ok(checked) if *checked.result() == Type::String => {
            compiled.message_expression_cost = Some(checked.cost(Sizes::Rule(decl)));
        }
        Ok(_) => {
            compiled.message_expression_error = Some("messageExpression must evaluate to a string".to_owned())
        }
        Err(error) => compiled.message_expression_error = Some(format!("messageExpression {error}")),
    }
    compiled
}
