//! Element order of merged lists (`$setElementOrder`). Upstream:
//! `k8s.io/apimachinery/pkg/util/strategicpatch`.

use super::strategic::malformed;
use super::{PatchError, Steps};
use crate::go;
use serde_json::{Map, Value};
use skiff_apimachinery::limits::{self, quoted};
use std::collections::HashMap;

/// What tells an item of a list apart.
pub(super) fn key_of<'a>(item: &'a Map<String, Value>, key: &str) -> Result<&'a Value, PatchError> {
    let missing = || {
        let item = quoted(go::text(&Value::Object(item.clone())));
        malformed(format!("map: {item} does not contain declared merge key: {key}"))
    };
    item.get(key).ok_or_else(missing)
}

/// The merge key's value, or the item itself in a list without one.
fn identity<'a>(item: &'a Value, key: Option<&str>) -> Option<&'a Value> {
    key.map_or(Some(item), |key| item.get(key))
}

/// Where the items of a list stand, by their identity; of equal ones the first.
#[derive(Default)]
pub(super) struct Positions(HashMap<Value, usize>);

impl Positions {
    pub(super) fn of(list: &[Value], key: Option<&str>, steps: &mut Steps) -> Result<Self, PatchError> {
        let mut positions = Self::default();
        for (at, item) in list.iter().enumerate() {
            let identity = identity(item, key);
            steps.take(identity.map_or(1, limits::steps))?;
            if let Some(identity) = identity {
                positions.insert(identity, at);
            }
        }
        Ok(positions)
    }

    /// Notes a position, unless the identity has one; returns the one that counts.
    pub(super) fn insert(&mut self, identity: &Value, at: usize) -> usize {
        *self.0.entry(identity.clone()).or_insert(at)
    }

    fn find(&self, item: &Value, key: Option<&str>) -> Option<usize> {
        self.0.get(identity(item, key)?).copied()
    }
}

/// Checks that a patch's items stand in the order that the patch itself names.
pub(super) fn check(items: &[Value], wanted: &[Value], key: Option<&str>) -> Result<(), PatchError> {
    if wanted.is_empty() {
        return Ok(());
    }
    let mut rest = wanted.iter();
    let follows = |item: &Value| {
        let wanted = identity(item, key);
        wanted.is_some() && rest.any(|other| identity(other, key) == wanted)
    };
    if items.iter().filter(|item| item.get("$patch").is_none()).all(follows) {
        return Ok(());
    }
    let (items, wanted) = (quoted(go::text(&Value::from(items))), quoted(go::text(&Value::from(wanted))));
    Err(malformed(format!(
        "The order in patch list:\n{items}\n doesn't match $setElementOrder list:\n{wanted}\n"
    )))
}

/// Arranges merged items: those of the patch as the patch has them, the others as the server had
/// them. Where the two meet, an item of the server's goes first only if it did before.
pub(super) fn arrange(
    merged: Vec<Value>,
    wanted: &Positions,
    server: &Positions,
    key: Option<&str>,
) -> Vec<Value> {
    let placed = merged.into_iter().map(|item| (wanted.find(&item, key), server.find(&item, key), item));
    let (mut patched, mut others): (Vec<_>, Vec<_>) = placed.partition(|(wanted, ..)| wanted.is_some());
    patched.sort_by_key(|(wanted, ..)| *wanted);
    // What the server did not have comes last, in the order of the merge.
    others.sort_by_key(|(_, before, _)| before.unwrap_or(usize::MAX));
    let mut arranged = Vec::with_capacity(patched.len() + others.len());
    let (mut patched, mut others) = (patched.into_iter().peekable(), others.into_iter().peekable());
    while let (Some((_, patch, _)), Some((_, other, _))) = (patched.peek(), others.peek()) {
        let first = matches!((other, patch), (Some(a), Some(b)) if a < b);
        arranged.extend(if first { others.next() } else { patched.next() }.map(|(.., item)| item));
    }
    arranged.extend(patched.chain(others).map(|(.., item)| item));
    arranged
}
