//! The interpreter. Each node kind has its own function, which keeps stack frames small for deeply nested
//! expressions. Upstream: cel-go's `interpreter`.

mod accumulator;

use std::collections::BTreeMap;
use std::sync::Arc;

use accumulator::Accumulator;

use crate::budget::Budget;
use crate::fault::Fault;
use crate::functions::arithmetic;
use crate::runtime_cost;
use crate::scope::{Scope, VARIABLES};
use crate::syntax::{Call, Each, Kind, Node, Operator, What};
use crate::value::{Key, Value, compare, equal, field, is_in};

/// What making a list and a map costs besides its elements, as upstream counts it.
const LIST_COST: usize = 10;
const MAP_COST: usize = 30;

type Outcome<'a> = Result<Value<'a>, Fault>;

/// The value of an expression.
pub(crate) fn run<'a>(root: &'a Node, scope: &Scope<'a>, budget: &Budget) -> Outcome<'a> {
    Run { scope, budget, bound: Vec::new() }.value(root)
}

struct Run<'s, 'a> {
    scope: &'s Scope<'a>,
    budget: &'s Budget,
    /// Names that macros have bound, the innermost last.
    bound: Vec<(&'a str, Value<'a>)>,
}

impl<'a> Run<'_, 'a> {
    fn value(&mut self, node: &'a Node) -> Outcome<'a> {
        self.budget.pay(1)?;
        self.budget.charge(runtime_cost::of_node(node))?;
        let value = self.evaluate(node)?;
        match (&node.kind, &value) {
            (Kind::List(_) | Kind::Map(_) | Kind::Message(..) | Kind::Each(_) | Kind::Opt { .. }, _)
            | (Kind::Call(_), Value::Optional(_)) => value.check_depth(0, self.budget)?,
            // A field of the format `byte` is decoded each time.
            (Kind::Select { .. } | Kind::Index { .. }, _) => self.budget.pay(value.decoded_bytes() / 8)?,
            _ => {}
        }
        Ok(value)
    }

    fn evaluate(&mut self, node: &'a Node) -> Outcome<'a> {
        match &node.kind {
            Kind::Literal(value) => Ok(value.clone()),
            Kind::Name(name) => self.name(name),
            Kind::Select { of, field, optional } => self.select(of, field, *optional),
            Kind::Has { of, field } => self.has(of, field),
            Kind::Index { of, index, optional } => self.index(of, index, *optional),
            Kind::Call(call) => self.call(call),
            Kind::Not(of) => self.truth(of).map(|value| Value::Bool(!value)),
            Kind::Negate(of) => self.negate(of),
            Kind::Binary { operator, left, right } => self.binary(*operator, left, right),
            Kind::And(parts) => self.any_of(parts, false),
            Kind::Or(parts) => self.any_of(parts, true),
            Kind::Choice { condition, yes, no } => match self.truth(condition)? {
                true => self.value(yes),
                false => self.value(no),
            },
            Kind::List(elements) => self.list(elements),
            Kind::Map(entries) | Kind::Message(_, entries) => self.map(entries),
            Kind::Each(each) => self.each(each),
            Kind::Bind { name, value, then } => {
                let value = self.value(value)?;
                self.with(&[(name, value)], then)
            }
            Kind::Opt { of, name, then, flat } => self.opt(of, name, then, *flat),
        }
    }

    /// The value of a part that may use more names.
    fn with(&mut self, names: &[(&'a str, Value<'a>)], node: &'a Node) -> Outcome<'a> {
        let before = self.bound.len();
        self.bound.extend_from_slice(names);
        let value = self.value(node);
        self.bound.truncate(before);
        value
    }

    fn truth(&mut self, node: &'a Node) -> Result<bool, Fault> {
        match self.value(node)? {
            Value::Bool(value) => Ok(value),
            _ => Err(Fault::no_overload()),
        }
    }

    fn name(&self, name: &str) -> Outcome<'a> {
        self.budget.pay(name.len() / 64)?;
        let bound = self.bound.iter().rev().find(|(known, _)| *known == name).map(|(_, value)| value);
        let known = bound.or_else(|| self.scope.get(name)).cloned();
        known.ok_or_else(|| Fault::new(format!("no such attribute(s): {name}")))
    }

    /// The field of a value; none where it has none of that name.
    fn field_of(&mut self, of: &'a Node, name: &str) -> Result<Option<Value<'a>>, Fault> {
        if matches!(&of.kind, Kind::Name(known) if known == VARIABLES)
            && !self.bound.iter().any(|(known, _)| *known == VARIABLES)
            && let Some(variable) = self.scope.variable(name)
        {
            return variable.clone().map(Some);
        }
        let of = self.value(of)?;
        self.field_in(&of, name)
    }

    fn field_in(&self, of: &Value<'a>, name: &str) -> Result<Option<Value<'a>>, Fault> {
        self.budget.pay(name.len() / 64)?;
        match of {
            Value::Json(json, schema) if json.is_object() => Ok(field(json, *schema, name)),
            Value::Map(entries) => Ok(entries.get(&Key::Text(String::from(name).into())).cloned()),
            Value::Authority(authority) if name == "requestResource" => {
                Ok(Some(Value::Authority(Box::new(authority.of_request()))))
            }
            Value::Null | Value::Optional(None) => Ok(None),
            Value::Optional(Some(of)) => self.field_in(of, name),
            _ => Err(Fault::new(format!("type '{}' does not support field selection", of.type_name()))),
        }
    }

    fn select(&mut self, of: &'a Node, name: &str, optional: bool) -> Outcome<'a> {
        let is_optional = |value: &Value<'_>| matches!(value, Value::Optional(_));
        if optional {
            return Ok(Value::Optional(self.field_of(of, name)?.map(Arc::new)));
        }
        if matches!(&of.kind, Kind::Name(known) if known == VARIABLES) {
            let found = self.field_of(of, name)?;
            return found.ok_or_else(|| Fault::new(format!("no such key: {name}")));
        }
        // What is optional stays so: `a.?b.c`.
        let of = self.value(of)?;
        let found = self.field_in(&of, name)?;
        if is_optional(&of) {
            return Ok(Value::Optional(found.map(Arc::new)));
        }
        found.ok_or_else(|| Fault::new(format!("no such key: {name}")))
    }

    fn has(&mut self, of: &'a Node, name: &str) -> Outcome<'a> {
        let found = self.field_of(of, name)?;
        self.budget.pay(found.as_ref().map_or(0, Value::decoded_bytes) / 8)?;
        Ok(Value::Bool(found.is_some()))
    }

    fn index(&mut self, of: &'a Node, index: &'a Node, optional: bool) -> Outcome<'a> {
        let (of, index) = (self.value(of)?, self.value(index)?);
        let stays_optional = matches!(of, Value::Optional(_));
        let found = match &of {
            Value::Optional(None) => None,
            Value::Optional(Some(of)) => self.element(of, &index)?,
            of => self.element(of, &index)?,
        };
        if optional || stays_optional {
            return Ok(Value::Optional(found.map(Arc::new)));
        }
        found.ok_or_else(|| match (of.type_name(), index.key()) {
            ("list", Some(Key::Number(at))) => Fault::new(format!("index out of bounds: {at}")),
            (_, Some(Key::Text(name))) => Fault::new(format!("no such key: {}", &*name)),
            _ => Fault::new("no such key"),
        })
    }

    fn element(&self, of: &Value<'a>, index: &Value<'a>) -> Result<Option<Value<'a>>, Fault> {
        self.budget.pay(index.weight())?;
        let key = index.key().ok_or_else(Fault::no_overload)?;
        if of.type_name() == "map" {
            return Ok(of.get(&key).or_else(|| self.scope.default_in(of)));
        }
        let Key::Number(at) = key else { return Err(Fault::no_overload()) };
        let Ok(at) = usize::try_from(at) else { return Ok(None) };
        match of {
            Value::List(values) => Ok(values.get(at).cloned()),
            Value::Json(json, schema) => {
                let items = schema.and_then(|schema| schema.get("items"));
                Ok(json.get(at).map(|value| Value::read(value, items)))
            }
            _ => Err(Fault::no_overload()),
        }
    }

    fn call(&mut self, call: &'a Call) -> Outcome<'a> {
        let (body, arguments) = (call.function.ok_or_else(Fault::no_overload)?.body, &call.arguments);
        let mut values = Vec::with_capacity(arguments.len());
        for argument in arguments {
            values.push(self.value(argument)?);
            // The alternative of an optional that has a value is not evaluated.
            match (call.name.as_str(), values.as_slice()) {
                ("orValue", [Value::Optional(Some(value))]) => return Ok(Value::clone(value)),
                ("or", [present @ Value::Optional(Some(_))]) => return Ok(present.clone()),
                _ => {}
            }
        }
        // Any function may read or copy the texts that it is given.
        self.budget.pay(values.iter().map(Value::weight).sum())?;
        let made = body(&values, self.budget)?;
        self.budget.charge(runtime_cost::of_call(call, &values, &made, self.budget)?)?;
        if let Value::List(elements) = &made
            && Arc::strong_count(elements) == 1
        {
            self.budget.pay_list(elements.len())?;
        }
        Ok(made)
    }

    fn negate(&mut self, of: &'a Node) -> Outcome<'a> {
        match self.value(of)? {
            Value::Int(number) => number.checked_neg().map(Value::Int).ok_or_else(Fault::overflow),
            Value::Double(number) => Ok(Value::Double(-number)),
            _ => Err(Fault::no_overload()),
        }
    }

    fn binary(&mut self, operator: Operator, left: &'a Node, right_node: &'a Node) -> Outcome<'a> {
        let (left, right) = (self.value(left)?, self.value(right_node)?);
        let budget = self.budget;
        budget.charge(runtime_cost::of_operator(operator, &left, &right, right_node))?;
        Ok(Value::Bool(match operator {
            Operator::Equal => equal(&left, &right, budget)?,
            Operator::NotEqual => !equal(&left, &right, budget)?,
            Operator::In => is_in(&left, &right, budget)?,
            Operator::Less => compare(&left, &right, budget)?.is_lt(),
            Operator::LessOrEqual => compare(&left, &right, budget)?.is_le(),
            Operator::Greater => compare(&left, &right, budget)?.is_gt(),
            Operator::GreaterOrEqual => compare(&left, &right, budget)?.is_ge(),
            _ => return arithmetic(operator, &left, &right, budget),
        }))
    }

    /// Whether any part is `wanted`. One that is makes up for others that fail.
    fn any_of(&mut self, parts: &'a [Node], wanted: bool) -> Outcome<'a> {
        let mut failed = None;
        for part in parts {
            match self.truth(part) {
                Ok(value) if value == wanted => return Ok(Value::Bool(wanted)),
                Ok(_) => {}
                Err(fault) if fault.limit.is_some() => return Err(fault),
                Err(fault) => failed = failed.or(Some(fault)),
            }
        }
        failed.map_or(Ok(Value::Bool(!wanted)), Err)
    }

    fn list(&mut self, elements: &'a [(bool, Node)]) -> Outcome<'a> {
        self.budget.pay(LIST_COST)?;
        let mut values = Vec::with_capacity(elements.len());
        for (optional, element) in elements {
            values.extend(present(*optional, self.value(element)?)?);
        }
        Ok(Value::list(values))
    }

    fn map(&mut self, entries: &'a [(bool, Node, Node)]) -> Outcome<'a> {
        self.budget.pay(MAP_COST)?;
        let mut map = BTreeMap::new();
        for (optional, key, value) in entries {
            let key = self.value(key)?;
            self.budget.pay(key.weight())?;
            let key = key.key().ok_or_else(|| Fault::new("unsupported key type"))?;
            if let Some(value) = present(*optional, self.value(value)?)?
                && map.insert(key, value).is_some()
            {
                return Err(Fault::new("Failed with repeated key"));
            }
        }
        Ok(Value::Map(Arc::new(map)))
    }

    fn opt(&mut self, of: &'a Node, name: &'a str, then: &'a Node, flat: bool) -> Outcome<'a> {
        let Value::Optional(of) = self.value(of)? else { return Err(Fault::no_overload()) };
        let Some(value) = of else { return Ok(Value::Optional(None)) };
        let made = self.with(&[(name, Value::clone(&value))], then)?;
        match (flat, &made) {
            (false, _) => Ok(Value::some(made)),
            (true, Value::Optional(_)) => Ok(made),
            (true, _) => Err(Fault::no_overload()),
        }
    }

    /// The elements with their places, or the entries of a map, and whether it is one.
    fn pairs(&mut self, over: &'a Node) -> Result<(Vec<(Value<'a>, Value<'a>)>, bool), Fault> {
        let over = self.value(over)?;
        if over.type_name() == "map" {
            let entries = over.entries(self.budget)?;
            return Ok((entries.into_iter().map(|(key, value)| (key.value(), value)).collect(), true));
        }
        let elements = over.elements(self.budget)?.into_iter().enumerate();
        Ok((elements.map(|(at, value)| (Value::Int(at as i64), value)).collect(), false))
    }

    fn each(&mut self, each: &'a Each) -> Outcome<'a> {
        let (pairs, is_map) = self.pairs(&each.over)?;
        // With one name a map is the list of its keys.
        let keys_only = each.key.is_none() && is_map;
        if matches!(each.what, What::Map | What::Entries) {
            self.budget.pay(MAP_COST)?;
        }
        let mut sum = Accumulator::new(each.what);
        for (key, value) in pairs {
            self.budget.pay(1)?;
            let item = if keys_only { key.clone() } else { value };
            let names: Vec<(&'a str, Value<'a>)> = match &each.key {
                Some(name) => vec![(name, key.clone()), (&each.item, item.clone())],
                None => vec![(&each.item, item.clone())],
            };
            if let Some(filter) = &each.filter
                && !matches!(self.with(&names, filter)?, Value::Bool(true))
            {
                continue;
            }
            let made = self.with(&names, &each.body);
            self.budget.charge(runtime_cost::of_iteration(each.what, made.as_ref().ok()))?;
            if sum.add(key, item, made, self.budget)? {
                break;
            }
        }
        sum.finish(self.budget)
    }
}

/// An element, unless it is an optional one that is missing.
fn present<'a>(optional: bool, value: Value<'a>) -> Result<Option<Value<'a>>, Fault> {
    match (optional, value) {
        (false, value) => Ok(Some(value)),
        (true, Value::Optional(value)) => Ok(value.map(|value| Value::clone(&value))),
        (true, _) => Err(Fault::no_overload()),
    }
}
