//! Lists of bounded length. The items of one that is too long are not validated.

use std::collections::HashSet;
use std::hash::Hash;

use serde::Serialize;

use crate::prelude::*;

/// The items to validate, each with its path. Upstream: `validateSlice`.
pub(super) fn bounded<'a, T>(
    list: &'a Option<Vec<T>>,
    max: usize,
    path: &Path,
    errors: &mut ErrorList,
) -> Vec<(Path, &'a T)> {
    let list = list.items();
    if list.len() > max {
        errors.too_many(path, list.len(), max);
        return Vec::new();
    }
    list.iter().enumerate().map(|(index, item)| (path.index(index), item)).collect()
}

/// The same for a list whose items have unique keys. Upstream: `validateSet`.
pub(super) fn unique<'a, T, K: Eq + Hash + Serialize>(
    list: &'a Option<Vec<T>>,
    max: usize,
    key: impl Fn(&'a T) -> K,
    path: &Path,
    errors: &mut ErrorList,
) -> Vec<(Path, &'a T)> {
    let (items, mut keys) = (bounded(list, max, path, errors), HashSet::new());
    for (path, item) in &items {
        if let Some(repeated) = keys.replace(key(item)) {
            errors.duplicate(path, repeated);
        }
    }
    items
}
