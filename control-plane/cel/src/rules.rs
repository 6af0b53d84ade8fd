//! `x-kubernetes-validations`: validation rules in a CRD schema, each scoped to the value at its schema
//! node. Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/cel`.
//!
//! A rule that uses `oldSelf` is a transition rule: it is evaluated only if an old value exists, or always
//! with `optionalOldSelf`. Validation ratchets: values that an update leaves unchanged are not rejected,
//! even if they violate the current rules.

use std::collections::HashMap;

use serde_json::Value as Json;
use skiff_apimachinery::limits::{self, quoted};
use skiff_schema::validate::Elements;

use crate::{Budget, Expression, Fault, Scope, Value};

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
    reason: &'static str,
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

const REASONS: [&str; 4] =
    ["FieldValueInvalid", "FieldValueForbidden", "FieldValueRequired", "FieldValueDuplicate"];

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

    /// The rules that an object breaks; `old` is the one that it takes the place of.
    #[must_use]
    pub fn check(&self, object: &Json, old: Option<&Json>) -> Vec<Violation> {
        let budget = Budget::new(Budget::OBJECT);
        let mut check = Check { budget: &budget, found: Vec::new() };
        let at = At { value: object, old, schema: &self.schema, is_same: old == Some(object) };
        check.place(&self.root, at, "");
        check.found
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
            place.rules.push(Rule::read(rule).map_err(|(field, why)| (format!("{path}.{field}"), why))?);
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
    fn read(rule: &Json) -> Result<Rule, Wrong> {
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
            "" => REASONS[0],
            given => *REASONS.iter().find(|known| **known == given).ok_or_else(|| {
                ("reason".to_owned(), format!("Unsupported value: {given:?}: supported values: {REASONS:?}"))
            })?,
        };
        let message = match text("message") {
            "" => format!("failed rule: {}", holds.text()),
            message => message.to_owned(),
        };
        Ok(Rule {
            message,
            message_expression,
            reason,
            field: text("fieldPath").to_owned(),
            is_transition: holds.uses("oldSelf"),
            optional_old: rule["optionalOldSelf"] == true,
            holds,
        })
    }
}

/// A value, what it was, and what is known of it.
#[derive(Clone, Copy)]
struct At<'a> {
    value: &'a Json,
    old: Option<&'a Json>,
    schema: &'a Json,
    /// It is as it was.
    is_same: bool,
}

struct Check<'a> {
    budget: &'a Budget,
    found: Vec<Violation>,
}

impl Check<'_> {
    fn place(&mut self, place: &Place, at: At<'_>, path: &str) {
        if at.value.is_null() {
            return;
        }
        for rule in &place.rules {
            self.rule(rule, at, path);
        }
        if let Json::Object(fields) = at.value {
            for (name, value) in fields {
                let declared = place.fields.get(name).map(|below| (below, &at.schema["properties"][name]));
                let is_declared = at.schema["properties"].get(name).is_some();
                let other = place.values.as_deref().filter(|_| !is_declared);
                let other = other.map(|below| (below, &at.schema["additionalProperties"]));
                if let Some((below, schema)) = declared.or(other) {
                    let old = at.old.and_then(|old| old.get(name));
                    let path = match is_declared {
                        true if path.is_empty() => quoted(name),
                        true => quoted(format_args!("{path}.{name}")),
                        false => quoted(format_args!("{path}[{name}]")),
                    };
                    self.place(below, at.below(value, old, schema), &path);
                }
            }
        }
        if let (Json::Array(items), Some(below)) = (at.value, &place.items) {
            let elements = at.old.and_then(|old| before(old, at.schema));
            for (index, item) in items.iter().enumerate() {
                let old = elements.as_ref().and_then(|elements| elements.like(item));
                self.place(below, at.below(item, old, &at.schema["items"]), &format!("{path}[{index}]"));
            }
        }
    }

    fn rule(&mut self, rule: &Rule, at: At<'_>, path: &str) {
        let is_asked = match rule.is_transition {
            true => at.old.is_some() || rule.optional_old,
            false => !at.is_same,
        };
        if !is_asked || self.found.len() >= limits::CAUSES {
            return;
        }
        let read = |json| Value::read(json, Some(at.schema));
        let old = match rule.optional_old {
            true => at.old.map_or(Value::Optional(None), |old| Value::some(read(old))),
            false => at.old.map_or(Value::Null, read),
        };
        let scope = Scope::new().with("self", read(at.value)).with("oldSelf", old);
        let message = match rule.holds.holds(&scope, self.budget) {
            Ok(true) => return,
            Ok(false) => rule.message(&scope, self.budget),
            Err(fault) => rule.failed(&fault),
        };
        let below = rule.field.trim_start_matches('.');
        let field = match (path, below) {
            ("", "") => "<nil>".to_owned(),
            ("", field) => field.to_owned(),
            (path, "") => path.to_owned(),
            (path, field) => format!("{path}.{field}"),
        };
        let kind = at.schema["type"].as_str().unwrap_or("object").to_owned();
        self.found.push(Violation { field, reason: rule.reason, kind, message });
    }
}

impl Rule {
    /// Its message, made for this object where there is an expression for it.
    fn message<'a>(&'a self, scope: &Scope<'a>, budget: &Budget) -> String {
        let made = self.message_expression.as_ref().and_then(|made| made.message(scope, budget));
        made.unwrap_or_else(|| self.message.clone())
    }

    fn failed(&self, fault: &Fault) -> String {
        format!("{fault} evaluating rule: {}", self.holds.text())
    }
}

impl<'a> At<'a> {
    fn below(self, value: &'a Json, old: Option<&'a Json>, schema: &'a Json) -> At<'a> {
        At { value, old, schema, is_same: self.is_same || old == Some(value) }
    }
}

/// What the elements of a list were before. Lists without keys have no such thing.
fn before<'a>(old: &'a Json, schema: &'a Json) -> Option<Elements<'a>> {
    match schema["x-kubernetes-list-type"].as_str()? {
        "map" => Elements::by_keys(old, schema.as_object()?),
        // An element of a set is as it was, or new.
        "set" => Elements::by_value(old),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn messages(rules: &Rules, object: &Json, old: Option<&Json>) -> Vec<(String, String)> {
        rules.check(object, old).into_iter().map(|found| (found.field, found.message)).collect()
    }

    fn schema() -> Json {
        json!({
            "type": "object",
            "properties": {
                "spec": {
                    "type": "object",
                    "x-kubernetes-validations": [
                        { "rule": "self.replicas <= self.maxReplicas", "message": "too many", "fieldPath": ".replicas" },
                        { "rule": "!has(self.name) || self.name == oldSelf.name", "messageExpression": "'was ' + oldSelf.name" },
                    ],
                    "properties": {
                        "name": { "type": "string" },
                        "replicas": { "type": "integer" },
                        "maxReplicas": { "type": "integer" },
                        "ports": {
                            "type": "array",
                            "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"],
                            "items": {
                                "type": "object",
                                "x-kubernetes-validations": [{ "rule": "self.port >= oldSelf.port", "reason": "FieldValueForbidden" }],
                                "properties": { "name": { "type": "string" }, "port": { "type": "integer" } },
                            },
                        },
                    },
                },
            },
        })
    }

    #[test]
    fn each_rule_is_asked_of_its_place() {
        let rules = Rules::read(&schema()).unwrap().unwrap();
        let object = json!({ "spec": { "replicas": 3, "maxReplicas": 2, "name": "a" } });
        assert_eq!(messages(&rules, &object, None), [("spec.replicas".into(), "too many".into())]);
        let renamed = json!({ "spec": { "replicas": 1, "maxReplicas": 2, "name": "b" } });
        assert_eq!(messages(&rules, &renamed, Some(&object)), [("spec".into(), "was a".into())]);
    }

    #[test]
    fn elements_are_compared_with_those_of_the_same_keys() {
        let rules = Rules::read(&schema()).unwrap().unwrap();
        let ports = |ports: Json| json!({ "spec": { "replicas": 1, "maxReplicas": 2, "ports": ports } });
        let old = ports(json!([{ "name": "a", "port": 5 }, { "name": "b", "port": 1 }]));
        let turned = ports(json!([{ "name": "b", "port": 2 }, { "name": "a", "port": 5 }]));
        assert_eq!(messages(&rules, &turned, Some(&old)), []);
        let lower = ports(json!([{ "name": "new", "port": 0 }, { "name": "a", "port": 4 }]));
        let found = rules.check(&lower, Some(&old));
        assert_eq!((found.len(), found[0].field.as_str()), (1, "spec.ports[1]"));
        assert_eq!(found[0].reason, "FieldValueForbidden");
    }

    #[test]
    fn what_stays_wrong_is_not_held_against_other_changes() {
        let rules = Rules::read(&schema()).unwrap().unwrap();
        let wrong = json!({ "metadata": {}, "spec": { "replicas": 3, "maxReplicas": 2 } });
        let labelled = json!({ "metadata": { "labels": {} }, "spec": { "replicas": 3, "maxReplicas": 2 } });
        assert_eq!(messages(&rules, &labelled, Some(&wrong)), []);
        assert_eq!(messages(&rules, &labelled, None).len(), 1);
    }

    #[test]
    fn a_wrong_rule_is_named() {
        let mut schema = schema();
        schema["properties"]["spec"]["x-kubernetes-validations"][1]["rule"] = "self.name ==".into();
        let (place, why) = Rules::read(&schema).unwrap_err();
        assert_eq!(place, "properties[spec].x-kubernetes-validations[1].rule");
        assert!(why.contains("Syntax error"), "{why}");
        assert!(Rules::read(&json!({ "type": "object" })).unwrap().is_none());
    }

    /// Many elements, each compared with all others.
    #[test]
    fn a_rule_that_costs_too_much_fails() {
        let schema = json!({
            "type": "object", "properties": { "all": { "type": "array", "items": { "type": "integer" } } },
            "x-kubernetes-validations": [{ "rule": "self.all.all(a, self.all.all(b, self.all.all(c, a + b >= c || true)))" }],
        });
        let rules = Rules::read(&schema).unwrap().unwrap();
        let found = rules.check(&json!({ "all": vec![1; 5000] }), None);
        assert!(found[0].message.contains("cost limit exceeded"), "{found:?}");
    }
}
