//! Equality and ordering of values. Upstream: `Equal` and `Compare` in cel-go's `common/types`.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{Key, Value};
use crate::budget::Budget;
use crate::fault::Fault;

/// A number, whichever its type.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Number {
    Whole(i128),
    Double(f64),
}

/// It as a number.
pub(crate) fn number(value: &Value<'_>) -> Option<Number> {
    match value {
        Value::Int(number) => Some(Number::Whole((*number).into())),
        Value::Uint(number) => Some(Number::Whole((*number).into())),
        Value::Double(number) => Some(Number::Double(*number)),
        _ => None,
    }
}

fn order(one: Number, other: Number) -> Option<Ordering> {
    match (one, other) {
        (Number::Whole(one), Number::Whole(other)) => Some(one.cmp(&other)),
        (Number::Double(one), Number::Double(other)) => one.partial_cmp(&other),
        (Number::Whole(one), Number::Double(other)) => (one as f64).partial_cmp(&other),
        (Number::Double(one), Number::Whole(other)) => one.partial_cmp(&(other as f64)),
    }
}

/// Whether two values are equal; such of different types are not, but for numbers.
pub(crate) fn equal<'a>(one: &Value<'a>, other: &Value<'a>, budget: &Budget) -> Result<bool, Fault> {
    budget.pay(1)?;
    if let (Some(one), Some(other)) = (number(one), number(other)) {
        return Ok(order(one, other) == Some(Ordering::Equal));
    }
    Ok(match (one, other) {
        (Value::Null, Value::Null) => true,
        (Value::Bool(one), Value::Bool(other)) => one == other,
        (Value::Text(one), Value::Text(other)) => {
            budget.pay_bytes(one.len().min(other.len()))?;
            one == other
        }
        (Value::Bytes(one), Value::Bytes(other)) => {
            budget.pay_bytes(one.len().min(other.len()))?;
            one == other
        }
        (Value::Time(one), Value::Time(other)) => one == other,
        (Value::Span(one), Value::Span(other)) => one == other,
        (Value::Type(one), Value::Type(other)) => one == other,
        (Value::Quantity(one), Value::Quantity(other)) => one.nanos() == other.nanos(),
        (Value::Ip(one), Value::Ip(other)) => one == other,
        (Value::Cidr(one), Value::Cidr(other)) => one == other,
        (Value::Url(url), Value::Url(other)) => {
            budget.pay(one.weight())?;
            url == other
        }
        (Value::Semver(_), Value::Semver(_)) => compare(one, other, budget)?.is_eq(),
        (Value::Format(one), Value::Format(other)) => one == other,
        (Value::Optional(one), Value::Optional(other)) => match (one, other) {
            (Some(one), Some(other)) => equal(one, other, budget)?,
            (one, other) => one.is_none() && other.is_none(),
        },
        _ => return equal_many(one, other, budget),
    })
}

/// The same of lists and maps.
fn equal_many<'a>(one: &Value<'a>, other: &Value<'a>, budget: &Budget) -> Result<bool, Fault> {
    if one.type_name() != other.type_name() || one.len() != other.len() || one.len().is_none() {
        return Ok(false);
    }
    if one.type_name() == "list" {
        let (ones, others) = (one.elements(budget)?, other.elements(budget)?);
        if let Some(keys) = one.list_keys() {
            let others: BTreeMap<_, _> = others
                .iter()
                .map(|other| Ok((identity(other, keys, budget)?, other)))
                .collect::<Result<_, Fault>>()?;
            for one in &ones {
                match others.get(&identity(one, keys, budget)?) {
                    Some(other) if equal(one, other, budget)? => {}
                    _ => return Ok(false),
                }
            }
            return Ok(true);
        }
        for (one, other) in ones.iter().zip(&others) {
            if !equal(one, other, budget)? {
                return Ok(false);
            }
        }
        return Ok(true);
    }
    for (key, value) in one.entries(budget)? {
        budget.pay(key.value().weight())?;
        match other.get(&key) {
            Some(there) if equal(&value, &there, budget)? => {}
            _ => return Ok(false),
        }
    }
    Ok(true)
}

/// What identifies an element of a set, or of a map list with these key fields.
pub(crate) fn identity(element: &Value<'_>, keys: &[Json], budget: &Budget) -> Result<String, Fault> {
    let text = |value: &Value<'_>| match value {
        Value::Time(time) => Ok(time.to_utc().to_string()),
        Value::Double(number) => Ok(number.to_string()),
        other => other.to_json(budget).map(|json| json.to_string()),
    };
    if keys.is_empty() {
        return text(element);
    }
    let mut identity = String::new();
    for key in keys.iter().filter_map(Json::as_str) {
        budget.pay_bytes(key.len())?;
        identity += &text(&element.get(&Key::Text(key.to_owned().into())).unwrap_or(Value::Null))?;
        identity.push(',');
    }
    Ok(identity)
}

fn is_among<'a>(value: &Value<'a>, all: &[Value<'a>], budget: &Budget) -> Result<bool, Fault> {
    for other in all {
        if equal(value, other, budget)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a list has an element, or a map a key.
pub(crate) fn is_in<'a>(value: &Value<'a>, all: &Value<'a>, budget: &Budget) -> Result<bool, Fault> {
    match all.type_name() {
        "list" => is_among(value, &all.elements(budget)?, budget),
        "map" => {
            let found = value.key().and_then(|key| all.get(&key));
            budget.pay(value.weight() + found.as_ref().map_or(0, Value::decoded_bytes) / 8)?;
            Ok(found.is_some())
        }
        _ => Err(Fault::no_overload()),
    }
}

/// Which of two values comes first.
pub(crate) fn compare(one: &Value<'_>, other: &Value<'_>, budget: &Budget) -> Result<Ordering, Fault> {
    budget.pay(1)?;
    if let (Some(one), Some(other)) = (number(one), number(other)) {
        return order(one, other).ok_or_else(|| Fault::new("NaN values cannot be ordered"));
    }
    Ok(match (one, other) {
        (Value::Bool(one), Value::Bool(other)) => one.cmp(other),
        (Value::Text(one), Value::Text(other)) => {
            budget.pay_bytes(one.len().min(other.len()))?;
            one.cmp(other)
        }
        (Value::Bytes(one), Value::Bytes(other)) => {
            budget.pay_bytes(one.len().min(other.len()))?;
            one.cmp(other)
        }
        (Value::Time(one), Value::Time(other)) => one.cmp(other),
        (Value::Span(one), Value::Span(other)) => one.cmp(other),
        (Value::Quantity(one), Value::Quantity(other)) => one.nanos().cmp(&other.nanos()),
        (Value::Semver(version), Value::Semver(other)) => {
            budget.pay(one.weight())?;
            version.cmp_precedence(other)
        }
        _ => return Err(Fault::no_overload()),
    })
}

/// A value that was read out of an object, once its decoding is paid for.
fn paid<'a>(value: Value<'a>, budget: &Budget) -> Result<Value<'a>, Fault> {
    budget.pay(value.decoded_bytes() / 8).map(|()| value)
}

impl<'a> Value<'a> {
    /// How many elements or entries it has; nothing where it has none of either.
    pub(crate) fn len(&self) -> Option<usize> {
        match self {
            Value::List(values) => Some(values.len()),
            Value::Map(entries) => Some(entries.len()),
            Value::Json(Json::Array(values), _) => Some(values.len()),
            Value::Json(Json::Object(fields), _) => Some(fields.len()),
            _ => None,
        }
    }

    /// The key fields of a map list, and none of a set. None for a list whose order matters.
    pub(crate) fn list_keys(&self) -> Option<&'a [Json]> {
        let Value::Json(_, Some(schema)) = self else { return None };
        match schema["x-kubernetes-list-type"].as_str()? {
            "set" => Some(&[]),
            "map" => schema["x-kubernetes-list-map-keys"].as_array().map(Vec::as_slice),
            _ => None,
        }
    }

    /// Its elements, of a list.
    pub(crate) fn elements(&self, budget: &Budget) -> Result<Vec<Value<'a>>, Fault> {
        budget.pay(self.len().unwrap_or(0))?;
        match self {
            Value::List(values) => Ok(values.to_vec()),
            Value::Json(Json::Array(values), schema) => {
                let items = schema.and_then(|schema| schema.get("items"));
                values.iter().map(|value| paid(Value::read(value, items), budget)).collect()
            }
            _ => Err(Fault::no_overload()),
        }
    }

    /// Its entries, of a map or an object.
    pub(crate) fn entries(&self, budget: &Budget) -> Result<Vec<(Key<'a>, Value<'a>)>, Fault> {
        budget.pay(self.len().unwrap_or(0))?;
        match self {
            Value::Map(entries) => {
                Ok(entries.iter().map(|(key, value)| (key.clone(), value.clone())).collect())
            }
            Value::Json(Json::Object(fields), schema) => {
                let read = |(name, value): (&'a String, &'a Json)| {
                    let schema = schema.and_then(|schema| super::json::of_field(schema, name));
                    Ok((Key::Text(super::Text::Lent(name)), paid(Value::read(value, schema), budget)?))
                };
                fields.iter().map(read).collect()
            }
            _ => Err(Fault::no_overload()),
        }
    }

    /// The value of a key.
    pub(crate) fn get(&self, key: &Key<'a>) -> Option<Value<'a>> {
        match (self, key) {
            (Value::Map(entries), _) => entries.get(key).cloned(),
            (Value::Json(Json::Object(fields), schema), Key::Text(name)) => {
                let (name, value) = fields.get_key_value(&**name)?;
                Some(Value::read(value, schema.and_then(|schema| super::json::of_field(schema, name))))
            }
            _ => None,
        }
    }
}
