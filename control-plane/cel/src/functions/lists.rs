//! List and set functions. Upstream: cel-go's `ext.Lists` and `ext.Sets`, and
//! `k8s.io/apiserver/pkg/cel/library` (`Lists`).

use std::cmp::Ordering;

use super::{Function, index, method, plain};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::functions::arithmetic;
use crate::syntax::Operator;
use crate::value::{Value, compare, equal};

pub(super) const FUNCTIONS: &[Function] = &[
    method("isSorted", 0, is_sorted),
    method("sum", 0, sum),
    method("min", 0, |values, budget| extreme(values, budget, Ordering::Less)),
    method("max", 0, |values, budget| extreme(values, budget, Ordering::Greater)),
    method("sort", 0, sorted),
    method("distinct", 0, distinct),
    method("flatten", 0, flatten).or(1),
    method("slice", 2, slice),
    method("first", 0, |values, budget| end(values, budget, false)),
    method("last", 0, |values, budget| end(values, budget, true)),
    plain("lists.range", 1, range),
    plain("sets.contains", 2, |values, budget| Ok(Value::Bool(contains(&values[0], &values[1], budget)?))),
    plain("sets.equivalent", 2, |values, budget| {
        let both = contains(&values[0], &values[1], budget)? && contains(&values[1], &values[0], budget)?;
        Ok(Value::Bool(both))
    }),
    plain("sets.intersects", 2, intersects),
];

pub(super) fn find<'a>(
    values: &[Value<'a>],
    budget: &Budget,
    from_the_end: bool,
) -> Result<Value<'a>, Fault> {
    let elements = values[0].elements(budget)?;
    let mut found = -1;
    for (at, element) in elements.iter().enumerate() {
        if equal(element, &values[1], budget)? {
            found = at as i64;
            if !from_the_end {
                break;
            }
        }
    }
    Ok(Value::Int(found))
}

fn is_sorted<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    for pair in values[0].elements(budget)?.windows(2) {
        if compare(&pair[0], &pair[1], budget)?.is_gt() {
            return Ok(Value::Bool(false));
        }
    }
    Ok(Value::Bool(true))
}

fn sum<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let mut elements = values[0].elements(budget)?.into_iter();
    let Some(mut sum) = elements.next() else { return Ok(Value::Int(0)) };
    if !matches!(sum, Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Span(_)) {
        return Err(Fault::no_overload());
    }
    for element in elements {
        sum = arithmetic(Operator::Add, &sum, &element, budget)?;
    }
    Ok(sum)
}

fn extreme<'a>(values: &[Value<'a>], budget: &Budget, wanted: Ordering) -> Result<Value<'a>, Fault> {
    let mut elements = values[0].elements(budget)?.into_iter();
    let mut best = elements.next().ok_or_else(|| Fault::new("min/max called on empty list"))?;
    for element in elements {
        if compare(&element, &best, budget)? == wanted {
            best = element;
        }
    }
    Ok(best)
}

/// Sorts by what can be compared; equal ones stay in their order. By merging, since the standard library's
/// sort must not be told of an order that is none, which numbers of several types may have.
pub(crate) fn sort<'a, T>(
    items: Vec<T>,
    by: &impl Fn(&T) -> &Value<'a>,
    budget: &Budget,
) -> Result<Vec<T>, Fault> {
    if items.len() < 2 {
        return Ok(items);
    }
    let mut left = items;
    let right = left.split_off(left.len() / 2);
    let mut left = sort(left, by, budget)?.into_iter().peekable();
    let mut right = sort(right, by, budget)?.into_iter().peekable();
    let mut merged = Vec::with_capacity(left.len() + right.len());
    while let (Some(one), Some(other)) = (left.peek(), right.peek()) {
        let next = if compare(by(one), by(other), budget)?.is_le() { left.next() } else { right.next() };
        merged.extend(next);
    }
    merged.extend(left.chain(right));
    Ok(merged)
}

fn sorted<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let elements = values[0].elements(budget)?;
    sort(elements, &|element| element, budget).map(Value::list)
}

fn distinct<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let mut kept: Vec<Value<'a>> = Vec::new();
    'elements: for element in values[0].elements(budget)? {
        for known in &kept {
            if equal(known, &element, budget)? {
                continue 'elements;
            }
        }
        kept.push(element);
    }
    Ok(Value::list(kept))
}

fn flatten<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let levels = match values.get(1) {
        Some(Value::Int(levels)) if *levels >= 0 => *levels,
        Some(_) => return Err(Fault::new("level must be non-negative")),
        None => 1,
    };
    let mut elements = values[0].elements(budget)?;
    for _ in 0..levels {
        if elements.iter().all(|element| element.type_name() != "list") {
            break;
        }
        let length =
            |element: &Value<'_>| element.len().filter(|_| element.type_name() == "list").unwrap_or(1);
        budget.pay_list(elements.iter().map(length).sum())?;
        let mut flat = Vec::new();
        for element in elements {
            match element.type_name() {
                "list" => flat.extend(element.elements(budget)?),
                _ => flat.push(element),
            }
        }
        elements = flat;
    }
    Ok(Value::list(elements))
}

fn slice<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let elements = values[0].elements(budget)?;
    let (start, end) = (index(values, 1, elements.len())?, index(values, 2, elements.len())?);
    let part = elements
        .get(start..end)
        .ok_or_else(|| Fault::new("start index must be less than or equal to end index"))?;
    Ok(Value::list(part.to_vec()))
}

fn end<'a>(values: &[Value<'a>], budget: &Budget, last: bool) -> Result<Value<'a>, Fault> {
    let mut elements = values[0].elements(budget)?;
    let found = match (last, elements.is_empty()) {
        (_, true) => None,
        (true, _) => elements.pop(),
        (false, _) => Some(elements.swap_remove(0)),
    };
    Ok(found.map_or(Value::Optional(None), Value::some))
}

fn range<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    let end = super::int(values, 0)?.max(0);
    budget.pay_list(usize::try_from(end).unwrap_or(usize::MAX))?;
    Ok(Value::list((0..end).map(Value::Int).collect()))
}

/// Whether all elements of the second list are in the first.
fn contains<'a>(all: &Value<'a>, some: &Value<'a>, budget: &Budget) -> Result<bool, Fault> {
    for element in some.elements(budget)? {
        if !crate::value::is_in(&element, all, budget)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn intersects<'a>(values: &[Value<'a>], budget: &Budget) -> Result<Value<'a>, Fault> {
    for element in values[1].elements(budget)? {
        if crate::value::is_in(&element, &values[0], budget)? {
            return Ok(Value::Bool(true));
        }
    }
    Ok(Value::Bool(false))
}
