//! Evaluates the rules of a schema on an object. Upstream: `Validator.Validate` in
//! `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.

use std::ops::ControlFlow::{self, Break, Continue};

use serde_json::Value as Json;
use skiff_apimachinery::field::{Error, ErrorType};
use skiff_apimachinery::limits::{self, quoted, truncated};
use skiff_schema::validate::Elements;

use super::{Place, Rule};
use crate::fault::Limit;
use crate::{Budget, Fault, Scope, Value};

const NO_FURTHER: &str = "no further validation rules will be run";
const UNTYPED: &str =
    "rule compiler initialization error: failed to convert to declType for CEL validation rules";

/// A rule that failed.
pub(super) struct Failure<'a> {
    pub(super) error: Error,
    /// The schema of the value.
    pub(super) schema: &'a Json,
    /// The value is unchanged, so this is only a warning.
    pub(super) is_ratcheted: bool,
}

pub(super) fn failures<'a>(
    root: &Place,
    schema: &'a Json,
    object: &'a Json,
    old: Option<&'a Json>,
    budget: &'a Budget,
) -> Vec<Failure<'a>> {
    let mut validator = Validator { budget, failures: Vec::new(), ratcheted: 0 };
    let _ = validator.place(root, At { value: object, old, schema, is_unchanged: old == Some(object) }, "");
    validator.failures
}

/// A value with its correlated old value and its schema.
#[derive(Clone, Copy)]
struct At<'a> {
    value: &'a Json,
    old: Option<&'a Json>,
    schema: &'a Json,
    /// It equals the old value, or a value that contains it does.
    is_unchanged: bool,
}

impl<'a> At<'a> {
    fn below(self, value: &'a Json, old: Option<&'a Json>, schema: &'a Json) -> At<'a> {
        let old = old.filter(|old| !old.is_null());
        At { value, old, schema, is_unchanged: self.is_unchanged || old == Some(value) }
    }

    /// The old items of a list, if they can be correlated with the new ones.
    fn old_items(self) -> Option<Elements<'a>> {
        let old = self.old.filter(|_| self.schema["x-kubernetes-list-type"] == "map")?;
        Elements::by_keys(old, self.schema.as_object()?)
    }
}

struct Validator<'a> {
    budget: &'a Budget,
    failures: Vec<Failure<'a>>,
    /// How many of them are warnings.
    ratcheted: usize,
}

impl<'a> Validator<'a> {
    fn place(&mut self, place: &Place, at: At<'a>, path: &str) -> ControlFlow<()> {
        if at.value.is_null() {
            return Continue(());
        }
        for rule in &place.rules {
            self.rule(rule, at, path)?;
        }
        for (name, value) in at.value.as_object().into_iter().flatten() {
            let (below, schema, path) =
                match (at.schema["properties"].get(name), place.fields.get(name), &place.values) {
                    (Some(schema), Some(below), _) => (below, schema, child(path, name)),
                    (None, _, Some(below)) => {
                        (&**below, &at.schema["additionalProperties"], quoted(format_args!("{path}[{name}]")))
                    }
                    _ => continue,
                };
            self.place(below, at.below(value, at.old.and_then(|old| old.get(name)), schema), &path)?;
        }
        if let (Json::Array(items), Some(below)) = (at.value, &place.items) {
            // Such a list was stored under an earlier schema. Its items have no type that their rules were checked for.
            if at.schema["type"].as_str().is_some_and(|ty| ty != "array") && !items.is_empty() {
                return self.report(evaluation_error(at, path, UNTYPED.to_owned()), at, false);
            }
            let old_items = at.old_items();
            for (index, item) in items.iter().enumerate() {
                let old = old_items.as_ref().and_then(|old| old.like(item));
                self.place(below, at.below(item, old, &at.schema["items"]), &format!("{path}[{index}]"))?;
            }
        }
        Continue(())
    }

    fn rule(&mut self, rule: &Rule, at: At<'a>, path: &str) -> ControlFlow<()> {
        if rule.is_transition && at.old.is_none() && !rule.optional_old {
            return Continue(());
        }
        let read = |json| Value::read(json, Some(at.schema));
        let old = match rule.optional_old {
            true => at.old.map_or(Value::Optional(None), |old| Value::some(read(old))),
            false => at.old.map_or(Value::Null, read),
        };
        let scope = Scope::new().with("self", read(at.value)).with("oldSelf", old);
        let is_ratcheted = at.is_unchanged && !rule.is_transition;
        match rule.holds.holds(&scope, self.budget) {
            Ok(true) => Continue(()),
            Ok(false) => self.violated(rule, &scope, at, &child(path, &rule.field), is_ratcheted),
            Err(fault) => {
                // An unchanged value that a release with other limits accepted must not block the update.
                let is_ratcheted = is_ratcheted && fault.limit == Some(Limit::Call) && self.ratcheted == 0;
                self.report(evaluation_error(at, path, rule.explain(&fault)), at, is_ratcheted)?;
                if fault.limit.is_some() && !is_ratcheted { Break(()) } else { Continue(()) }
            }
        }
    }

    fn violated<'s>(
        &mut self,
        rule: &'s Rule,
        scope: &Scope<'s>,
        at: At<'a>,
        path: &str,
        is_ratcheted: bool,
    ) -> ControlFlow<()> {
        let mut detail = None;
        if let Some(expression) = &rule.message_expression {
            match expression.try_message(scope, self.budget) {
                Ok(message) => detail = message,
                Err(Fault { limit: None, .. }) => {}
                Err(Fault { limit: Some(limit), .. }) => {
                    let why = match limit {
                        Limit::Call => format!(
                            "{NO_FURTHER} due to call cost exceeds limit for messageExpression: {:?}",
                            expression.text()
                        ),
                        Limit::Budget => format!(
                            "messageExpression evaluation failed due to running out of cost budget, {NO_FURTHER}"
                        ),
                    };
                    // Never ratcheted: the rules that are not run would pass unchecked.
                    self.report(evaluation_error(at, path, why), at, false)?;
                    return Break(());
                }
            }
        }
        let detail = detail.unwrap_or_else(|| match rule.message.as_str() {
            "" => format!("failed rule: {}", rule.holds.text()),
            message => message.to_owned(),
        });
        let is_scalar = !at.value.is_object() && !at.value.is_array();
        let value = (is_scalar && matches!(rule.reason, ErrorType::Invalid | ErrorType::Duplicate))
            .then_some(at.value);
        let detail = if rule.reason == ErrorType::Duplicate { "" } else { &detail };
        self.report(error(rule.reason, path, value, detail), at, is_ratcheted)
    }

    fn report(&mut self, error: Error, at: At<'a>, is_ratcheted: bool) -> ControlFlow<()> {
        if !is_ratcheted || self.ratcheted < limits::CAUSES {
            self.ratcheted += usize::from(is_ratcheted);
            self.failures.push(Failure { error, schema: at.schema, is_ratcheted });
        }
        if self.failures.len() - self.ratcheted < limits::CAUSES { Continue(()) } else { Break(()) }
    }
}

impl Rule {
    /// Why it could not be evaluated.
    fn explain(&self, fault: &Fault) -> String {
        let rule = if self.message.is_empty() { self.holds.text() } else { &self.message };
        match fault.limit {
            Some(Limit::Budget) => fault.to_string(),
            Some(Limit::Call) => {
                format!("'{fault}': {NO_FURTHER} due to call cost exceeds limit for rule: {rule}")
            }
            None if *fault == Fault::no_overload() => format!(
                "'{fault}': call arguments did not match a supported operator, function or macro signature for \
                 rule: {rule}"
            ),
            None => format!("{fault} evaluating rule: {rule}"),
        }
    }
}

fn child(path: &str, name: &str) -> String {
    quoted(format_args!("{path}{}{name}", if path.is_empty() || name.is_empty() { "" } else { "." }))
}

/// Such an error shows the value's type in place of the value.
fn evaluation_error(at: At<'_>, path: &str, detail: String) -> Error {
    error(ErrorType::Invalid, path, Some(&at.schema["type"].as_str().unwrap_or_default().into()), &detail)
}

fn error(kind: ErrorType, path: &str, value: Option<&Json>, detail: &str) -> Error {
    let field = if path.is_empty() { "<nil>" } else { path }.to_owned();
    Error { kind, field, value: value.map(quoted), detail: truncated(detail, limits::CAUSE_BYTES) }
}
