//! `x-kubernetes-validations`: validation rules in a CRD schema, each scoped to the value at its schema
//! node. Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.
//!
//! A rule that uses `oldSelf` is a transition rule: it is evaluated only if an old value exists, or always
//! with `optionalOldSelf`. Validation ratchets: a value that an update leaves unchanged and that violates a
//! rule gives a warning.

mod validate;

use std::collections::HashMap;

use serde_json::Value as Json;
use skiff_apimachinery::field::{self, ErrorType};
use skiff_apimachinery::limits::{self, quoted};
use validate::Failure;

use crate::Budget;
use crate::Expression;

/// All rules of a schema.
#[derive(Debug)]
pub struct Rules {
    schema: Json,
    root: Place,
}

/// The rules of a place in objects, and of those below it.
#[derive(Debug, Default)]
struct Place {
    rules: Vec<Rule>,
    fields: HashMap<String, Place>,
    items: Option<Box<Place>>,
    values: Option<Box<Place>>,
}

#[derive(Debug)]
struct Rule {
    holds: Expression,
    message: String,
    message_expression: Option<Expression>,
    reason: ErrorType,
    /// The field that it is about, below its place.
    field: String,
    is_transition: bool,
    /// It is asked of new values too.
    optional_old: bool,
}

/// A rule that an object breaks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The field, as in `spec.ports[0]`.
    pub field: String,
    /// As in causes of a `Status`.
    pub reason: &'static str,
    /// What the schema says of its type.
    pub kind: String,
    /// Why.
    pub message: String,
}

/// What the rules say about an object.
#[derive(Debug, Default)]
pub struct Validated {
    /// Why it is invalid.
    pub errors: Vec<field::Error>,
    /// The errors of values that the update leaves unchanged.
    pub warnings: Vec<String>,
}

const REASONS: [ErrorType; 4] =
    [ErrorType::Invalid, ErrorType::Forbidden, ErrorType::Required, ErrorType::Duplicate];

/// What is wrong with a rule: its place in the schema, and why.
type Wrong = (String, String);

impl Rules {
    /// Reads the rules of an `openAPIV3Schema`; none where it has none.
    ///
    /// # Errors
    /// The place of the first rule that cannot be understood, and why.
    pub fn read(schema: &Json) -> Result<Option<Rules>, (String, String)> {
        let root = Place::read(schema, "", 0)?;
        Ok(root.map(|root| Rules { schema: schema.clone(), root }))
    }

    /// Validates an object; `old` is the one that it replaces.
    #[must_use]
    pub fn validate(&self, object: &Json, old: Option<&Json>) -> Validated {
        self.validate_within(object, old, &Budget::of_cost(Budget::OBJECT))
    }

    /// The same within a budget that other validations share.
    #[must_use]
    pub fn validate_within(&self, object: &Json, old: Option<&Json>, budget: &Budget) -> Validated {
        let mut validated = Validated::default();
        for failure in validate::failures(&self.root, &self.schema, object, old, budget) {
            match failure.is_ratcheted {
                true => validated.warnings.push(failure.error.to_string()),
                false => validated.errors.push(failure.error),
            }
        }
        validated
    }

    /// The errors of [`Rules::validate`], each with the type of its value.
    #[must_use]
    pub fn check(&self, object: &Json, old: Option<&Json>) -> Vec<Violation> {
        let budget = Budget::of_cost(Budget::OBJECT);
        let failures = validate::failures(&self.root, &self.schema, object, old, &budget).into_iter();
        let violations =
            failures.filter(|failure| !failure.is_ratcheted).map(|Failure { error, schema, .. }| {
                let kind = schema["type"].as_str().unwrap_or("object").to_owned();
                Violation { field: error.field, reason: error.kind.reason(), kind, message: error.detail }
            });
        violations.collect()
    }
}

impl Place {
    /// None where there are no rules here and below.
    fn read(schema: &Json, path: &str, depth: usize) -> Result<Option<Place>, Wrong> {
        // No object has a value at such a depth.
        if depth > limits::ENVELOPE_DEPTH || !schema.is_object() {
            return Ok(None);
        }
        let mut place = Place::default();
        let rules = schema["x-kubernetes-validations"].as_array();
        for (at, rule) in rules.into_iter().flatten().enumerate() {
            let path = format!("{path}x-kubernetes-validations[{at}]");
            place
                .rules
                .push(Rule::read(rule, schema).map_err(|(field, why)| (format!("{path}.{field}"), why))?);
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            if let Some(below) =
                Place::read(field, &format!("{path}properties[{}].", quoted(name)), depth + 1)?
            {
                place.fields.insert(name.clone(), below);
            }
        }
        place.items = Place::read(&schema["items"], &format!("{path}items."), depth + 1)?.map(Box::new);
        let values =
            Place::read(&schema["additionalProperties"], &format!("{path}additionalProperties."), depth + 1);
        place.values = values?.map(Box::new);
        let is_empty = place.rules.is_empty()
            && place.fields.is_empty()
            && place.items.is_none()
            && place.values.is_none();
        Ok((!is_empty).then_some(place))
    }
}

impl Rule {
    fn read(rule: &Json, schema: &Json) -> Result<Rule, Wrong> {
        let text = |field: &str| rule[field].as_str().unwrap_or_default().trim();
        let expression = |field: &'static str| {
            Expression::read(text(field), &["self", "oldSelf"])
                .map_err(|why| (field.to_owned(), format!("compilation failed: ERROR: <input>:{why}")))
        };
        if text("rule").is_empty() {
            return Err(("rule".to_owned(), "rule is not specified".to_owned()));
        }
        let holds = expression("rule")?;
        let message_expression = match text("messageExpression") {
            "" => None,
            _ => Some(expression("messageExpression")?),
        };
        let reason = match text("reason") {
            "" => ErrorType::Invalid,
            given => *REASONS.iter().find(|known| known.reason() == given).ok_or_else(|| {
                let supported = REASONS.map(ErrorType::reason);
                (
                    "reason".to_owned(),
                    format!("Unsupported value: {given:?}: supported values: {supported:?}"),
                )
            })?,
        };
        Ok(Rule {
            message: text("message").to_owned(),
            message_expression,
            reason,
            field: normalized_field_path(text("fieldPath"), schema).unwrap_or_default(),
            is_transition: holds.uses("oldSelf"),
            optional_old: rule["optionalOldSelf"] == true,
            holds,
        })
    }
}

/// A `fieldPath` as errors show it: `.a['b.c']` is `a.b.c`, or `a[b.c]` if `a` is a map. None if it leads nowhere.
fn normalized_field_path(mut rest: &str, mut schema: &Json) -> Option<String> {
    let mut path = String::new();
    while !rest.is_empty() {
        let name;
        if let Some(quoted) = rest.strip_prefix("['") {
            let (escaped, after) = quoted.split_once("']")?;
            (name, rest) = (escaped.replace("\\'", "'").replace("\\\\", "\\"), after);
        } else {
            let plain = rest.strip_prefix('.')?;
            let (own, after) = plain.split_at(plain.find(['.', '[']).unwrap_or(plain.len()));
            (name, rest) = (own.to_owned(), after);
        }
        if let Some(properties) = schema.get("properties") {
            schema = properties.get(&name)?;
            path.extend([if path.is_empty() { "" } else { "." }, &name]);
        } else {
            schema = schema.get("additionalProperties")?;
            path.extend(["[", &name, "]"]);
        }
    }
    Some(path)
}

#[cfg(test)]
mod tests;
