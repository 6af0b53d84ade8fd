//! `string.format` and the named format validators. Upstream: cel-go's `ext.Strings` and
//! `k8s.io/apiserver/pkg/cel/library` (`Format`).

use std::fmt::Write;

use skiff_apimachinery::validation;

use super::basic::double_text;
use super::{Function, method, plain, span_text, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::{Key, Value};

/// Returns the problems of a string.
type Validator = fn(&str) -> Vec<String>;

const FORMATS: [(&str, Validator); 13] = [
    ("dns1123Label", validation::dns1123_label),
    ("dns1123Subdomain", validation::dns1123_subdomain),
    ("dns1035Label", validation::dns1035_label),
    ("dns1123LabelPrefix", |text| validation::dns1123_label(&completed(text))),
    ("dns1123SubdomainPrefix", |text| validation::dns1123_subdomain(&completed(text))),
    ("dns1035LabelPrefix", |text| validation::dns1035_label(&completed(text))),
    ("qualifiedName", validation::qualified_name),
    ("labelValue", validation::label_value),
    ("uuid", |text| openapi("uuid", text, "does not match the UUID format")),
    ("byte", |text| openapi("byte", text, "invalid base64")),
    ("date", |text| openapi("date", text, "invalid date")),
    ("datetime", |text| openapi("datetime", text, "invalid datetime")),
    ("uri", |text| openapi("uri", text, &format!("parse {text:?}: invalid URI for request"))),
];

/// A prefix may end in a dash, since more follows it.
fn completed(prefix: &str) -> String {
    prefix
        .strip_suffix('-')
        .filter(|rest| !rest.is_empty())
        .map_or(prefix.to_owned(), |rest| format!("{rest}a"))
}

/// The problem of a string that does not have a format of OpenAPI.
fn openapi(format: &str, text: &str, problem: &str) -> Vec<String> {
    let is_valid = skiff_schema::validate::format::lookup(format).is_some_and(|is_valid| is_valid(text));
    if is_valid { Vec::new() } else { vec![problem.to_owned()] }
}

macro_rules! named {
    ($($function:literal $at:literal),*) => {
        &[
            plain("format.named", 1, |values, _| {
                let name = text(values, 0)?;
                let found = FORMATS.iter().find(|(known, ..)| *known == &**name);
                Ok(found.map_or(Value::Optional(None), |(name, ..)| Value::some(Value::Format(name))))
            }),
            method("validate", 1, validate),
            $(plain($function, 0, |_, _| Ok(Value::Format(FORMATS[$at].0))),)*
        ]
    };
}

pub(super) const FUNCTIONS: &[Function] = named![
    "format.dns1123Label" 0,
    "format.dns1123Subdomain" 1,
    "format.dns1035Label" 2,
    "format.dns1123LabelPrefix" 3,
    "format.dns1123SubdomainPrefix" 4,
    "format.dns1035LabelPrefix" 5,
    "format.qualifiedName" 6,
    "format.labelValue" 7,
    "format.uuid" 8,
    "format.byte" 9,
    "format.date" 10,
    "format.datetime" 11,
    "format.uri" 12
];

/// What is wrong with a text, if anything is.
fn validate<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let Value::Format(name) = &values[0] else { return Err(Fault::no_overload()) };
    let (_, validator) = FORMATS.iter().find(|(known, _)| known == name).ok_or_else(Fault::no_overload)?;
    let text = text(values, 1)?;
    // The problems repeat the rules of the format.
    budget.pay_bytes(text.len().saturating_mul(8) + 512)?;
    let problems = validator(text);
    if problems.is_empty() {
        return Ok(Value::Optional(None));
    }
    Ok(Value::some(Value::list(problems.into_iter().map(|problem| Value::Text(problem.into())).collect())))
}

/// `"%s has %d".format([name, count])`.
pub(super) fn fill<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let pattern = text(values, 0)?;
    let mut arguments = values[1].elements(budget)?.into_iter();
    let mut filled = String::new();
    let mut rest = &**pattern;
    while let Some(at) = rest.find('%') {
        filled.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            filled.push('%');
            rest = after;
            continue;
        }
        let digits = rest
            .strip_prefix('.')
            .map_or(0, |rest| 1 + rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
        let precision =
            rest[..digits].trim_start_matches('.').parse::<usize>().ok().map(|digits| digits.min(100));
        let clause =
            rest[digits..].chars().next().ok_or_else(|| Fault::new("could not parse formatting clause"))?;
        rest = &rest[digits + clause.len_utf8()..];
        let argument = arguments.next().ok_or_else(|| Fault::new("index out of range"))?;
        let before = filled.len();
        fill_one(&mut filled, clause, precision, &argument, budget)?;
        budget.pay_bytes(filled.len() - before)?;
    }
    filled.push_str(rest);
    budget.pay_bytes(pattern.len())?;
    Ok(Value::Text(filled.into()))
}

fn fill_one(
    out: &mut String,
    clause: char,
    precision: Option<usize>,
    value: &Value<'_>,
    budget: &Budget,
) -> Result<(), Fault> {
    let wrong = || Fault::new(format!("%{clause} cannot be used with a {}", value.type_name()));
    let digits = precision.unwrap_or(6);
    // Writing into a text never fails.
    let _ = match (clause, value) {
        ('s', value) => return show(out, value, budget),
        ('d', Value::Int(number)) => write!(out, "{number}"),
        ('d', Value::Uint(number)) => write!(out, "{number}"),
        ('f', Value::Double(number)) => write!(out, "{number:.digits$}"),
        ('f', Value::Int(number)) => write!(out, "{:.digits$}", *number as f64),
        ('e', Value::Double(number)) => {
            let text = format!("{number:.digits$e}");
            let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
            let sign = if exponent.starts_with('-') { '-' } else { '+' };
            write!(out, "{digits}e{sign}{:0>2}", exponent.trim_start_matches('-'))
        }
        ('b', Value::Bool(value)) => write!(out, "{}", u8::from(*value)),
        ('b' | 'o' | 'x' | 'X', Value::Int(number)) => {
            let sign = if *number < 0 { "-" } else { "" };
            let size = number.unsigned_abs();
            out.push_str(sign);
            return in_base(out, clause, size).ok_or_else(wrong);
        }
        ('b' | 'o' | 'x' | 'X', Value::Uint(number)) => {
            return in_base(out, clause, *number).ok_or_else(wrong);
        }
        ('x' | 'X', Value::Text(text)) => {
            let hex: String = text.bytes().map(|byte| format!("{byte:02x}")).collect();
            out.push_str(&if clause == 'X' { hex.to_uppercase() } else { hex });
            Ok(())
        }
        _ => return Err(wrong()),
    };
    Ok(())
}

fn in_base(out: &mut String, clause: char, number: u64) -> Option<()> {
    match clause {
        'b' => write!(out, "{number:b}"),
        'o' => write!(out, "{number:o}"),
        'x' => write!(out, "{number:x}"),
        _ => write!(out, "{number:X}"),
    }
    .ok()
}

/// A value as `%s` shows it.
fn show(out: &mut String, value: &Value<'_>, budget: &Budget) -> Result<(), Fault> {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Int(number) => out.push_str(&number.to_string()),
        Value::Uint(number) => out.push_str(&number.to_string()),
        Value::Double(number) => out.push_str(&double_text(*number)),
        Value::Text(text) => {
            budget.pay_bytes(text.len())?;
            out.push_str(text);
        }
        Value::Bytes(bytes) => {
            budget.pay_bytes(3 * bytes.len())?;
            out.push_str(&String::from_utf8_lossy(bytes));
        }
        Value::Time(time) => out.push_str(&time.to_rfc3339_opts(chrono::SecondsFormat::AutoSi, true)),
        Value::Span(span) => out.push_str(&span_text(*span)),
        Value::Type(name) => out.push_str(name),
        _ if value.type_name() == "list" => {
            out.push('[');
            for (at, element) in value.elements(budget)?.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                show(out, element, budget)?;
            }
            out.push(']');
        }
        _ if value.type_name() == "map" => {
            out.push('{');
            for (at, (key, value)) in value.entries(budget)?.iter().enumerate() {
                out.push_str(if at > 0 { ", " } else { "" });
                show(out, &Key::value(key), budget)?;
                out.push_str(": ");
                show(out, value, budget)?;
            }
            out.push('}');
        }
        _ => {
            return Err(Fault::new(format!(
                "string clause can only be used on values convertible to string, not a {}",
                value.type_name()
            )));
        }
    }
    Ok(())
}
