//! Field sets. Upstream: structured-merge-diff's `fieldpath.Set`.

use super::ApplyError;
use super::element::Element;
use super::shape::{Shape, shape};
use crate::types::Type;
use serde_json::{Map, Value};
use skiff_apimachinery::limits::{self, quoted};
use skiff_apimachinery::value::get;
use std::collections::BTreeMap;
use std::mem;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

/// A set of fields, as `fieldsV1` writes it.
///
/// A field that holds others may be in the set itself, or only some of those.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldSet(Children);

/// Copied on write, so that a union or a difference shares all that it does not change.
#[derive(Clone, Debug, Default)]
struct Children(Option<Arc<BTreeMap<Element, Node>>>);

impl Deref for Children {
    type Target = BTreeMap<Element, Node>;

    fn deref(&self) -> &Self::Target {
        static EMPTY: BTreeMap<Element, Node> = BTreeMap::new();
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl DerefMut for Children {
    fn deref_mut(&mut self) -> &mut Self::Target {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

impl PartialEq for Children {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Children {}

impl FromIterator<(Element, Node)> for Children {
    fn from_iter<I: IntoIterator<Item = (Element, Node)>>(nodes: I) -> Self {
        let nodes: BTreeMap<_, _> = nodes.into_iter().collect();
        Children((!nodes.is_empty()).then(|| Arc::new(nodes)))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Node {
    /// Whether the field itself is in the set.
    member: bool,
    below: FieldSet,
}

impl Node {
    fn useful(&self) -> bool {
        self.member || !self.below.is_empty()
    }
}

/// Builds a set along a walk through an object, without looking the path up for each field.
#[derive(Default)]
pub(super) struct Builder {
    current: Node,
    parents: Vec<Node>,
}

impl Builder {
    /// Steps down to a field or an item.
    pub(super) fn enter(&mut self) {
        self.parents.push(mem::take(&mut self.current));
    }

    /// Adds the field where the walk is; the object as a whole is no field.
    pub(super) fn insert(&mut self) {
        self.current.member = true;
    }

    /// Steps up again from an element, which is made only if the set has something there.
    pub(super) fn leave(&mut self, element: impl FnOnce() -> Element) {
        let child = mem::replace(&mut self.current, self.parents.pop().unwrap_or_default());
        if child.useful() {
            let element = element();
            let below = self.current.below.share(&element, child.below);
            let known = self.current.below.0.entry(element).or_default();
            known.member |= child.member;
            known.below = below.union(&known.below);
        }
    }

    pub(super) fn finish(self) -> FieldSet {
        self.current.below
    }
}

impl FieldSet {
    /// Reads `fieldsV1`. Steps of unknown kinds are passed over.
    pub fn from_fields_v1(value: &Value) -> Result<Self, ApplyError> {
        Self::read(value, None)
    }

    /// The same, with the top-level key `unread` in place of the fields below it.
    pub(super) fn read(value: &Value, unread: Option<&str>) -> Result<Self, ApplyError> {
        let wrong = |reason: &str| ApplyError::Malformed(format!("error decoding fields: {reason}"));
        let Value::Object(fields) = value else { return Err(wrong("must be an object")) };
        let mut set = Self::default();
        for (key, below) in fields.iter().filter(|(key, _)| *key != ".") {
            let Some(element) = Element::read(key).map_err(|reason| wrong(&reason))? else { continue };
            if unread == Some(key.as_str()) && below.is_object() {
                set.0.insert(element, Node { member: true, below: Self::default() });
                continue;
            }
            let member = below.as_object().is_some_and(|below| below.is_empty() || get(below, ".").is_some());
            let below = set.share(&element, Self::read(below, None)?);
            set.0.insert(element, Node { member, below });
        }
        Ok(set)
    }

    /// `below`, or the equal set of the child before `element`: the items of a long list mostly have the same fields.
    fn share(&self, element: &Element, below: Self) -> Self {
        if below.is_empty() {
            return below;
        }
        match self.0.range::<Element, _>(..element).next_back() {
            Some((_, before)) if before.below == below => before.below.clone(),
            _ => below,
        }
    }

    /// Writes `fieldsV1`.
    pub fn to_fields_v1(&self) -> Value {
        self.write(false)
    }

    /// The same for the set below a field, which may be a member itself.
    fn write(&self, is_member: bool) -> Value {
        let has_dot = is_member && !self.is_empty();
        let mut fields = Map::with_capacity(self.0.len() + usize::from(has_dot));
        if has_dot {
            fields.insert(".".into(), Value::Object(Map::new()));
        }
        for (element, node) in &*self.0 {
            fields.insert(element.write(), node.below.write(node.member));
        }
        Value::Object(fields)
    }

    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a field; the object as a whole is no field.
    fn insert(&mut self, path: &[Element]) {
        let Some((first, rest)) = path.split_first() else { return };
        let node = self.0.entry(first.clone()).or_default();
        if rest.is_empty() { node.member = true } else { node.below.insert(rest) }
    }

    /// A set of one or more fields that are found by names alone.
    pub(super) fn of_names(paths: &[&[&str]]) -> Self {
        let mut set = Self::default();
        for path in paths {
            set.insert(&path.iter().map(|name| Element::Field((*name).into())).collect::<Vec<_>>());
        }
        set
    }

    /// Whether a field right below is in the set itself.
    pub(super) fn has(&self, element: &Element) -> bool {
        self.0.get(element).is_some_and(|node| node.member)
    }

    /// What the set has below a field.
    pub(super) fn below(&self, element: &Element) -> Option<&Self> {
        self.0.get(element).map(|node| &node.below).filter(|below| !below.is_empty())
    }

    pub(super) fn union(mut self, other: &Self) -> Self {
        if self.is_empty() {
            return other.clone();
        }
        for (element, theirs) in &*other.0 {
            let ours = self.0.entry(element.clone()).or_default();
            ours.member |= theirs.member;
            ours.below = mem::take(&mut ours.below).union(&theirs.below);
        }
        self
    }

    pub(super) fn intersection(&self, other: &Self) -> Self {
        let shared = self.0.iter().filter_map(|(element, ours)| {
            let theirs = other.0.get(element)?;
            let below = ours.below.intersection(&theirs.below);
            Some((element.clone(), Node { member: ours.member && theirs.member, below }))
        });
        Self(shared.filter(|(_, node)| node.useful()).collect())
    }

    /// Without the fields of another set; what lies below them stays.
    pub(super) fn difference(&self, other: &Self) -> Self {
        self.without(other, false)
    }

    /// Without the fields of another set and all that lies below them.
    pub(super) fn difference_with_below(&self, other: &Self) -> Self {
        self.without(other, true)
    }

    fn without(&self, other: &Self, deep: bool) -> Self {
        if self.0.iter().all(|(element, ours)| ours.useful() && !other.0.contains_key(element)) {
            return self.clone();
        }
        let left = self.0.iter().map(|(element, ours)| match other.0.get(element) {
            Some(theirs) if deep && theirs.member => (element.clone(), Node::default()),
            Some(theirs) => {
                let below = ours.below.without(&theirs.below, deep);
                (element.clone(), Node { member: ours.member && !theirs.member, below })
            }
            None => (element.clone(), ours.clone()),
        });
        Self(left.filter(|(_, node)| node.useful()).collect())
    }

    /// With all fields that the schema names on the way to those of the set: who has `a.b.c` has `a`
    /// too if it is a field of a known object, and not if it is a key of a map.
    pub(super) fn with_named(&self, ty: &Type) -> Self {
        let nodes = self.0.iter().map(|(element, node)| {
            let (child, named) = match (shape(ty, None), element) {
                (Shape::Fields(fields), Element::Field(name)) => {
                    let named = fields.names(name);
                    (fields.child(name), named)
                }
                (Shape::Items(list), Element::Key(_)) => (Some(&list.items), false),
                _ => (None, false),
            };
            let below = node.below.with_named(child.unwrap_or(&Type::Any));
            (element.clone(), Node { member: node.member || named, below })
        });
        Self(nodes.collect())
    }

    /// The paths of fields below which the set has nothing, as conflicts name them: as many as one error may.
    pub(super) fn leaves(&self) -> Vec<String> {
        let mut leaves = Vec::new();
        self.collect_leaves("", &mut leaves);
        leaves
    }

    fn collect_leaves(&self, parent: &str, leaves: &mut Vec<String>) {
        for (element, node) in &*self.0 {
            if leaves.len() == limits::CAUSES {
                return;
            }
            let path = quoted(format_args!("{parent}{element}"));
            if node.below.is_empty() { leaves.push(path) } else { node.below.collect_leaves(&path, leaves) }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn equal_items_share_their_fields_until_one_changes() {
        let read = |fields: Value| FieldSet::from_fields_v1(&fields).unwrap();
        let set = read(json!({"f:a": {"f:x": {}}, "f:b": {"f:x": {}}}));
        let below: Vec<_> = set.0.values().map(|node| &*node.below.0).collect();
        assert!(std::ptr::eq(below[0], below[1]));
        let more = set.clone().union(&read(json!({"f:b": {"f:y": {}}})));
        assert_eq!(more.to_fields_v1(), json!({"f:a": {"f:x": {}}, "f:b": {"f:x": {}, "f:y": {}}}));
        assert_eq!(more.difference(&set).to_fields_v1(), json!({"f:b": {"f:y": {}}}));
    }
}
