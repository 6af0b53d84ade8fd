//! Optional values. Upstream: cel-go's `cel.OptionalTypes`.

use std::sync::Arc;

use super::{Function, method, plain};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    plain("optional.none", 0, |_, _| Ok(Value::Optional(None))),
    plain("optional.of", 1, |values, _| Ok(Value::some(values[0].clone()))),
    plain("optional.ofNonZeroValue", 1, of_non_zero),
    plain("optional.unwrap", 1, unwrap),
    method("unwrapOpt", 0, unwrap),
    method("hasValue", 0, |values, _| inner(values).map(|value| Value::Bool(value.is_some()))),
    method("value", 0, value),
    method("or", 1, |values, _| match inner(values)? {
        Some(_) => Ok(values[0].clone()),
        None => inner(&values[1..]).map(|_| values[1].clone()),
    }),
    method("orValue", 1, |values, _| {
        Ok(inner(values)?.map_or_else(|| values[1].clone(), |value| Value::clone(value)))
    }),
];

fn inner<'v, 'a>(values: &'v [Value<'a>]) -> Result<Option<&'v Arc<Value<'a>>>, Fault> {
    match &values[0] {
        Value::Optional(value) => Ok(value.as_ref()),
        _ => Err(Fault::no_overload()),
    }
}

/// The value of an optional one, or a format that texts are checked by.
fn value<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    inner(values)?.map(|value| Value::clone(value)).ok_or_else(|| Fault::new("optional.none() dereference"))
}

/// The values that the optionals of a list have.
fn unwrap<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let mut present = Vec::new();
    for element in values[0].elements(budget)? {
        present.extend(inner(&[element])?.map(|value| Value::clone(value)));
    }
    Ok(Value::list(present))
}

fn of_non_zero<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    let is_zero = match &values[0] {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Optional(None) => true,
        Value::Double(number) => *number == 0.0,
        Value::Text(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::Span(span) => span.is_zero(),
        other => other.len() == Some(0),
    };
    Ok(if is_zero { Value::Optional(None) } else { Value::some(values[0].clone()) })
}
