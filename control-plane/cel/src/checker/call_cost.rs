//! The estimated cost and result size of each function. Upstream: cel-go's `functionCost` and `ext`, and
//! `CostEstimator.EstimateCallCost` in `k8s.io/apiserver/pkg/cel/library`.

use super::cost::{LIST, sum};
use super::declarations::{FORMAT, Overload, URL};
use super::size::Size;
use super::{Generic, Type};

/// What is known of an argument or a receiver.
pub(super) struct Argument<'a> {
    pub(super) ty: &'a Type,
    pub(super) size: Option<Size>,
    /// The size of the items of a list.
    pub(super) item_size: Size,
    /// Its value, if it is an int literal.
    pub(super) literal: Option<i64>,
}

/// The cost of a call without its arguments, and the size of its result.
type Cost = (u64, Option<Size>);

fn scaled(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

/// The cost of reading a string.
fn traversal(size: Size) -> u64 {
    scaled(size.max, 0.1)
}

pub(super) fn estimate(name: &str, overload: &Overload, arguments: &[Argument<'_>]) -> Cost {
    let Some(receiver) = arguments.first() else { return (1, None) };
    let size =
        |index: usize| arguments.get(index).and_then(|argument| argument.size).unwrap_or(Size::UNKNOWN);
    let literal = |index: usize| arguments.get(index).and_then(|argument| argument.literal);
    let count =
        |index: usize, default: u64| literal(index).map_or(default, |n| u64::try_from(n).unwrap_or(0));
    let (first, second) = (size(0), size(1));
    let declared = overload.parameters.last().unwrap_or(&Type::Dyn);
    let is_text = matches!(declared, Type::String | Type::Bytes);
    let regex = || traversal(first.plus(Size::exactly(1))).saturating_mul(scaled(second.max, 0.25));
    let parsed = if is_text { traversal(second) } else { 0 };
    let cost = match name {
        "_+_" if is_text => return (traversal(first.plus(second)), Some(first.plus(second))),
        "_+_" if declared.inside(Generic::List).is_some() => return (1, Some(first.plus(second))),
        "bytes" if *declared == Type::String => {
            return (traversal(first), Some(Size { max: first.max.wrapping_mul(4), ..first }));
        }
        "string" if *declared == Type::Bytes => {
            return (traversal(first), Some(Size { min: first.min / 4, ..first }));
        }
        "strings.quote" => {
            return (traversal(first), Some(Size::at_most(first.max.wrapping_mul(2).wrapping_add(2))));
        }
        "url" | "jsonpatch.escapeKey" | "lowerAscii" | "upperAscii" | "substring" | "trim" => {
            return (traversal(first), Some(first));
        }
        "replace" => return (scaled(first.max, 0.2), Some(replaced(first, second, size(2)))),
        "split" => {
            return (scaled(first.max, 0.2), Some(Size::at_most(literal(2).map_or(first.max, |n| n as u64))));
        }
        "join" => {
            let items = receiver.ty.inside(Generic::List).map_or(0, |_| receiver.item_size.max);
            let separator = if arguments.len() > 1 { second.max } else { 0 };
            let separators = separator.saturating_mul(first.max.saturating_sub(1));
            let joined = Size::at_most(first.max.saturating_mul(items).saturating_add(separators));
            return (traversal(joined), Some(joined));
        }
        "find" | "findAll" => return (regex(), Some(Size::at_most(first.max))),
        "slice" => return new_list(Size::exactly(count(2, first.max).wrapping_sub(count(1, 0))), 1.0),
        "lists.range" => return new_list(Size::exactly(count(0, u64::MAX)), 1.0),
        "reverse" => return new_list(first, 1.0),
        "flatten" => {
            return new_list(first, if arguments.len() > 1 { count(1, u64::MAX) as f64 } else { 1.0 });
        }
        "distinct" => return sort(first, &Type::Int),
        "sort" => return sort(first, declared.inside(Generic::List).unwrap_or(&Type::Dyn)),
        "_==_" if arguments.iter().all(|argument| argument.ty == receiver.ty) => match receiver.ty {
            Type::Opaque(FORMAT) => 7,
            Type::Opaque(URL) => arguments.get(1).and_then(|right| right.size).map_or(1, traversal),
            Type::Opaque(_) => 1,
            _ => traversal(first).min(traversal(second)),
        },
        "_==_" | "_!=_" => traversal(first).min(traversal(second)),
        "_<_" | "_<=_" | "_>_" | "_>=_" if is_text => traversal(first).min(traversal(second)),
        "@in" if declared.inside(Generic::List).is_some() => second.max,
        "startsWith" | "endsWith" => traversal(second),
        "contains" => traversal(first).saturating_mul(traversal(second)),
        "matches" if overload.is_method => regex(),
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => match receiver
            .ty
            .inside(Generic::List)
        {
            Some(Type::String | Type::Bytes) => first.max.saturating_mul(traversal(receiver.item_size) + 1),
            Some(_) => first.max,
            None => traversal(first),
        },
        "sets.contains" | "sets.intersects" => first.max.saturating_mul(second.max).saturating_add(1),
        "sets.equivalent" => scaled(first.max.saturating_mul(second.max), 2.0).saturating_add(1),
        "ip" if overload.is_method => 1,
        "format" | "ip" | "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver" => {
            traversal(first)
        }
        "ip.isCanonical" => scaled(first.max, 0.2),
        "containsIP" => 4 + parsed,
        "containsCIDR" => 7 + parsed,
        "validate" => scaled(traversal(second), 32.0),
        "check" => 350_000,
        "fieldSelector" | "labelSelector" => sum([LIST, parsed, scaled(scaled(second.max, 0.5), 50.0)]),
        _ => 1,
    };
    (cost, None)
}

fn new_list(size: Size, factor: f64) -> Cost {
    (sum([scaled(size.max, factor), 1, LIST]), Some(size))
}

/// Comparing each of `count` keys with every other. Upstream takes the number of comparisons for the result's size.
pub(super) fn sort(count: Size, key: &Type) -> Cost {
    let factor = if matches!(key, Type::String | Type::Bytes | Type::Dyn) { 2.1 } else { 2.0 };
    new_list(Size::at_most(count.max.saturating_mul(count.max)), factor)
}

/// The size of a string after `old` is replaced by `new` in it.
fn replaced(whole: Size, old: Size, new: Size) -> Size {
    Size::at_most(match old.min {
        0 => whole.max.saturating_add(1).saturating_mul(new.max).saturating_add(whole.max),
        shortest if new.max <= shortest => whole.max,
        shortest => whole.max.div_ceil(shortest).saturating_mul(new.max),
    })
}
