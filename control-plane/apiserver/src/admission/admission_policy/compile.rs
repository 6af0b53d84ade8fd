//! Parses and compiles admission policies and their bindings.
//!
//! Upstream: `k8s.io/apiserver/pkg/admission/plugin/policy/validating`.

use serde_json::Value as Json;
use skiff_cel::{Budget, Expression, Scope};

use super::PolicyViolation;
use crate::admission::cel::{MatchConditions, NAMES, expression};
use crate::admission::match_resources::MatchResources;
use crate::error::Cause;
use crate::labels::LabelSelector;
use crate::object;
use crate::storage::Stored;

/// The CEL variables available to a policy.
fn names() -> Vec<&'static str> {
    NAMES.into_iter().chain(["params", "variables"]).collect()
}

/// The CEL types that a mutation may construct: an apply configuration or a JSON patch.
const MADE: [&str; 2] = ["Object{}", "JSONPatch{}"];

/// A compiled policy.
#[derive(Debug)]
pub(super) struct Policy {
    pub(super) match_resources: MatchResources,
    /// `matchConditions`.
    pub(super) conditions: MatchConditions,
    pub(super) variables: Vec<(String, Expression)>,
    pub(super) checks: Vec<Validation>,
    /// `auditAnnotations`: keys and value expressions.
    pub(super) audit_annotations: Vec<(String, Expression)>,
    pub(super) mutations: Vec<Mutation>,
    /// `paramKind`: apiVersion and kind.
    pub(super) parameters: Option<(String, String)>,
    /// `failurePolicy: Ignore`.
    ignores_failures: bool,
    /// `reinvocationPolicy: IfNeeded`.
    pub(super) is_reinvocable: bool,
    /// Its compilation errors.
    pub(super) problems: Vec<Cause>,
}

/// An entry of `mutations`.
#[derive(Debug)]
pub(super) enum Mutation {
    /// `applyConfiguration`.
    Merge(Expression),
    /// `jsonPatch`.
    Patch(Expression),
}

/// An entry of `validations`.
#[derive(Debug)]
pub(super) struct Validation {
    pub(super) holds: Expression,
    message: String,
    message_expression: Option<Expression>,
    reason: (u16, &'static str),
}

const REASONS: [(u16, &str); 4] =
    [(422, "Invalid"), (403, "Forbidden"), (401, "Unauthorized"), (413, "RequestEntityTooLarge")];

/// Compiles expressions and collects their errors.
struct Reader(Vec<Cause>);

impl Reader {
    fn expression(&mut self, owner: &Json, field: &str, path: &str) -> Option<Expression> {
        self.expression_of(owner, field, path, &names())
    }

    fn expression_of(&mut self, owner: &Json, field: &str, path: &str, names: &[&str]) -> Option<Expression> {
        let read = expression(owner, field, format!("{path}.{field}"), names);
        read.map_err(|problem| self.0.push(problem)).ok()
    }

    /// Compiles `variables` or `auditAnnotations`, whose entries have a name and an expression in these fields.
    fn named(&mut self, spec: &Json, list: &str, [name, field]: [&str; 2]) -> Vec<(String, Expression)> {
        let all = spec[list].as_array().into_iter().flatten().enumerate();
        all.filter_map(|(at, one)| {
            let expression = self.expression(one, field, &format!("spec.{list}[{at}]"))?;
            Some((object::text(one, name).to_owned(), expression))
        })
        .collect()
    }

    fn mutation(&mut self, mutation: &Json, path: &str) -> Option<Mutation> {
        let kind = object::text(mutation, "patchType");
        let (field, make): (&str, fn(Expression) -> Mutation) = match kind {
            "ApplyConfiguration" => ("applyConfiguration", Mutation::Merge),
            "JSONPatch" => ("jsonPatch", Mutation::Patch),
            _ => {
                let known = ["ApplyConfiguration", "JSONPatch"];
                self.0.push(Cause::unsupported(format!("{path}.patchType"), kind, &known));
                return None;
            }
        };
        let names: Vec<&str> = names().into_iter().chain(MADE).collect();
        self.expression_of(&mutation[field], "expression", &format!("{path}.{field}"), &names).map(make)
    }

    fn check(&mut self, check: &Json, path: &str) -> Option<Validation> {
        let message_expression = match object::text(check, "messageExpression") {
            "" => None,
            _ => self.expression(check, "messageExpression", path),
        };
        let holds = self.expression(check, "expression", path)?;
        let message = match object::text(check, "message") {
            "" => format!("failed expression: {}", holds.text().trim()),
            message => message.to_owned(),
        };
        let given = object::text(check, "reason");
        let reason = REASONS.into_iter().find(|(_, known)| *known == given).unwrap_or(REASONS[0]);
        Some(Validation { holds, message, message_expression, reason })
    }
}

impl Policy {
    pub(super) fn read(policy: &Json) -> Policy {
        let spec = &policy["spec"];
        let (conditions, problems) =
            MatchConditions::read(&spec["matchConditions"], "spec.matchConditions", &names());
        let mut reader = Reader(problems);
        let checks = spec["validations"].as_array().into_iter().flatten().enumerate();
        let checks = checks
            .filter_map(|(at, check)| reader.check(check, &format!("spec.validations[{at}]")))
            .collect();
        let mutations = spec["mutations"].as_array().into_iter().flatten().enumerate();
        let mutations = mutations
            .filter_map(|(at, mutation)| reader.mutation(mutation, &format!("spec.mutations[{at}]")))
            .collect();
        let parameters = spec["paramKind"].is_object().then(|| {
            let text = |field| object::text(&spec["paramKind"], field).to_owned();
            (text("apiVersion"), text("kind"))
        });
        Policy {
            match_resources: MatchResources::read(&spec["matchConstraints"], false),
            conditions,
            variables: reader.named(spec, "variables", ["name", "expression"]),
            checks,
            audit_annotations: reader.named(spec, "auditAnnotations", ["key", "valueExpression"]),
            mutations,
            parameters,
            ignores_failures: spec["failurePolicy"] == "Ignore",
            is_reinvocable: spec["reinvocationPolicy"] == "IfNeeded",
            problems: reader.0,
        }
    }

    /// Applies the failure policy to an error.
    pub(super) fn failure(&self, why: &str) -> Option<PolicyViolation> {
        let (code, reason) = REASONS[0];
        (!self.ignores_failures).then(|| PolicyViolation { message: why.to_owned(), code, reason })
    }
}

impl Validation {
    pub(super) fn violation<'a>(&'a self, scope: &Scope<'a>, budget: &Budget) -> PolicyViolation {
        let made = self.message_expression.as_ref().and_then(|made| made.message(scope, budget));
        let message = made.unwrap_or_else(|| self.message.clone());
        PolicyViolation { message, code: self.reason.0, reason: self.reason.1 }
    }
}

/// A parsed policy binding.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) policy: String,
    pub(super) match_resources: MatchResources,
    pub(super) parameters: Parameters,
    /// `validationActions`.
    pub(super) actions: Vec<String>,
}

/// `paramRef`.
#[derive(Debug)]
pub(super) struct Parameters {
    /// Without a `paramRef`, `params` is null.
    pub(super) is_given: bool,
    pub(super) namespace: String,
    name: String,
    selector: Option<LabelSelector>,
    /// `parameterNotFoundAction: Deny`.
    pub(super) denies_without: bool,
}

impl Parameters {
    /// The name of the parameter; empty if a selector is used.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    pub(super) fn means(&self, stored: &Stored) -> bool {
        match &self.selector {
            Some(selector) => selector.matches(|label| stored.label(label)),
            None => stored.name() == self.name,
        }
    }
}

impl Binding {
    pub(super) fn read(binding: &Json) -> Binding {
        let spec = &binding["spec"];
        let given = &spec["paramRef"];
        let selector =
            given["selector"].is_object().then(|| LabelSelector::from_object(&given["selector"]).ok());
        let actions = spec["validationActions"].as_array().into_iter().flatten().filter_map(Json::as_str);
        Binding {
            policy: object::text(spec, "policyName").to_owned(),
            match_resources: MatchResources::read(&spec["matchResources"], true),
            parameters: Parameters {
                is_given: given.is_object(),
                namespace: object::text(given, "namespace").to_owned(),
                name: object::text(given, "name").to_owned(),
                selector: selector.flatten(),
                denies_without: given["parameterNotFoundAction"] != "Allow",
            },
            actions: actions.map(str::to_owned).collect(),
        }
    }

    pub(super) fn has_action(&self, action: &str) -> bool {
        self.actions.iter().any(|known| known == action)
    }
}
