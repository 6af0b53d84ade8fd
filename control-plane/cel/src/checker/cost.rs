//! The static estimate of an expression's greatest runtime cost. A macro costs what its expansion in cel-go does.
//! Upstream: cel-go's `checker.Cost`.

use super::call_cost::{self, Argument};
use super::size::{Path, Size, Sizes};
use super::{Checked, Generic, Type};
use crate::syntax::{Each, Kind, Node, What};
use crate::value::Value;

/// What creating a list, a map and a message costs.
pub(super) const LIST: u64 = 10;
const MAP: u64 = 30;
const MESSAGE: u64 = 40;

impl Checked {
    /// The most that one evaluation can cost.
    pub(crate) fn cost(&self, sizes: Sizes<'_>) -> u64 {
        Estimator { checked: self, sizes, locals: Vec::new() }.estimate(&self.root).cost
    }
}

pub(super) fn sum(costs: impl IntoIterator<Item = u64>) -> u64 {
    costs.into_iter().fold(0, u64::saturating_add)
}

/// What is known of a node.
#[derive(Clone, Default)]
struct Estimate<'a> {
    cost: u64,
    /// Its size, where the expression itself or an earlier look-up gives it.
    size: Option<Size>,
    path: Path<'a>,
    /// Its size if the schema has none at its path.
    fallback: Option<Size>,
    entries: Option<Entries>,
}

/// The sizes of the keys and values of a list or map that the expression builds.
#[derive(Clone, Copy)]
struct Entries {
    key: Size,
    value: Size,
}

fn union(one: Option<Entries>, other: Option<Entries>) -> Option<Entries> {
    one.zip(other)
        .map(|(one, other)| Entries { key: one.key.union(other.key), value: one.value.union(other.value) })
}

fn scalar_size(ty: &Type) -> Option<Size> {
    match ty {
        Type::Bool | Type::Int | Type::Uint | Type::Double | Type::Duration | Type::Timestamp => {
            Some(Size::exactly(1))
        }
        _ => scalar_size(ty.inside(Generic::Optional)?),
    }
}

struct Estimator<'a> {
    checked: &'a Checked,
    sizes: Sizes<'a>,
    locals: Vec<(&'a str, Estimate<'a>)>,
}

impl<'a> Estimator<'a> {
    fn estimate(&mut self, node: &'a Node) -> Estimate<'a> {
        let mut estimate = match &node.kind {
            Kind::Literal(Value::Type(name)) => self.name(name),
            Kind::Literal(value) => literal(value),
            Kind::Name(name) => self.name(name),
            Kind::Select { of, optional: true, .. } => costing(self.cost(of).saturating_add(1)),
            Kind::Select { of, field, .. } => self.select(of, field),
            Kind::Has { of, .. } => costing(self.cost(of)),
            Kind::Index { of, index, optional } => {
                self.call(node, if *optional { "_[?_]" } else { "_[_]" }, false, vec![of, index])
            }
            Kind::Call(call) => self.call(node, &call.name, call.is_method, call.arguments.iter().collect()),
            Kind::Not(of) | Kind::Negate(of) => match &of.kind {
                // cel-go's parser drops a pair of them.
                Kind::Not(inner) | Kind::Negate(inner) if of.at == node.at + 1 => self.estimate(inner),
                _ => costing(self.cost(of).saturating_add(1)),
            },
            Kind::Binary { operator, left, right } => {
                self.call(node, operator.function(), false, vec![left, right])
            }
            Kind::And(terms) | Kind::Or(terms) => costing(sum(terms.iter().map(|term| self.cost(term)))),
            Kind::Choice { condition, yes, no } => self.conditional(condition, yes, no),
            Kind::List(elements) => self.aggregate(LIST, elements.iter().map(|(_, value)| (None, value))),
            Kind::Map(entries) => {
                self.aggregate(MAP, entries.iter().map(|(_, key, value)| (Some(key), value)))
            }
            Kind::Message(_, fields) => {
                costing(sum(fields.iter().map(|(.., value)| self.cost(value)).chain([MESSAGE])))
            }
            Kind::Each(each) => self.comprehension(node, each),
            Kind::Bind { name, value, then } => self.bind(name, value, then),
            Kind::Opt { of, name, then, flat } => self.opt_map(of, name, then, *flat),
        };
        estimate.fallback = scalar_size(self.checked.type_of(node)).or(estimate.fallback);
        estimate
    }

    fn cost(&mut self, node: &'a Node) -> u64 {
        self.estimate(node).cost
    }

    fn size(&self, estimate: &Estimate<'a>) -> Option<Size> {
        estimate.size.or_else(|| self.sizes.at(&estimate.path.steps())).or(estimate.fallback)
    }

    /// The estimate, with its size looked up now.
    fn sized(&mut self, node: &'a Node) -> Estimate<'a> {
        let estimate = self.estimate(node);
        Estimate { size: self.size(&estimate), ..estimate }
    }

    fn name(&self, name: &'a str) -> Estimate<'a> {
        match self.locals.iter().rev().find(|(known, _)| *known == name) {
            Some((_, local)) => Estimate { cost: 1, size: None, fallback: local.size, ..local.clone() },
            None => Estimate { path: Path::default().append(name), ..costing(1) },
        }
    }

    fn select(&mut self, of: &'a Node, field: &'a str) -> Estimate<'a> {
        let operand = self.estimate(of);
        let is_static = matches!(self.checked.type_of(of), Type::Object(_) | Type::Generic(Generic::Map, _));
        Estimate {
            path: operand.path.append(field),
            ..costing(operand.cost.saturating_add(is_static.into()))
        }
    }

    fn conditional(&mut self, condition: &'a Node, yes: &'a Node, no: &'a Node) -> Estimate<'a> {
        let (condition, yes, no) = (self.cost(condition), self.sized(yes), self.sized(no));
        Estimate {
            size: Some(yes.size.unwrap_or(Size::UNKNOWN).union(no.size.unwrap_or(Size::UNKNOWN))),
            entries: union(yes.entries, no.entries),
            ..costing(condition.saturating_add(yes.cost.max(no.cost)))
        }
    }

    /// A list or map literal.
    fn aggregate(
        &mut self,
        mut cost: u64,
        parts: impl ExactSizeIterator<Item = (Option<&'a Node>, &'a Node)>,
    ) -> Estimate<'a> {
        let size = Some(Size::exactly(parts.len() as u64));
        let mut entries = None;
        for (key, value) in parts {
            let key = key.map_or_else(|| literal(&Value::Int(0)), |key| self.sized(key));
            let value = self.sized(value);
            cost = sum([cost, key.cost, value.cost]);
            let [key, value] = [key, value].map(|part| part.size.unwrap_or(Size::UNKNOWN));
            let own = Some(Entries { key, value });
            entries = union(entries, own).or(own);
        }
        let entries = entries.or(Some(Entries { key: Size::exactly(0), value: Size::exactly(0) }));
        Estimate { size, entries, ..costing(cost) }
    }

    /// A call costs its arguments and the dearest of its overloads.
    fn call(
        &mut self,
        node: &'a Node,
        name: &str,
        is_method: bool,
        mut nodes: Vec<&'a Node>,
    ) -> Estimate<'a> {
        // The receiver is visited last, which matters to paths that share storage.
        let receivers = usize::from(is_method).min(nodes.len());
        nodes.rotate_left(receivers);
        let mut operands: Vec<Estimate<'a>> = nodes.iter().map(|node| self.sized(node)).collect();
        nodes.rotate_right(receivers);
        operands.rotate_right(receivers);
        let Some(first) = operands.first() else { return costing(1) };
        if name == "dyn" {
            return Estimate {
                size: first.size,
                entries: first.entries,
                ..costing(first.cost.saturating_add(1))
            };
        }
        let arguments: Vec<_> =
            nodes.iter().zip(&operands).map(|(node, own)| self.argument(node, own)).collect();
        let mut result =
            Estimate { fallback: scalar_size(self.checked.type_of(node)), ..Estimate::default() };
        for overload in self.checked.overloads.get(&node.at).into_iter().flatten() {
            let (cost, size) = call_cost::estimate(name, overload, &arguments);
            result.cost = result.cost.max(cost);
            result.size = [result.size, size].into_iter().flatten().reduce(Size::union);
            if let ("_[_]", Some(Type::Generic(generic @ (Generic::List | Generic::Map), _))) =
                (name, overload.parameters.first())
            {
                result.size = first.entries.map(|entries| entries.value);
                result.path = first.path.append(if *generic == Generic::List { "@items" } else { "@values" });
            }
            result.size = self.size(&result);
        }
        if let ("_+_", [left, right]) = (name, operands.as_slice()) {
            result.entries = union(left.entries, right.entries);
        }
        result.cost = sum(operands.iter().map(|operand| operand.cost).chain([result.cost]));
        result
    }

    fn argument(&self, node: &'a Node, estimate: &Estimate<'a>) -> Argument<'a> {
        let items = [estimate.path.steps(), vec!["@items"]].concat();
        Argument {
            ty: self.checked.type_of(node),
            size: estimate.size,
            item_size: self.sizes.at(&items).filter(|_| !estimate.path.is_empty()).unwrap_or(Size::UNKNOWN),
            literal: if let Kind::Literal(Value::Int(number)) = node.kind { Some(number) } else { None },
        }
    }

    /// Binds the variables of a comprehension.
    fn enter(&mut self, each: &'a Each, range: &Estimate<'a>) {
        let is_list = self.checked.type_of(&each.over).inside(Generic::List).is_some();
        let (keys, values) = (range.entries.map(|e| e.key), range.entries.map(|e| e.value));
        let local = |step, size| Estimate { size, path: range.path.append(step), ..Estimate::default() };
        if let Some(key) = &each.key {
            self.locals.push((key, local(if is_list { "@indices" } else { "@keys" }, keys)));
        }
        let item = match (is_list, &each.key) {
            (true, _) => local("@items", values),
            (false, Some(_)) => local("@values", values),
            (false, None) => local("@keys", keys),
        };
        self.locals.push((&each.item, item));
    }

    fn comprehension(&mut self, node: &'a Node, each: &'a Each) -> Estimate<'a> {
        let range = self.estimate(&each.over);
        let outer = self.locals.len();
        self.enter(each, &range);
        let filter = each.filter.as_ref().map_or(0, |filter| self.cost(filter));
        let body = self.sized(&each.body);
        let element = match each.what {
            What::Filter => {
                let item = self.checked.type_of(node).inside(Generic::List).and_then(scalar_size);
                let local = self.name(&each.item);
                self.size(&Estimate { fallback: item.or(local.fallback), ..local })
            }
            _ => body.size,
        };
        self.locals.truncate(outer);
        // What the accumulator costs once, and in each iteration.
        let (once, step) = match each.what {
            What::All => (1, 3),
            What::Exists => (1, 4),
            What::ExistsOne => (2, 2),
            What::List => (LIST + 1, LIST + 2),
            What::Filter => (LIST + 1, LIST + 3),
            What::Map => (MAP + 1, 3),
            What::Entries => (MAP + 1, 2),
            What::SortBy => (2 * LIST + 3, LIST + 2),
        };
        let count = self.size(&range).unwrap_or(Size::UNKNOWN);
        let cost = sum([range.cost, once, count.max.saturating_mul(sum([step, filter, body.cost]))]);
        match each.what {
            What::All | What::Exists | What::ExistsOne => costing(cost),
            What::Map | What::Entries => Estimate { size: Some(count), ..costing(cost) },
            What::List | What::Filter => {
                let value = Size::at_most(element.unwrap_or(Size::UNKNOWN).max);
                let entries = Some(Entries { key: Size::exactly(1), value });
                Estimate { size: Some(count), entries, ..costing(cost) }
            }
            What::SortBy => {
                let (sorting, size) = call_cost::sort(count, self.checked.type_of(&each.body));
                Estimate { size, ..costing(cost.saturating_add(sorting)) }
            }
        }
    }

    fn bind(&mut self, name: &'a str, value: &'a Node, then: &'a Node) -> Estimate<'a> {
        let value = self.sized(value);
        let before = value.cost.saturating_add(LIST);
        self.locals.push((name, value));
        let then = self.sized(then);
        self.locals.pop();
        Estimate { size: then.size, entries: then.entries, ..costing(before.saturating_add(then.cost)) }
    }

    /// `of.hasValue() ? optional.of(cel.bind(name, of.value(), then)) : optional.none()`.
    fn opt_map(&mut self, of: &'a Node, name: &'a str, then: &'a Node, flat: bool) -> Estimate<'a> {
        let of = self.cost(of).saturating_add(1);
        self.locals.push((name, Estimate::default()));
        let then = self.cost(then);
        self.locals.pop();
        costing(sum([of, of, LIST, then, u64::from(!flat)]))
    }
}

fn costing<'a>(cost: u64) -> Estimate<'a> {
    Estimate { cost, ..Estimate::default() }
}

fn literal<'a>(value: &Value<'_>) -> Estimate<'a> {
    let size = match value {
        Value::Text(text) => text.chars().count(),
        Value::Bytes(bytes) => bytes.len(),
        _ => 1,
    };
    Estimate { size: Some(Size::exactly(size as u64)), ..Estimate::default() }
}
