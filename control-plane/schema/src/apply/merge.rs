//! Merges an applied configuration into an object, and removes fields from it. Upstream:
//! structured-merge-diff's `TypedValue.Merge` and `RemoveItems`.

use super::element::Element;
use super::set::FieldSet;
use super::shape::{Shape, item_key, shape};
use crate::types::{List, Type};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};

/// Merges a configuration into an object; the configuration was checked before.
pub(super) fn merge(live: &Value, configured: &Value, ty: &Type) -> Value {
    match (shape(ty, Some(configured)), live, configured) {
        (Shape::Fields(known), Value::Object(live), Value::Object(configured)) => {
            let mut merged = Map::with_capacity(live.len());
            for (name, value) in live {
                let ty = known.child(name).unwrap_or(&Type::Any);
                let value = configured.get(name).map_or_else(|| value.clone(), |new| merge(value, new, ty));
                merged.insert(name.clone(), value);
            }
            let added = configured.iter().filter(|(name, _)| !live.contains_key(*name));
            merged.extend(added.map(|(name, value)| (name.clone(), value.clone())));
            Value::Object(merged)
        }
        // Null says nothing about what is inside.
        (Shape::Fields(_), Value::Object(fields), Value::Null) if !fields.is_empty() => live.clone(),
        (Shape::Items(_), Value::Array(items), Value::Null) if !items.is_empty() => live.clone(),
        (Shape::Items(list), Value::Array(live), Value::Array(configured)) => items(live, configured, list),
        _ => configured.clone(),
    }
}

/// Merges lists: the configuration's items keep its order, and the others their place before the
/// next item that both have.
fn items(live: &[Value], configured: &[Value], list: &List) -> Value {
    let keys = |items: &[Value]| -> Vec<Option<Element>> {
        items.iter().map(|item| item_key(list, item).ok()).collect()
    };
    let (ours, theirs) = (keys(live), keys(configured));
    let wanted: BTreeSet<&Element> = theirs.iter().flatten().collect();
    // Items of the same key are no partner to merge with.
    let mut partners: BTreeMap<&Element, Option<&Value>> = BTreeMap::new();
    for (key, item) in ours.iter().zip(live) {
        if let Some(key) = key {
            partners.entry(key).and_modify(|partner| *partner = None).or_insert(Some(item));
        }
    }
    let mut shared = theirs.iter().flatten().filter(|key| partners.contains_key(key)).peekable();
    let mut merged = Vec::with_capacity(live.len() + configured.len());
    let (mut left, mut right) = (0, 0);
    let mut done: BTreeSet<&Element> = BTreeSet::new();
    while left < live.len() || right < configured.len() {
        let mine = ours.get(left).and_then(Option::as_ref);
        let their = theirs.get(right).and_then(Option::as_ref);
        let both = mine.is_some_and(|mine| wanted.contains(mine));
        if left < live.len() && !both {
            merged.push(live[left].clone());
            left += 1;
            continue;
        }
        if mine.is_some() && mine != their {
            // Not the next one that both have: it moves behind that one.
            let moves = their.is_some() && shared.peek().is_some_and(|next| Some(*next) != mine);
            let gone = mine.is_some_and(|mine| done.contains(mine));
            left += usize::from(moves || gone);
            if moves {
                continue;
            }
        } else {
            left += usize::from(mine.is_some());
        }
        let Some(key) = their else { continue };
        let partner = partners.get(key).copied().flatten();
        let change = &configured[right];
        merged.push(partner.map_or_else(|| change.clone(), |live| merge(live, change, &list.items)));
        done.insert(key);
        shared.next_if(|next| *next == key);
        right += 1;
    }
    Value::Array(merged)
}

/// Takes fields out of an object. Lists and objects that lose everything go too.
pub(super) fn remove(value: &Value, gone: &FieldSet, ty: &Type) -> Value {
    match (shape(ty, Some(value)), value) {
        (Shape::Fields(known), Value::Object(fields)) => {
            let mut left = Map::with_capacity(fields.len());
            for (name, value) in fields {
                let element = Element::Field(name.clone());
                if gone.has(&element) {
                    continue;
                }
                let ty = known.child(name).unwrap_or(&Type::Any);
                let value =
                    gone.below(&element).map_or_else(|| value.clone(), |gone| remove(value, gone, ty));
                left.insert(name.clone(), value);
            }
            if left.is_empty() { Value::Null } else { Value::Object(left) }
        }
        (Shape::Items(list), Value::Array(items)) => {
            let left = items.iter().filter_map(|item| {
                let Ok(key) = item_key(list, item) else { return Some(item.clone()) };
                if gone.has(&key) {
                    return None;
                }
                Some(gone.below(&key).map_or_else(|| item.clone(), |gone| remove(item, gone, &list.items)))
            });
            let left: Vec<_> = left.collect();
            if left.is_empty() { Value::Null } else { Value::Array(left) }
        }
        (_, value) if value.is_object() || value.is_array() => Value::Null,
        (_, value) => value.clone(),
    }
}
