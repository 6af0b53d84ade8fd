//! The fields that differ between two objects. Upstream: structured-merge-diff's `typed.Comparison`.

use super::element::Element;
use super::set::{Builder, FieldSet};
use super::shape::{Fields, Shape, item_key, shape};
use crate::types::{List, Type};
use serde_json::{Map, Value};
use skiff_apimachinery::value::{equal, get};
use std::collections::BTreeMap;

/// Down to this depth, equal values are skipped without a walk. Each level may compare the whole object once more.
const SKIP_EQUAL_DEPTH: usize = 2;

/// The fields that differ. No field is in more than one set.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) added: FieldSet,
    pub(super) modified: FieldSet,
    pub(super) removed: FieldSet,
}

impl Comparison {
    /// Compares an object as it was with what it became. Items that are there twice are compared
    /// as one; one without a key is passed over.
    pub(super) fn new(old: &Value, new: &Value, ty: &Type) -> Self {
        Walk::default().compare(old, new, ty)
    }

    /// The same for a `new` without managedFields, as if `old` had none either.
    pub(super) fn without_managers(old: &Value, new: &Value, ty: &Type) -> Self {
        Walk { ignored: old["metadata"].get("managedFields"), ..Walk::default() }.compare(old, new, ty)
    }

    /// Without fields that the endpoint never changes.
    pub(super) fn without(self, reset: &FieldSet) -> Self {
        Self {
            added: self.added.difference_with_below(reset),
            modified: self.modified.difference_with_below(reset),
            removed: self.removed.difference_with_below(reset),
        }
    }

    pub(super) fn changed(&self) -> FieldSet {
        self.modified.clone().union(&self.added)
    }
}

#[derive(Default)]
struct Walk<'a> {
    /// A field of the old object to pass over, known by its address.
    ignored: Option<&'a Value>,
    added: Builder,
    modified: Builder,
    removed: Builder,
    depth: usize,
}

type Side<'a> = Option<&'a Value>;

fn fields(side: Side<'_>) -> Option<&Map<String, Value>> {
    side.and_then(Value::as_object).filter(|fields| !fields.is_empty())
}

fn items(side: Side<'_>) -> &[Value] {
    side.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn are_equal(old: Side<'_>, new: Side<'_>) -> bool {
    old.zip(new).is_some_and(|(old, new)| equal(old, new))
}

impl Walk<'_> {
    fn compare(mut self, old: &Value, new: &Value, ty: &Type) -> Comparison {
        self.values(Some(old), Some(new), ty);
        Comparison {
            added: self.added.finish(),
            modified: self.modified.finish(),
            removed: self.removed.finish(),
        }
    }

    fn values(&mut self, old: Side<'_>, new: Side<'_>, ty: &Type) {
        if (1..=SKIP_EQUAL_DEPTH).contains(&self.depth) && are_equal(old, new) {
            return;
        }
        let shapes = (shape(ty, old.or(new)), shape(ty, new.or(old)));
        match shapes {
            (Shape::Fields(known), Shape::Fields(_)) if fields(old).is_some() || fields(new).is_some() => {
                self.fields(fields(old), fields(new), known);
            }
            (Shape::Items(list), _) if !items(old).is_empty() || !items(new).is_empty() => {
                self.items(items(old), items(new), list);
            }
            // An open field was an object, or became one.
            (Shape::Fields(known), Shape::Leaf) => {
                self.fields(fields(old), None, known);
                return self.modified.insert();
            }
            (Shape::Leaf, Shape::Fields(known)) => {
                self.fields(None, fields(new), known);
                return self.modified.insert();
            }
            _ => return self.leaf(old, new),
        }
        // The object or list itself came or went.
        match (old, new) {
            (None, _) => self.added.insert(),
            (_, None) => self.removed.insert(),
            _ => {}
        }
    }

    fn leaf(&mut self, old: Side<'_>, new: Side<'_>) {
        match (old, new) {
            (None, _) => self.added.insert(),
            (_, None) => self.removed.insert(),
            _ if !are_equal(old, new) => self.modified.insert(),
            _ => {}
        }
    }

    fn child(&mut self, element: Element, old: Side<'_>, new: Side<'_>, ty: &Type) {
        self.at(&|| element.clone(), |walk| walk.values(old, new, ty));
    }

    fn at(&mut self, element: &dyn Fn() -> Element, visit: impl FnOnce(&mut Self)) {
        self.sets().into_iter().for_each(Builder::enter);
        self.depth += 1;
        visit(self);
        self.depth -= 1;
        self.sets().into_iter().for_each(|set| set.leave(element));
    }

    fn sets(&mut self) -> [&mut Builder; 3] {
        [&mut self.added, &mut self.modified, &mut self.removed]
    }

    fn fields(
        &mut self,
        old: Option<&Map<String, Value>>,
        new: Option<&Map<String, Value>>,
        known: Fields<'_>,
    ) {
        for (name, before) in old.into_iter().flatten() {
            if !self.ignored.is_some_and(|ignored| std::ptr::eq(ignored, before)) {
                self.field(name, Some(before), new.and_then(|new| get(new, name)), known);
            }
        }
        for (name, after) in new.into_iter().flatten() {
            if old.and_then(|old| get(old, name)).is_none() {
                self.field(name, None, Some(after), known);
            }
        }
    }

    fn field(&mut self, name: &str, old: Side<'_>, new: Side<'_>, known: Fields<'_>) {
        let ty = known.child(name).unwrap_or(&Type::Any);
        self.at(&|| Element::Field(name.to_owned()), |walk| walk.values(old, new, ty));
    }

    fn items(&mut self, old: &[Value], new: &[Value], list: &List) {
        let mut sides: BTreeMap<Element, (Vec<&Value>, Vec<&Value>)> = BTreeMap::new();
        for item in old {
            if let Ok(key) = item_key(list, item) {
                sides.entry(key).or_default().0.push(item);
            }
        }
        for item in new {
            if let Ok(key) = item_key(list, item) {
                sides.entry(key).or_default().1.push(item);
            }
        }
        for (key, (old, new)) in sides {
            match (old.as_slice(), new.as_slice()) {
                ([] | [_], [] | [_]) => {
                    self.child(key, old.first().copied(), new.first().copied(), &list.items)
                }
                (old, new) => self.twice(key, old, new, list),
            }
        }
    }

    /// Items that share their key on one side or on both: they are a whole.
    fn twice(&mut self, key: Element, old: &[&Value], new: &[&Value], list: &List) {
        if old.len() < 2 {
            if let Some(old) = old.first() {
                self.child(key.clone(), Some(old), None, &list.items);
            }
        } else if new.len() < 2
            && let Some(new) = new.first()
        {
            self.child(key.clone(), None, Some(new), &list.items);
        }
        self.at(&|| key.clone(), |walk| match (old.len() < 2, new.len() < 2) {
            (true, _) => walk.added.insert(),
            (_, true) => walk.removed.insert(),
            _ if old != new => walk.modified.insert(),
            _ => {}
        });
    }
}
