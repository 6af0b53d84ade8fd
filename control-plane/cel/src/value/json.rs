//! Schema-guided conversion between JSON and CEL values. Upstream: `k8s.io/apiserver/pkg/cel/common`
//! (`UnstructuredToVal`).

use std::sync::{Arc, LazyLock};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, SecondsFormat, TimeDelta};
use regex::Regex;
use serde_json::Value as Json;

use super::{Key, Text, Value};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::functions::{parse_span, span_text};

impl<'a> Value<'a> {
    /// A value of an object. A schema is that of OpenAPI; without one texts stay texts.
    #[must_use]
    pub fn read(json: &'a Json, schema: Option<&'a Json>) -> Value<'a> {
        match json {
            Json::Null => Value::Null,
            Json::Bool(value) => Value::Bool(*value),
            Json::Number(number) => {
                let is_double = schema.is_some_and(|schema| schema["type"] == "number");
                match (number.as_i64(), number.as_u64()) {
                    (Some(number), _) if !is_double => Value::Int(number),
                    (_, Some(number)) if !is_double => Value::Uint(number),
                    _ => Value::Double(number.as_f64().unwrap_or(f64::NAN)),
                }
            }
            Json::String(text) => {
                let format = schema.and_then(|schema| schema["format"].as_str()).unwrap_or_default();
                formatted(text, format).unwrap_or(Value::Text(Text::Lent(text)))
            }
            Json::Array(_) | Json::Object(_) => Value::Json(json, schema),
        }
    }
}

/// A text that stands for something else.
fn formatted<'a>(text: &str, format: &str) -> Option<Value<'a>> {
    /// No time or duration is written longer.
    const LONGEST: usize = 256;
    match format {
        "date-time" | "date" | "duration" if text.len() > LONGEST => None,
        "date-time" => DateTime::parse_from_rfc3339(text).ok().map(Value::Time),
        "date" => DateTime::parse_from_rfc3339(&format!("{text}T00:00:00Z")).ok().map(Value::Time),
        "duration" => parse_span(text).or_else(|| spelled_duration(text)).map(Value::Span),
        "byte" => STANDARD.decode(text).ok().map(|bytes| Value::Bytes(Arc::from(bytes))),
        _ => None,
    }
}

/// The other form of the format `duration`: `1d`, `2 weeks 3 hours`. Upstream: `strfmt.ParseDuration`.
fn spelled_duration(text: &str) -> Option<TimeDelta> {
    const SECOND: i64 = 1_000_000_000;
    /// The abbreviations of a unit, the beginning of its name, and its nanoseconds.
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1_000),
        (&["ms"], "milli", 1_000_000),
        (&["s"], "sec", SECOND),
        (&["m"], "min", 60 * SECOND),
        (&["h", "hr"], "hour", 3_600 * SECOND),
        (&["d"], "day", 86_400 * SECOND),
        (&["w", "wk"], "week", 604_800 * SECOND),
    ];
    static TERM: LazyLock<Option<Regex>> = LazyLock::new(|| Regex::new(r"([0-9]+)\s*([A-Za-zµ]+)").ok());
    let mut total = None;
    for (_, [count, unit]) in TERM.as_ref()?.captures_iter(text).map(|term| term.extract()) {
        let unit = unit.to_ascii_lowercase();
        let known =
            UNITS.iter().find(|(short, name, _)| short.contains(&unit.as_str()) || unit.starts_with(name));
        if let Some((.., nanos)) = known {
            total = Some(count.parse::<i64>().ok()?.checked_mul(*nanos)?.checked_add(total.unwrap_or(0))?);
        }
    }
    total.map(TimeDelta::nanoseconds)
}

/// A field or an entry of an object, by the name that an expression has for it.
pub(crate) fn field<'a>(json: &'a Json, schema: Option<&'a Json>, name: &str) -> Option<Value<'a>> {
    let fields = json.as_object()?;
    let found = fields.get_key_value(name).or_else(|| fields.get_key_value(&unescaped(name)?));
    let (name, value) = found?;
    // A declared field that is null counts as absent.
    if value.is_null() && schema.is_some_and(|schema| schema["properties"].is_object()) {
        return None;
    }
    Some(Value::read(value, schema.and_then(|schema| of_field(schema, name))))
}

/// The schema of a field or an entry.
pub(crate) fn of_field<'a>(schema: &'a Json, name: &str) -> Option<&'a Json> {
    schema["properties"]
        .get(name)
        .or_else(|| schema.get("additionalProperties").filter(|rest| rest.is_object()))
}

/// The name of a field that an expression calls so.
pub(crate) fn plain_name(name: String) -> String {
    unescaped(&name).unwrap_or(name)
}

impl Value<'_> {
    /// The value as objects have it.
    ///
    /// # Errors
    /// Objects have none like it, or it is larger than the budget allows.
    pub fn to_json(&self, budget: &Budget) -> Result<Json, Fault> {
        budget.pay(1)?;
        let text = |text: &str| {
            budget.pay_bytes(text.len())?;
            Ok(Json::String(text.to_owned()))
        };
        match self {
            Value::Null => Ok(Json::Null),
            Value::Bool(value) => Ok((*value).into()),
            Value::Int(number) => Ok((*number).into()),
            Value::Uint(number) => Ok((*number).into()),
            Value::Double(number) => Ok((*number).into()),
            Value::Text(value) => text(value),
            Value::Bytes(bytes) => text(&STANDARD.encode(bytes)),
            Value::Time(time) => text(&time.to_rfc3339_opts(SecondsFormat::AutoSi, true)),
            Value::Span(span) => text(&span_text(*span)),
            Value::Json(json, _) => {
                budget.pay_bytes(weight(json))?;
                Ok((*json).clone())
            }
            Value::List(values) => values.iter().map(|value| value.to_json(budget)).collect(),
            Value::Map(entries) => {
                let mut fields = serde_json::Map::new();
                for (key, value) in entries.iter() {
                    let Key::Text(name) = key else {
                        return Err(Fault::new("field names must be strings"));
                    };
                    budget.pay_bytes(name.len())?;
                    fields.insert((**name).to_owned(), value.to_json(budget)?);
                }
                Ok(fields.into())
            }
            other => Err(Fault::new(format!("an object cannot have a value of type {}", other.type_name()))),
        }
    }
}

/// Bytes that a copy takes, about.
fn weight(json: &Json) -> usize {
    match json {
        Json::String(text) => text.len(),
        Json::Array(items) => items.iter().map(weight).sum::<usize>() + 32 * items.len(),
        Json::Object(fields) => fields.iter().map(|(name, value)| 64 + name.len() + weight(value)).sum(),
        _ => 8,
    }
}

/// Fields whose names expressions cannot have are written otherwise there: `a-b` as `a__dash__b`, and
/// `namespace` as `__namespace__`. Answers nothing for a name that is as it is.
fn unescaped(name: &str) -> Option<String> {
    const SIGNS: [(&str, &str); 4] =
        [("__underscores__", "__"), ("__dot__", "."), ("__dash__", "-"), ("__slash__", "/")];
    if !name.contains("__") {
        return None;
    }
    let keyword = name.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(keyword) = keyword.filter(|keyword| !keyword.is_empty() && !keyword.contains("__")) {
        return Some(keyword.to_owned());
    }
    let (mut plain, mut rest) = (String::new(), name);
    while let Some(next) = rest.chars().next() {
        let sign = SIGNS.iter().find(|(escaped, _)| rest.starts_with(escaped));
        match sign {
            Some((escaped, sign)) => {
                plain.push_str(sign);
                rest = &rest[escaped.len()..];
            }
            None => {
                plain.push(next);
                rest = &rest[next.len_utf8()..];
            }
        }
    }
    Some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_may_be_spelled_out() {
        assert_eq!(spelled_duration("1d"), Some(TimeDelta::days(1)));
        assert_eq!(spelled_duration("2 Weeks 3 hours"), Some(TimeDelta::hours(339)));
        assert_eq!(spelled_duration("3 years"), None);
    }

    #[test]
    fn escaped_names_are_understood() {
        for (escaped, plain) in [
            ("__namespace__", "namespace"),
            ("a__dash__b", "a-b"),
            ("example__dot__com__slash__x", "example.com/x"),
            ("a__underscores__b", "a__b"),
        ] {
            assert_eq!(unescaped(escaped).as_deref(), Some(plain));
        }
        assert_eq!(unescaped("plain_name"), None);
    }
}
