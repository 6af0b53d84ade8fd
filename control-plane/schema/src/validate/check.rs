//! Recursively validates values against their schema. Upstream:
//! `k8s.io/kube-openapi/pkg/validation/validate`.

use super::{Elements, Invalid, Node, Problem, format, number};
use regex::Regex;
use serde_json::{Map, Value};
use skiff_apimachinery::field::Path;
use skiff_apimachinery::limits::{self, Meter, quoted};
use std::collections::HashMap;
use std::fmt::Display;

pub(super) struct Check<'a> {
    patterns: &'a HashMap<String, Regex>,
    /// Where validation began. Fields start with it; messages do not.
    root: &'a Path,
    /// With its separators: `spec`, `.ports`, `[0]`.
    path: Vec<String>,
    found: Vec<Invalid>,
    /// The checks that applied. Of failed alternatives, the one with the most is reported. Upstream: `MatchCount`.
    matches: usize,
    /// A schema's size multiplies with an object's.
    steps: usize,
}

/// The outcome of one schema of `allOf`, `anyOf`, `oneOf` or `not`.
struct Alternative {
    found: Vec<Invalid>,
    matches: usize,
}

/// A value as a problem keeps it.
fn shown(value: &Value) -> Value {
    match Meter::new(limits::DEPTH, limits::CAUSES, limits::QUOTE_BYTES).value(value, 0) {
        Ok(()) => value.clone(),
        Err(_) => value.as_str().map_or_else(|| quoted(value), quoted).into(),
    }
}

/// The limit that a keyword sets on a count.
fn limit(schema: Node<'_>, keyword: &str) -> Option<u64> {
    schema.integer(keyword).map(|limit| limit.max(0).unsigned_abs())
}

/// Whether two values differ at most in the order of lists of type `map`.
fn is_equivalent(value: &Value, old: &Value, schema: Node<'_>) -> bool {
    let is_same = |value: &Value, old: Option<&Value>, schema: Option<Node<'_>>| {
        old.is_some_and(|old| schema.map_or_else(|| value == old, |schema| is_equivalent(value, old, schema)))
    };
    match (value, old, schema.0.as_object().and_then(|schema| Elements::by_keys(old, schema))) {
        (Value::Object(fields), Value::Object(old), _) => {
            fields.len() == old.len()
                && fields.iter().all(|(name, value)| is_same(value, old.get(name), schema.field(name)))
        }
        (Value::Array(items), Value::Array(old), Some(by_keys)) => {
            items.len() == old.len()
                && items.iter().all(|item| is_same(item, by_keys.like(item), schema.items()))
        }
        _ => value == old,
    }
}

impl<'a> Check<'a> {
    pub(super) fn run(
        patterns: &'a HashMap<String, Regex>,
        value: &Value,
        old: Option<&Value>,
        schema: Node<'_>,
        root: &'a Path,
    ) -> Vec<Invalid> {
        let mut check = Check { patterns, root, path: Vec::new(), found: Vec::new(), matches: 0, steps: 0 };
        check.value(value, old, schema);
        // The old object was converted to the request's version, so these never seem to change.
        for name in ["apiVersion", "kind"] {
            if let Some((value, schema)) = value.get(name).zip(schema.property(name))
                && old.is_some()
                && root.to_string().is_empty()
            {
                check.below(name, |check| check.value(value, None, schema));
            }
        }
        if check.steps > limits::VALIDATION_STEPS {
            let detail = format!("validation exceeded the limit of {} steps", limits::VALIDATION_STEPS);
            return vec![Invalid { field: check.field(""), problem: Problem::Value(Value::Null, detail) }];
        }
        check.found
    }

    /// Counts steps; false where there is no use in taking them.
    fn take(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        self.steps <= limits::VALIDATION_STEPS && self.found.len() < limits::CAUSES
    }

    fn place(&self) -> String {
        quoted(self.path.concat())
    }

    fn field(&self, place: &str) -> String {
        let field = if place.is_empty() { self.root.to_string() } else { self.root.child(place).to_string() };
        if field.is_empty() { "<nil>".into() } else { field }
    }

    fn push(&mut self, invalid: Invalid) {
        if self.take(20 + self.found.len()) && !self.found.contains(&invalid) {
            self.found.push(invalid);
        }
    }

    fn add(&mut self, problem: Problem) {
        self.push(Invalid { field: self.field(&self.place()), problem });
    }

    /// Adds an invalid value; `detail` is given its place.
    pub(super) fn add_value(&mut self, value: &Value, detail: impl FnOnce(&str) -> String) {
        self.add(Problem::Value(shown(value), detail(&self.place())));
    }

    /// Adds an error that names its place only in its detail.
    pub(super) fn add_to_root(&mut self, detail: impl FnOnce(&str) -> String) {
        self.push(Invalid {
            field: self.field(""),
            problem: Problem::Value("".into(), detail(&self.place())),
        });
    }

    pub(super) fn invalid(&mut self, value: &Value, detail: impl Display) {
        self.add_value(value, |place| format!("{place} in body {detail}"));
    }

    fn below(&mut self, name: &str, run: impl FnOnce(&mut Self)) {
        let dot = if self.path.is_empty() { "" } else { "." };
        self.path.push(quoted(format_args!("{dot}{name}")));
        run(self);
        self.path.pop();
    }

    /// Checks a value, unless it equals the old one.
    fn value(&mut self, value: &Value, old: Option<&Value>, schema: Node<'_>) {
        if !self.take(2) || old == Some(value) {
            return;
        }
        let found_before = self.found.len();
        let type_ = if schema.is_int_or_string() { "" } else { schema.type_() };
        let format =
            schema.text("format").filter(|format| format::is_recognized(type_, format)).unwrap_or_default();
        self.check_type(value, schema, format);
        if !value.is_null() {
            self.matches += if value.is_number() || value.is_array() { 6 } else { 5 };
            self.junctors(value, schema);
        }
        match value {
            Value::String(text) => self.text(text, schema, format),
            Value::Number(_) => self.number(value, schema, format),
            Value::Array(items) => self.list(items, old, schema),
            _ => {}
        }
        self.enumeration(value, schema);
        if let Value::Object(fields) = value {
            self.object(fields, old, schema);
        }
        if self.found.len() > found_before && old.is_some_and(|old| is_equivalent(value, old, schema)) {
            self.found.truncate(found_before);
        }
    }

    fn check_type(&mut self, value: &Value, schema: Node<'_>, format: &str) {
        let wanted = if schema.is_int_or_string() { "integer,string" } else { schema.type_() };
        if wanted.is_empty() && (format.is_empty() || value.is_null()) {
            return;
        }
        let allows = |type_: &str| wanted.split(',').any(|wanted| wanted == type_);
        let is_numeric = allows("integer") || allows("number");
        let (found, found_format, also_fits) = match value {
            Value::Null => ("null", None, schema.flag("nullable")),
            Value::Bool(_) => ("boolean", Some(""), false),
            Value::Object(_) => ("object", Some(""), false),
            // Upstream leaves these to the check of the format, which ignores a list.
            Value::String(_) => ("string", None, !format.is_empty() && !is_numeric),
            Value::Array(_) => ("array", None, !format.is_empty() && !is_numeric),
            Value::Number(number) if number.is_i64() => ("integer", Some("int64"), is_numeric),
            Value::Number(number) => {
                ("number", Some("float64"), is_numeric && number.as_f64().is_some_and(number::is_integer))
            }
        };
        self.matches += 1;
        if also_fits || allows(found) {
            self.matches += 1;
            return;
        }
        let (wanted, found) =
            found_format.filter(|_| !format.is_empty()).map_or((wanted, found), |found| (format, found));
        self.add(Problem::Type(
            found,
            format!("{} in body must be of type {wanted}: {found:?}", self.place()),
        ));
    }

    fn object(&mut self, fields: &Map<String, Value>, old: Option<&Value>, schema: Node<'_>) {
        self.count(
            fields.len(),
            limit(schema, "minProperties"),
            limit(schema, "maxProperties"),
            "properties",
        );
        let is_closed = schema.get("additionalProperties") == Some(&Value::Bool(false));
        for (name, value) in fields {
            if !self.take(1 + name.len() / 64) {
                return;
            }
            if let Some(schema) = schema.field(name) {
                self.below(name, |check| check.value(value, old.and_then(|old| old.get(name)), schema));
            } else if is_closed {
                let detail =
                    |place: &str| format!("{place}.{} in body is a forbidden property", quoted(name));
                self.add_value(&name.as_str().into(), detail);
            }
        }
        for name in schema.texts("required") {
            if !self.take(1 + name.len() / 64) {
                return;
            }
            if !fields.contains_key(name) {
                self.below(name, |check| check.add(Problem::Required));
            }
        }
    }

    fn list(&mut self, items: &[Value], old: Option<&Value>, schema: Node<'_>) {
        if let Some(item_schema) = schema.items() {
            // Only items that have keys can be correlated with the old ones.
            let old = old.zip(schema.0.as_object()).and_then(|(old, schema)| Elements::by_keys(old, schema));
            for (index, item) in items.iter().enumerate() {
                if !self.take(1) {
                    return;
                }
                self.path.push(format!("[{index}]"));
                self.value(item, old.as_ref().and_then(|old| old.like(item)), item_schema);
                self.path.pop();
            }
        }
        self.count(items.len(), limit(schema, "minItems"), limit(schema, "maxItems"), "items");
    }

    fn count(&mut self, count: usize, least: Option<u64>, most: Option<u64>, unit: &str) {
        let count = count as u64;
        if let Some(least) = least.filter(|least| count < *least) {
            self.invalid(&count.into(), format_args!("should have at least {least} {unit}"));
        }
        if let Some(most) = most.filter(|most| count > *most) {
            self.add(Problem::TooMany(count, most));
        }
    }

    fn text(&mut self, text: &str, schema: Node<'_>, format: &str) {
        self.take(text.len() / 64);
        let length = text.chars().count() as u64;
        if let Some(most) = limit(schema, "maxLength").filter(|most| length > *most) {
            self.add(Problem::TooLong(most));
        } else if let Some(least) = limit(schema, "minLength").filter(|least| length < *least) {
            self.invalid(&text.into(), format_args!("should be at least {least} chars long"));
        } else if let Some(pattern) = schema.text("pattern")
            && self.take(text.len().saturating_mul(1 + pattern.len() / 16) / 64 + pattern.len() / 64)
            && self.patterns.get(pattern).is_some_and(|compiled| !compiled.is_match(text))
        {
            self.invalid(&text.into(), format_args!("should match '{}'", quoted(pattern)));
        }
        if let Some(is_valid) = format::lookup(format) {
            self.matches += 1;
            if self.take((text.len() + format.len()) / 8) && !is_valid(text) {
                let detail = format!(
                    "{} in body must be of type {}: {:?}",
                    self.place(),
                    quoted(format),
                    quoted(text)
                );
                self.add(Problem::Format(quoted(text), detail));
            }
        }
    }

    fn enumeration(&mut self, value: &Value, schema: Node<'_>) {
        let allowed = schema.list("enum");
        let is_value = |allowed: &Value| match allowed {
            Value::Null => false,
            Value::Number(number) if number.is_f64() || value.is_f64() => number.as_f64() == value.as_f64(),
            allowed => allowed == value,
        };
        if !allowed.is_empty()
            && self.take(allowed.iter().map(limits::steps).sum::<usize>() / 4)
            && !allowed.iter().any(is_value)
        {
            let text = |value: &Value| value.as_str().map_or_else(|| quoted(value), quoted);
            let allowed: Vec<String> = allowed.iter().take(limits::CAUSES).map(text).collect();
            self.take(allowed.len());
            self.add(Problem::Unsupported(shown(value), allowed));
        }
    }

    /// Checks a value without reporting what is found. Nothing is ratcheted in it.
    fn alternative(&mut self, value: &Value, schema: &Value) -> Alternative {
        let outer = (std::mem::take(&mut self.found), std::mem::take(&mut self.matches));
        self.value(value, None, Node(schema));
        Alternative {
            found: std::mem::replace(&mut self.found, outer.0),
            matches: std::mem::replace(&mut self.matches, outer.1),
        }
    }

    fn merge(&mut self, alternative: Alternative) {
        self.matches += alternative.matches;
        alternative.found.into_iter().for_each(|invalid| self.push(invalid));
    }

    /// How many of the schemas a value fits, counted up to `enough`; and the first that it fits, or else the best.
    fn best(&mut self, value: &Value, schemas: &[Value], enough: usize) -> (usize, Option<Alternative>) {
        let (mut valid, mut best) = (0, None::<Alternative>);
        for schema in schemas {
            if valid == enough || !self.take(1) {
                break;
            }
            let next = self.alternative(value, schema);
            let is_valid = next.found.is_empty();
            if valid == 0 && (is_valid || best.as_ref().is_none_or(|best| next.matches > best.matches)) {
                best = Some(next);
            }
            valid += usize::from(is_valid);
        }
        (valid, best)
    }

    fn junctors(&mut self, value: &Value, schema: Node<'_>) {
        let fail = |check: &mut Self, rule: &str| check.add_to_root(|place| format!("{place:?} must {rule}"));
        if let (valid, Some(best)) = self.best(value, schema.list("anyOf"), 1) {
            if valid == 0 {
                fail(self, "validate at least one schema (anyOf)");
            }
            self.merge(best);
        }
        if let (valid, Some(best)) = self.best(value, schema.list("oneOf"), usize::MAX) {
            match valid {
                0 => fail(self, "validate one and only one schema (oneOf). Found none valid"),
                1 => {}
                _ => fail(
                    self,
                    &format!("validate one and only one schema (oneOf). Found {valid} valid alternatives"),
                ),
            }
            self.merge(best);
        }
        let (all, mut valid) = (schema.list("allOf"), 0);
        for schema in all {
            if !self.take(1) {
                return;
            }
            let next = self.alternative(value, schema);
            valid += usize::from(next.found.is_empty());
            self.merge(next);
        }
        if valid < all.len() {
            fail(
                self,
                &format!(
                    "validate all the schemas (allOf){}",
                    if valid == 0 { ". None validated" } else { "" }
                ),
            );
        }
        if schema.get("not").is_some_and(|schema| self.alternative(value, schema).found.is_empty()) {
            fail(self, "not validate the schema (not)");
        }
    }
}
