//! The field set of an object. Upstream: structured-merge-diff's `TypedValue.ToFieldSet`.

use super::element::Element;
use super::set::{Builder, FieldSet};
use super::shape::{Fields, Shape, item_key, shape};
use crate::go;
use crate::types::{List, Scalar, Type};
use serde_json::{Map, Value};
use skiff_apimachinery::limits::{self, quoted};
use std::collections::{BTreeMap, BTreeSet};

/// The fields that an object sets.
pub(super) fn fields_of(object: &Value, ty: &Type) -> FieldSet {
    let mut walk = Walk::default();
    walk.value(object, ty);
    walk.set.finish()
}

/// The fields that a configuration sets, or what is wrong about it: unknown fields, values of
/// another type, items that are there twice.
pub(super) fn configured(object: &Value, ty: &Type) -> Result<FieldSet, Vec<String>> {
    walked(object, ty).map(|walk| walk.set.finish())
}

/// The lists and objects of a configuration that are owned as a whole, or what is wrong about it.
pub(super) fn wholes(object: &Value, ty: &Type) -> Result<Vec<String>, Vec<String>> {
    walked(object, ty).map(|walk| walk.wholes)
}

fn walked(object: &Value, ty: &Type) -> Result<Walk, Vec<String>> {
    let mut walk = Walk::default();
    walk.value(object, ty);
    if walk.problems.is_empty() { Ok(walk) } else { Err(walk.problems) }
}

#[derive(Default)]
struct Walk {
    path: Vec<Element>,
    set: Builder,
    wholes: Vec<String>,
    problems: Vec<String>,
}

impl Walk {
    fn enter(&mut self, element: Element) {
        self.path.push(element);
        self.set.enter();
    }

    fn leave(&mut self) {
        if let Some(element) = self.path.pop() {
            self.set.leave(|| element);
        }
    }

    fn place(&self) -> String {
        quoted(std::fmt::from_fn(|f| self.path.iter().try_for_each(|element| write!(f, "{element}"))))
    }

    fn problem(&mut self, problem: String) {
        if self.problems.len() < limits::CAUSES {
            let (path, problem) = (self.place(), quoted(problem));
            self.problems.push(if path.is_empty() { problem } else { format!("{path}: {problem}") });
        }
    }

    fn value(&mut self, value: &Value, ty: &Type) {
        if let Some(problem) = unfit(value, ty) {
            return self.problem(problem);
        }
        match (shape(ty, Some(value)), value) {
            (Shape::Fields(known), Value::Object(fields)) => self.fields(fields, known),
            (Shape::Items(list), Value::Array(items)) => self.items(items, list),
            (Shape::Fields(_) | Shape::Items(_), _) => {}
            (Shape::Leaf, value) => {
                self.set.insert();
                if (value.is_array() || value.is_object()) && self.wholes.len() < limits::CAUSES {
                    self.wholes.push(self.place());
                }
                self.inside(value, ty);
            }
        }
    }

    /// Looks for problems within what is owned as a whole.
    fn inside(&mut self, value: &Value, ty: &Type) {
        match (ty, value) {
            (Type::Object(object), Value::Object(fields)) => {
                for (name, value) in fields {
                    self.enter(Element::Field(name.clone()));
                    match Fields::Object(object).child(name) {
                        Some(ty) => self.check(value, ty),
                        None => self.problem("field not declared in schema".into()),
                    }
                    self.leave();
                }
            }
            (Type::List(list), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.enter(Element::Index(index as i64));
                    self.check(item, &list.items);
                    self.leave();
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, value: &Value, ty: &Type) {
        match unfit(value, ty) {
            Some(problem) => self.problem(problem),
            None => self.inside(value, ty),
        }
    }

    fn fields(&mut self, fields: &Map<String, Value>, known: Fields<'_>) {
        for (name, value) in fields {
            self.enter(Element::Field(name.clone()));
            match known.child(name) {
                Some(ty) => self.value(value, ty),
                None => self.problem("field not declared in schema".into()),
            }
            let empty = value.is_null() || value.as_object().is_some_and(Map::is_empty);
            if empty || !known.names(name) {
                self.set.insert();
            }
            self.leave();
        }
    }

    fn items(&mut self, items: &[Value], list: &List) {
        let mut counts: BTreeMap<Element, usize> = BTreeMap::new();
        let mut seen = BTreeSet::new();
        let keys: Vec<_> = items.iter().map(|item| item_key(list, item)).collect();
        for key in keys.iter().flatten() {
            *counts.entry(key.clone()).or_default() += 1;
        }
        for (index, (item, key)) in items.iter().zip(keys).enumerate() {
            match key {
                Err(reason) => self.problem(format!("element {index}: {reason}")),
                Ok(key) => {
                    let twice = counts[&key] > 1;
                    if !seen.insert(key.clone()) {
                        self.problem(format!("duplicate entries for key {key}"));
                    }
                    self.enter(key);
                    if !twice {
                        self.value(item, &list.items);
                    }
                    self.set.insert();
                    self.leave();
                }
            }
        }
    }
}

/// What upstream says of a value of another type than its field's.
fn unfit(value: &Value, ty: &Type) -> Option<String> {
    if value.is_null() {
        return None;
    }
    let (fits, wanted) = match ty {
        Type::Object(_) | Type::Map(_) => (value.is_object(), "map"),
        Type::List(_) => (value.is_array(), "list"),
        Type::Scalar(Scalar::Bool) => (value.is_boolean(), "boolean"),
        Type::Scalar(Scalar::Int32 | Scalar::Int64 | Scalar::Double) if !value.is_number() => {
            return Some(format!("expected numeric (int or float), got {}", go::kind(value)));
        }
        Type::Scalar(Scalar::String | Scalar::Bytes) if !value.is_string() => {
            return Some(format!("expected string, got &value.valueUnstructured{{Value:{value}}}"));
        }
        Type::Scalar(_) => (!value.is_object() && !value.is_array(), "any scalar"),
        Type::Either(_) | Type::Any => return None,
    };
    (!fits).then(|| format!("expected {wanted}, got &{{{}}}", go::text(value)))
}
