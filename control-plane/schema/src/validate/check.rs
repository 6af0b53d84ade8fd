//! Recursively validates values against their schema. Upstream:
//! `k8s.io/kube-openapi/pkg/validation/validate`.

use super::{Elements, Invalid, Problem};
use regex::Regex;
use serde_json::{Map, Value};
use skiff_apimachinery::limits::{self, Meter, quoted};
use std::collections::HashMap;

type Schema = Map<String, Value>;

pub(super) struct Check<'a> {
    patterns: &'a HashMap<String, Regex>,
    /// With its separators: `spec`, `.ports`, `[0]`.
    path: Vec<String>,
    found: Vec<Invalid>,
    /// How many problems are looked for.
    most: usize,
    /// A schema's size multiplies with an object's.
    steps: usize,
}

/// A value as a problem keeps it.
fn shown(value: &Value) -> Value {
    match Meter::new(limits::DEPTH, limits::CAUSES, limits::QUOTE_BYTES).value(value, 0) {
        Ok(()) => value.clone(),
        Err(_) => value.as_str().map_or_else(|| quoted(value), quoted).into(),
    }
}

impl<'a> Check<'a> {
    pub(super) fn run(
        patterns: &'a HashMap<String, Regex>,
        object: &Value,
        old: Option<&Value>,
        schema: &Value,
    ) -> Vec<Invalid> {
        let mut check =
            Check { patterns, path: Vec::new(), found: Vec::new(), most: limits::CAUSES, steps: 0 };
        check.value(object, old, schema);
        if check.steps > limits::VALIDATION_STEPS {
            let detail = format!("validation exceeded the limit of {} steps", limits::VALIDATION_STEPS);
            return vec![Invalid { field: "<nil>".into(), problem: Problem::Value(Value::Null, detail) }];
        }
        check.found
    }

    /// Counts steps; false where there is no use in taking them.
    fn take(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= limits::VALIDATION_STEPS && self.found.len() < self.most
    }

    fn place(&self) -> String {
        quoted(self.path.concat())
    }

    fn add(&mut self, problem: Problem) {
        if self.take(20) {
            let field = if self.path.is_empty() { "<nil>".into() } else { self.place() };
            self.found.push(Invalid { field, problem });
        }
    }

    fn invalid(&mut self, value: &Value, detail: &str) {
        let detail = format!("{} in body {detail}", self.place());
        self.add(Problem::Value(shown(value), detail));
    }

    fn field(&mut self, name: &str, run: impl FnOnce(&mut Self)) {
        let dot = if self.path.is_empty() { "" } else { "." };
        self.path.push(quoted(format_args!("{dot}{name}")));
        run(self);
        self.path.pop();
    }

    /// Checks a value that took the place of another one. What is the same as before is not looked at.
    pub(super) fn value(&mut self, value: &Value, old: Option<&Value>, schema: &Value) {
        let Value::Object(schema) = schema else { return };
        if !self.take(2) || old == Some(value) {
            return;
        }
        if !self.type_fits(value, schema) {
            return;
        }
        match value {
            Value::Object(fields) => self.object(fields, old, schema),
            Value::Array(items) => self.list(items, old, schema),
            Value::String(text) => self.text(text, schema),
            Value::Number(_) => self.number(value, schema),
            _ => {}
        }
        if !value.is_null() {
            self.one_of_those(value, schema);
        }
        self.combined(value, schema);
    }

    fn type_fits(&mut self, value: &Value, schema: &Schema) -> bool {
        let flag = |name: &str| schema.get(name) == Some(&Value::Bool(true));
        let Some(wanted) = schema.get("type").and_then(Value::as_str) else { return true };
        let (found, fits) = match value {
            Value::Null => ("null", flag("nullable")),
            Value::Bool(_) => ("boolean", wanted == "boolean"),
            Value::String(_) => ("string", wanted == "string"),
            Value::Array(_) => ("array", wanted == "array"),
            Value::Object(_) => ("object", wanted == "object"),
            Value::Number(number)
                if number.is_f64() && number.as_f64().is_some_and(|number| number.fract() != 0.0) =>
            {
                ("number", wanted == "number")
            }
            Value::Number(_) => ("integer", wanted == "integer" || wanted == "number"),
        };
        if !fits {
            let detail = format!("{} in body must be of type {wanted}: {found:?}", self.place());
            self.add(Problem::Type(found, detail));
        }
        fits
    }

    fn object(&mut self, fields: &Map<String, Value>, old: Option<&Value>, schema: &Schema) {
        let limit = |name: &str| schema.get(name).and_then(Value::as_u64);
        let count = fields.len() as u64;
        if let Some(least) = limit("minProperties").filter(|least| count < *least) {
            self.invalid(&count.into(), &format!("should have at least {least} properties"));
        }
        if let Some(most) = limit("maxProperties").filter(|most| count > *most) {
            self.add(Problem::TooMany(count, most));
        }
        let properties = schema.get("properties").and_then(Value::as_object);
        for (name, value) in fields {
            if !self.take(1 + name.len() / 64) {
                return;
            }
            let known = properties.and_then(|properties| properties.get(name));
            if let Some(schema) = known.or_else(|| schema.get("additionalProperties")) {
                let old = old.and_then(|old| old.get(name));
                self.field(name, |check| check.value(value, old, schema));
            }
        }
        for name in
            schema.get("required").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
        {
            if !self.take(1 + name.len() / 64) {
                return;
            }
            if !fields.contains_key(name) {
                self.field(name, |check| check.add(Problem::Required));
            }
        }
    }

    fn list(&mut self, items: &[Value], old: Option<&Value>, schema: &Schema) {
        let limit = |name: &str| schema.get(name).and_then(Value::as_u64);
        let count = items.len() as u64;
        if let Some(least) = limit("minItems").filter(|least| count < *least) {
            self.invalid(&count.into(), &format!("should have at least {least} items"));
        }
        if let Some(most) = limit("maxItems").filter(|most| count > *most) {
            self.add(Problem::TooMany(count, most));
        }
        // Only elements that have keys can be found again among those of before.
        let old = old.and_then(|old| Elements::by_keys(old, schema));
        let Some(schema) = schema.get("items") else { return };
        for (index, item) in items.iter().enumerate() {
            if !self.take(1) {
                return;
            }
            let old = old.as_ref().and_then(|old| old.like(item));
            self.path.push(format!("[{index}]"));
            self.value(item, old, schema);
            self.path.pop();
        }
    }

    fn text(&mut self, text: &str, schema: &Schema) {
        let limit = |name: &str| schema.get(name).and_then(Value::as_u64);
        self.take(text.len() / 64);
        let length = text.chars().count() as u64;
        if let Some(most) = limit("maxLength").filter(|most| length > *most) {
            self.add(Problem::TooLong(most));
        }
        if let Some(least) = limit("minLength").filter(|least| length < *least) {
            self.invalid(&text.into(), &format!("should be at least {least} chars long"));
        }
        if let Some(pattern) = schema.get("pattern").and_then(Value::as_str)
            && self.take(text.len().saturating_mul(1 + pattern.len() / 16) / 64 + pattern.len() / 64)
            && self.patterns.get(pattern).is_some_and(|compiled| !compiled.is_match(text))
        {
            self.invalid(&text.into(), &format!("should match '{}'", quoted(pattern)));
        }
    }

    fn number(&mut self, value: &Value, schema: &Schema) {
        let number = value.as_f64().unwrap_or_default();
        let limit = |name: &str| schema.get(name).filter(|limit| limit.is_number());
        let strict = |name: &str| schema.get(name) == Some(&Value::Bool(true));
        let beyond = |limit: &&Value, strict: bool, sign: f64| {
            let distance = (number - limit.as_f64().unwrap_or_default()) * sign;
            distance > 0.0 || (strict && distance == 0.0)
        };
        let exclusive = strict("exclusiveMaximum");
        if let Some(most) = limit("maximum").filter(|most| beyond(most, exclusive, 1.0)) {
            self.invalid(
                value,
                &format!("should be less than {}{most}", if exclusive { "" } else { "or equal to " }),
            );
        }
        let exclusive = strict("exclusiveMinimum");
        if let Some(least) = limit("minimum").filter(|least| beyond(least, exclusive, -1.0)) {
            self.invalid(
                value,
                &format!("should be greater than {}{least}", if exclusive { "" } else { "or equal to " }),
            );
        }
        if let Some(factor) = limit("multipleOf")
            && factor.as_f64().is_some_and(|factor| factor > 0.0 && (number / factor).fract() != 0.0)
        {
            self.invalid(value, &format!("should be a multiple of {factor}"));
        }
    }

    fn one_of_those(&mut self, value: &Value, schema: &Schema) {
        let Some(allowed) = schema.get("enum").and_then(Value::as_array) else { return };
        if self.take(allowed.iter().map(limits::steps).sum::<usize>() / 4) && !allowed.contains(value) {
            let text = |value: &Value| value.as_str().map_or_else(|| quoted(value), quoted);
            let allowed: Vec<String> = allowed.iter().take(limits::CAUSES).map(text).collect();
            self.take(allowed.len());
            self.add(Problem::Unsupported(shown(value), allowed));
        }
    }

    /// `allOf`, `anyOf`, `oneOf`, `not`.
    fn combined(&mut self, value: &Value, schema: &Schema) {
        let fits = |check: &mut Self, schema: &Value| {
            let mut inner = Check { path: Vec::new(), found: Vec::new(), most: 1, ..*check };
            inner.value(value, None, schema);
            check.steps = inner.steps;
            inner.found.is_empty()
        };
        let several = |name: &str| schema.get(name).and_then(Value::as_array);
        for schema in several("allOf").into_iter().flatten() {
            self.value(value, None, schema);
        }
        if several("anyOf").is_some_and(|schemas| !schemas.iter().any(|schema| fits(self, schema))) {
            self.invalid(value, "must validate at least one schema (anyOf)");
        }
        if several("oneOf")
            .is_some_and(|schemas| schemas.iter().filter(|schema| fits(self, schema)).count() != 1)
        {
            self.invalid(value, "must validate one and only one schema (oneOf)");
        }
        if schema.get("not").is_some_and(|schema| fits(self, schema)) {
            self.invalid(value, "must not validate the schema (not)");
        }
    }
}
