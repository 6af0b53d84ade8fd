//! Resource quantities, such as `500m` and `2Gi`. Upstream: `k8s.io/apiserver/pkg/cel/library`
//! (`Quantity`).

use skiff_schema::Quantity;

use super::{Function, method, plain, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::value::Value;

const NANO: i128 = 1_000_000_000;

pub(super) const FUNCTIONS: &[Function] = &[
    plain("quantity", 1, |values, _| {
        let text = text(values, 0)?;
        text.parse()
            .map(Value::Quantity)
            .map_err(|_| Fault::new("quantities must match the regular expression"))
    }),
    plain("isQuantity", 1, |values, _| Ok(Value::Bool(text(values, 0)?.parse::<Quantity>().is_ok()))),
    plain("sign", 1, sign),
    method("sign", 0, sign),
    method("isInteger", 0, |values, _| {
        nanos(values, 0).map(|nanos| Value::Bool(nanos % NANO == 0 && i64::try_from(nanos / NANO).is_ok()))
    }),
    method("asInteger", 0, |values, _| {
        let nanos = nanos(values, 0)?;
        let whole = i64::try_from(nanos / NANO).ok().filter(|_| nanos % NANO == 0);
        whole.map(Value::Int).ok_or_else(|| Fault::new("cannot convert value to integer"))
    }),
    method("asApproximateFloat", 0, |values, _| {
        nanos(values, 0).map(|nanos| Value::Double(nanos as f64 / 1e9))
    }),
    method("add", 1, |values, _| sum(values, i128::saturating_add)),
    method("sub", 1, |values, _| sum(values, i128::saturating_sub)),
    method("isLessThan", 1, |values, budget| compare(values, budget).map(|order| Value::Bool(order < 0))),
    method("isGreaterThan", 1, |values, budget| compare(values, budget).map(|order| Value::Bool(order > 0))),
    method("compareTo", 1, |values, budget| compare(values, budget).map(Value::Int)),
];

fn nanos(values: &[Value<'_>], at: usize) -> Result<i128, Fault> {
    match values.get(at) {
        Some(Value::Quantity(quantity)) => Ok(quantity.nanos()),
        _ => Err(Fault::no_overload()),
    }
}

/// The second may be a whole number.
fn sum<'a>(values: &[Value<'a>], sum: fn(i128, i128) -> i128) -> Result<Value<'a>, Fault> {
    let other = match values.get(1) {
        Some(Value::Int(number)) => i128::from(*number) * NANO,
        _ => nanos(values, 1)?,
    };
    Ok(Value::Quantity(Quantity::from_nanos(sum(nanos(values, 0)?, other))))
}

/// Of amounts and of versions.
fn compare(values: &[Value<'_>], budget: &Budget) -> Result<i64, Fault> {
    match &values[0] {
        Value::Quantity(_) | Value::Semver(_) => {
            Ok(crate::value::compare(&values[0], &values[1], budget)? as i64)
        }
        _ => Err(Fault::no_overload()),
    }
}

fn sign<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    nanos(values, 0).map(|nanos| Value::Int(nanos.signum() as i64))
}
