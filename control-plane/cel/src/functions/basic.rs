//! Size, type and conversion functions from cel-spec's standard definitions. Upstream: cel-go's
//! `common/stdlib`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use chrono::{DateTime, SecondsFormat};

use super::{Function, made, method, parse_span, plain, span_text, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::{Text, Value};

pub(super) const FUNCTIONS: &[Function] = &[
    plain("size", 1, size),
    method("size", 0, size),
    plain("type", 1, |values, _| Ok(Value::Type(values[0].type_name()))),
    plain("dyn", 1, |values, _| Ok(values[0].clone())),
    plain("int", 1, int),
    plain("uint", 1, uint),
    plain("double", 1, double),
    plain("bool", 1, bool),
    plain("string", 1, string),
    plain("bytes", 1, bytes),
    plain("base64.encode", 1, encode),
    plain("base64.decode", 1, decode),
];

fn size<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let size = match &values[0] {
        Value::Text(text) => {
            budget.pay_bytes(text.len())?;
            text.chars().count()
        }
        Value::Bytes(bytes) => bytes.len(),
        other => other.len().ok_or_else(Fault::no_overload)?,
    };
    Ok(Value::Int(size as i64))
}

fn int<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let number = match &values[0] {
        Value::Int(number) => Some(*number),
        Value::Uint(number) => i64::try_from(*number).ok(),
        // The largest numbers are not all there are as such.
        Value::Double(number) => (number.abs() < 9.2e18).then_some(*number as i64),
        Value::Text(text) => return text.parse().map(Value::Int).map_err(|_| conversion(text, "int")),
        Value::Time(time) => Some(time.timestamp()),
        Value::Span(span) => span.num_nanoseconds(),
        _ => return Err(Fault::no_overload()),
    };
    number.map(Value::Int).ok_or_else(Fault::overflow)
}

fn uint<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let number = match &values[0] {
        Value::Int(number) => u64::try_from(*number).ok(),
        Value::Uint(number) => Some(*number),
        Value::Double(number) => (0.0..1.8e19).contains(number).then_some(*number as u64),
        Value::Text(text) => return text.parse().map(Value::Uint).map_err(|_| conversion(text, "uint")),
        _ => return Err(Fault::no_overload()),
    };
    number.map(Value::Uint).ok_or_else(Fault::overflow)
}

fn double<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Int(number) => Ok(Value::Double(*number as f64)),
        Value::Uint(number) => Ok(Value::Double(*number as f64)),
        Value::Double(number) => Ok(Value::Double(*number)),
        Value::Text(text) => text.parse().map(Value::Double).map_err(|_| conversion(text, "double")),
        _ => Err(Fault::no_overload()),
    }
}

fn bool<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Bool(value) => Ok(Value::Bool(*value)),
        Value::Text(text) => match &**text {
            "true" | "True" | "TRUE" | "t" | "1" => Ok(Value::Bool(true)),
            "false" | "False" | "FALSE" | "f" | "0" => Ok(Value::Bool(false)),
            _ => Err(conversion(text, "bool")),
        },
        _ => Err(Fault::no_overload()),
    }
}

fn conversion(text: &str, kind: &str) -> Fault {
    let shown: String = text.chars().take(64).collect();
    Fault::new(format!("type conversion error from 'string' to '{kind}': {shown:?}"))
}

fn string<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let text = match &values[0] {
        text @ Value::Text(_) => return Ok(text.clone()),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => double_text(*number),
        Value::Bytes(bytes) => String::from_utf8(bytes.to_vec()).map_err(|_| Fault::new("invalid UTF-8"))?,
        Value::Time(time) => time.to_rfc3339_opts(SecondsFormat::AutoSi, true),
        Value::Span(span) => span_text(*span),
        Value::Quantity(quantity) => quantity.to_string(),
        Value::Ip(address) => address.to_string(),
        Value::Cidr(network) => network.to_string(),
        Value::Url(url) => url.text().to_owned(),
        Value::Semver(version) => version.to_string(),
        _ => return Err(Fault::no_overload()),
    };
    made(text, budget)
}

/// A number as Go writes it: short, and with an exponent where it is very large or small.
pub(super) fn double_text(number: f64) -> String {
    let size = number.abs();
    if size != 0.0 && number.is_finite() && !(1e-4..1e21).contains(&size) {
        let text = format!("{number:e}");
        let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let sign = if exponent.starts_with('-') { '-' } else { '+' };
        return format!("{digits}e{sign}{:0>2}", exponent.trim_start_matches('-'));
    }
    match number {
        _ if number.is_nan() => "NaN".to_owned(),
        f64::INFINITY => "+Inf".to_owned(),
        f64::NEG_INFINITY => "-Inf".to_owned(),
        _ => number.to_string(),
    }
}

fn bytes<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Bytes(bytes) => Ok(Value::Bytes(bytes.clone())),
        Value::Text(text) => {
            budget.pay_bytes(text.len())?;
            Ok(Value::Bytes(Arc::from(text.as_bytes())))
        }
        _ => Err(Fault::no_overload()),
    }
}

fn encode<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let Value::Bytes(bytes) = &values[0] else { return Err(Fault::no_overload()) };
    made(STANDARD.encode(bytes), budget)
}

fn decode<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let encoded = text(values, 0)?;
    budget.pay_bytes(encoded.len())?;
    let decoded = STANDARD.decode(encoded.as_bytes()).or_else(|_| STANDARD_NO_PAD.decode(encoded.as_bytes()));
    decoded.map(|bytes| Value::Bytes(bytes.into())).map_err(|_| Fault::new("illegal base64 data"))
}

/// A text with a moment in it.
pub(super) fn moment<'a>(text: &Text<'_>) -> Result<Value<'a>, Fault> {
    DateTime::parse_from_rfc3339(text)
        .map(Value::Time)
        .map_err(|_| conversion(text, "google.protobuf.Timestamp"))
}

/// A text with a length of time in it.
pub(super) fn length_of_time<'a>(text: &Text<'_>) -> Result<Value<'a>, Fault> {
    parse_span(text).map(Value::Span).ok_or_else(|| conversion(text, "google.protobuf.Duration"))
}
