//! What evaluating a node costs, in upstream's units. Upstream: cel-go's `interpreter/runtimecost.go`, and
//! `CostEstimator.CallCost` in `k8s.io/apiserver/pkg/cel/library`.

use crate::budget::Budget;
use crate::fault::Fault;
use crate::syntax::{Call, Kind, Node, Operator, What};
use crate::value::Value;

/// The cost of a node besides its operands, where it does not depend on their values.
pub(crate) fn of_node(node: &Node) -> u64 {
    match &node.kind {
        // A variable that is an index is resolved as a part of the indexing.
        Kind::Index { index, .. } => u64::from(!matches!(index.kind, Kind::Name(_))),
        Kind::Name(_) | Kind::Select { .. } | Kind::Not(_) | Kind::Negate(_) | Kind::Each(_) => 1,
        Kind::List(_) if !node.is_constant => 10,
        Kind::Map(_) if !node.is_constant => 30,
        Kind::Message(..) => 40,
        _ => 0,
    }
}

/// What the accumulator of a macro costs for an element of which `made` was made.
pub(crate) fn of_iteration(what: What, made: Option<&Value<'_>>) -> u64 {
    match (what, made) {
        (What::All | What::Map, _) => 3,
        (What::Exists, _) => 4,
        (What::ExistsOne, Some(Value::Bool(true))) | (What::Entries, _) => 2,
        (What::Filter, Some(Value::Bool(true))) => 13,
        (What::ExistsOne | What::Filter, _) => 0,
        (What::List | What::SortBy, _) => 12,
    }
}

fn size(value: &Value<'_>) -> u64 {
    match value {
        Value::Text(text) => text.chars().count() as u64,
        Value::Bytes(bytes) => bytes.len() as u64,
        Value::Optional(Some(value)) => size(value),
        other => other.len().unwrap_or(1) as u64,
    }
}

/// The size of the smaller of two values, without reading a longer string.
fn smaller(one: &Value<'_>, other: &Value<'_>) -> u64 {
    match (one, other) {
        (Value::Optional(Some(one)), other) | (other, Value::Optional(Some(one))) => smaller(one, other),
        (Value::Text(a), Value::Text(b)) => size(if a.len() <= b.len() { one } else { other }),
        (Value::Text(text), other) | (other, Value::Text(text)) => size(other).min(text.len() as u64),
        _ => size(one).min(size(other)),
    }
}

fn tenth(size: u64) -> u64 {
    size.div_ceil(10)
}

pub(crate) fn of_operator(operator: Operator, left: &Value<'_>, right: &Value<'_>, right_node: &Node) -> u64 {
    let is_text = matches!(left, Value::Text(_) | Value::Bytes(_));
    match operator {
        Operator::In if right.type_name() != "list" => 1,
        // A constant list is looked up as a set.
        Operator::In => {
            if right_node.is_constant {
                0
            } else {
                size(right)
            }
        }
        Operator::Add if is_text && left.type_name() == right.type_name() => tenth(size(left) + size(right)),
        Operator::Add | Operator::Subtract | Operator::Multiply | Operator::Divide | Operator::Remainder => 1,
        Operator::Equal | Operator::NotEqual => tenth(smaller(left, right)),
        _ if is_text => tenth(smaller(left, right)),
        _ => 1,
    }
}

pub(crate) fn of_call(
    call: &Call,
    values: &[Value<'_>],
    result: &Value<'_>,
    budget: &Budget,
) -> Result<u64, Fault> {
    let argument = |index: usize| values.get(index).map_or(0, size);
    Ok(match (call.name.as_str(), values) {
        ("or" | "orValue", _) => 0,
        ("check", _) => 350_000,
        ("ip", [Value::Cidr(_)]) => 1,
        ("string", [Value::Bytes(_)])
        | ("bytes", [Value::Text(_)])
        | ("startsWith" | "endsWith" | "format" | "strings.quote" | "jsonpatch.escapeKey", _)
        | (
            "lowerAscii" | "upperAscii" | "substring" | "trim" | "url" | "ip" | "isIP" | "cidr" | "isCIDR",
            _,
        )
        | ("quantity" | "isQuantity" | "semver" | "isSemver", _) => tenth(argument(0)),
        ("replace" | "split" | "ip.isCanonical", _) => tenth(2 * argument(0)),
        ("join", _) => tenth(2 * size(result)),
        ("contains", _) => tenth(argument(0)) * tenth(argument(1)),
        ("matches" | "find" | "findAll", _) if call.is_method => {
            tenth(argument(0) + 1) * argument(1).div_ceil(4)
        }
        ("validate", _) => tenth(argument(1) + 1) * 8,
        ("isSorted" | "sum" | "min" | "max" | "indexOf" | "lastIndexOf", [first, ..]) => {
            traversal(first, budget)?
        }
        ("sets.contains" | "sets.intersects", _) => 1 + argument(0) * argument(1),
        ("sets.equivalent", _) => 1 + 2 * argument(0) * argument(1),
        ("slice" | "reverse" | "lists.range", _) => 11 + size(result),
        ("flatten", _) => 11 + argument(0),
        ("sort" | "distinct", _) => of_sort(argument(0)),
        _ => 1,
    })
}

pub(crate) fn of_sort(elements: u64) -> u64 {
    11 + 2 * elements * elements
}

/// The cost of reading a string, or each element of a list.
fn traversal(value: &Value<'_>, budget: &Budget) -> Result<u64, Fault> {
    let scalar = |value: &Value<'_>| match value {
        Value::Text(text) => text.len() as u64 / 10,
        Value::Bytes(bytes) => bytes.len() as u64 / 10,
        _ => 1,
    };
    Ok(if value.type_name() == "list" {
        value.elements(budget)?.iter().map(scalar).sum()
    } else {
        scalar(value)
    })
}
