//! The functions of templates: Go's predefined ones, and K3s's `templateFuncs`.

use serde_json::Value;

use super::{MAX_OUTPUT, Problem};

pub(super) fn is_true(value: &Value) -> bool {
    match value {
        Value::Bool(flag) => *flag,
        Value::Number(number) => number.as_i64() != Some(0),
        other => length(other).is_some_and(|length| length > 0),
    }
}

fn length(value: &Value) -> Option<usize> {
    match value {
        Value::String(text) => Some(text.len()),
        Value::Array(items) => Some(items.len()),
        Value::Object(entries) => Some(entries.len()),
        _ => None,
    }
}

pub(super) fn print(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

pub(super) fn call(name: &str, arguments: &[Value]) -> Result<Value, Problem> {
    let only = arguments.first().filter(|_| arguments.len() == 1);
    let several = arguments.split_first().filter(|(_, others)| !others.is_empty());
    let printed = || arguments.iter().map(print).collect::<Vec<_>>();
    let result: Option<Value> = match name {
        "and" => arguments.iter().find(|value| !is_true(value)).or(arguments.last()).cloned(),
        "or" => arguments.iter().find(|value| is_true(value)).or(arguments.last()).cloned(),
        "not" => only.map(|value| (!is_true(value)).into()),
        "eq" => several.map(|(first, others)| equals_any(first, others).into()),
        "ne" => several.map(|(first, others)| (!equals_any(first, others)).into()),
        "len" => only.and_then(length).map(Value::from),
        "index" => several.map(|(first, keys)| keys.iter().fold(first, index).clone()),
        "print" => Some(printed().concat().into()),
        "printf" => arguments.split_first().and_then(|(format, values)| printf(format.as_str()?, values)),
        // It removes the scheme of a named pipe, and only on Windows.
        "deschemify" => only.cloned(),
        "toJson" => only.map(|value| value.to_string().into()),
        "filepathjoin" => Some(printed().join("/").into()),
        _ => return Err(Problem::Undefined("function", name.to_owned())),
    };
    match result {
        Some(value) if length(&value).is_some_and(|length| length > MAX_OUTPUT) => Err(Problem::TooLarge),
        result => result.ok_or_else(|| Problem::Arguments(name.to_owned())),
    }
}

/// A missing key of a map is the empty string.
fn equals_any(first: &Value, others: &[Value]) -> bool {
    let is_empty = |value: &Value| value.is_null() || value.as_str() == Some("");
    others.iter().any(|other| other == first || (is_empty(other) && is_empty(first)))
}

fn index<'a>(value: &'a Value, key: &Value) -> &'a Value {
    match key.as_u64().and_then(|at| usize::try_from(at).ok()) {
        Some(at) => &value[at],
        None => &value[print(key)],
    }
}

fn printf(format: &str, values: &[Value]) -> Option<Value> {
    let (mut text, mut format, mut values) = (String::new(), format.chars(), values.iter().map(print));
    while let Some(next) = format.next() {
        if next != '%' {
            text.push(next);
            continue;
        }
        match format.next()? {
            '%' => text.push('%'),
            'q' => text += &Value::from(values.next()?).to_string(),
            's' | 'v' | 'd' | 't' => text += &values.next()?,
            _ => return None,
        }
    }
    values.next().is_none().then(|| text.into())
}
