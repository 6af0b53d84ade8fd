//! Arithmetic operators and the `math` extension. Upstream: cel-go's `common/types` and `ext.Math`.

use std::collections::HashMap;
use std::sync::Arc;

use super::{Function, made, plain};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::syntax::Operator;
use crate::value::{Value, compare, identity};

pub(super) const FUNCTIONS: &[Function] = &[
    plain("math.greatest", 1, |values, budget| extreme(values, budget, true)).or(15),
    plain("math.least", 1, |values, budget| extreme(values, budget, false)).or(15),
    plain("math.abs", 1, abs),
    plain("math.ceil", 1, |values, _| round(values, f64::ceil)),
    plain("math.floor", 1, |values, _| round(values, f64::floor)),
    plain("math.round", 1, |values, _| round(values, f64::round)),
    plain("math.trunc", 1, |values, _| round(values, f64::trunc)),
];

/// What an operator makes of two values.
pub(crate) fn arithmetic<'a>(
    operator: Operator,
    left: &Value<'a>,
    right: &Value<'a>,
    budget: &Budget,
) -> Result<Value<'a>, Fault> {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) => whole(operator, *left, *right),
        (Value::Uint(left), Value::Uint(right)) => unsigned(operator, *left, *right),
        (Value::Double(left), Value::Double(right)) => double(operator, *left, *right),
        (Value::Text(left), Value::Text(right)) if operator == Operator::Add => {
            made([&**left, &**right].concat(), budget)
        }
        (Value::Bytes(left), Value::Bytes(right)) if operator == Operator::Add => {
            budget.pay_bytes(left.len() + right.len())?;
            Ok(Value::Bytes([&left[..], &right[..]].concat().into()))
        }
        _ if operator == Operator::Add && left.type_name() == "list" => join(left, right, budget),
        _ => super::time::arithmetic(operator, left, right),
    }
}

fn checked(value: Option<i64>) -> Result<Value<'static>, Fault> {
    value.map(Value::Int).ok_or_else(Fault::overflow)
}

fn whole(operator: Operator, left: i64, right: i64) -> Result<Value<'static>, Fault> {
    match operator {
        Operator::Add => checked(left.checked_add(right)),
        Operator::Subtract => checked(left.checked_sub(right)),
        Operator::Multiply => checked(left.checked_mul(right)),
        Operator::Divide if right == 0 => Err(Fault::new("division by zero")),
        Operator::Divide => checked(left.checked_div(right)),
        Operator::Remainder if right == 0 => Err(Fault::new("modulus by zero")),
        Operator::Remainder => checked(left.checked_rem(right)),
        _ => Err(Fault::no_overload()),
    }
}

fn unsigned(operator: Operator, left: u64, right: u64) -> Result<Value<'static>, Fault> {
    let value = match operator {
        Operator::Add => left.checked_add(right),
        Operator::Subtract => left.checked_sub(right),
        Operator::Multiply => left.checked_mul(right),
        Operator::Divide if right == 0 => return Err(Fault::new("division by zero")),
        Operator::Divide => left.checked_div(right),
        Operator::Remainder if right == 0 => return Err(Fault::new("modulus by zero")),
        Operator::Remainder => left.checked_rem(right),
        _ => return Err(Fault::no_overload()),
    };
    value.map(Value::Uint).ok_or_else(Fault::overflow)
}

fn double(operator: Operator, left: f64, right: f64) -> Result<Value<'static>, Fault> {
    Ok(Value::Double(match operator {
        Operator::Add => left + right,
        Operator::Subtract => left - right,
        Operator::Multiply => left * right,
        Operator::Divide => left / right,
        _ => return Err(Fault::no_overload()),
    }))
}

/// Two lists as one; of sets each element once.
fn join<'a>(left: &Value<'a>, right: &Value<'a>, budget: &Budget) -> Result<Value<'a>, Fault> {
    budget.pay_list(left.len().unwrap_or(0) + right.len().unwrap_or(0))?;
    let mut elements = left.elements(budget)?;
    let Some(keys) = left.list_keys() else {
        elements.extend(right.elements(budget)?);
        return Ok(Value::list(elements));
    };
    // Sets are united, and map lists merged by their keys.
    let mut indexes = HashMap::new();
    for (index, element) in elements.iter().enumerate() {
        indexes.insert(identity(element, keys, budget)?, index);
    }
    for element in right.elements(budget)? {
        let index = *indexes.entry(identity(&element, keys, budget)?).or_insert(elements.len());
        match elements.get_mut(index) {
            Some(existing) => *existing = element,
            None => elements.push(element),
        }
    }
    Ok(Value::List(Arc::new(elements)))
}

fn extreme<'a>(values: &[Value<'a>], budget: &Budget, greatest: bool) -> Result<Value<'a>, Fault> {
    let all = match values {
        [list] if list.type_name() == "list" => list.elements(budget)?,
        numbers => numbers.to_vec(),
    };
    let mut all = all.into_iter();
    let mut best = all.next().ok_or_else(|| Fault::new("math.@max(list) argument must not be empty"))?;
    crate::value::number(&best).ok_or_else(Fault::no_overload)?;
    for number in all {
        if compare(&number, &best, budget)?.is_gt() == greatest {
            best = number;
        }
    }
    Ok(best)
}

fn abs<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Int(number) => checked(number.checked_abs()),
        Value::Uint(number) => Ok(Value::Uint(*number)),
        Value::Double(number) => Ok(Value::Double(number.abs())),
        _ => Err(Fault::no_overload()),
    }
}

fn round<'a>(values: &[Value<'a>], round: fn(f64) -> f64) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Double(number) => Ok(Value::Double(round(*number))),
        _ => Err(Fault::no_overload()),
    }
}
