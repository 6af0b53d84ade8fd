//! Strategic merge patch, with list merging and directives. Upstream:
//! `k8s.io/apimachinery/pkg/util/strategicpatch`.

use super::order::{self, Positions};
use super::{PatchError, Steps};
use crate::go;
use crate::types::{Object, Strategy, Type};
use serde_json::{Map, Value};
use skiff_apimachinery::limits::{self, quoted};
use std::collections::HashSet;
use std::mem;

type Fields = Map<String, Value>;

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const ORDER: &str = "$setElementOrder";
const DELETE: &str = "$deleteFromPrimitiveList";

pub(super) fn malformed(problem: impl Into<String>) -> PatchError {
    PatchError::Malformed(problem.into())
}

fn unknown_directive(patch: Fields) -> PatchError {
    let directive = quoted(go::text(&patch[DIRECTIVE]));
    malformed(format!("unknown patch type: {directive} in map: {}", quoted(go::text(&Value::Object(patch)))))
}

/// Merges a patch into an object. Without a type its lists are replaced.
pub(super) fn object(
    mut live: Fields,
    mut patch: Fields,
    ty: Option<&Object>,
    steps: &mut Steps,
) -> Result<Fields, PatchError> {
    match patch.get(DIRECTIVE).map(Value::as_str) {
        Some(Some("replace")) => {
            patch.shift_remove(DIRECTIVE);
            return Ok(patch);
        }
        Some(Some("delete")) => return Ok(Fields::new()),
        Some(_) => return Err(unknown_directive(patch)),
        None => {}
    }
    // A patch can name the same item of a list again and again.
    steps.take(1 + live.len() / 4)?;
    retain_keys(&mut live, &mut patch, steps)?;
    ordered_lists(&mut live, &mut patch, ty, steps)?;
    let mut removed = HashSet::new();
    for (key, value) in patch {
        if key.starts_with(DELETE) {
            delete_from(&mut live, list_name(&key, DELETE)?, &value, steps)?;
            continue;
        }
        let merged = match live.get_mut(&key).map(mem::take) {
            _ if value.is_null() => None,
            Some(live) => field(live, value, ty, &key, steps)?,
            None => added(value),
        };
        match merged {
            Some(merged) => drop(live.insert(key, merged)),
            None => drop(removed.insert(key)),
        }
    }
    if !removed.is_empty() {
        steps.take(key_steps(&live))?;
        live.retain(|key, _| !removed.contains(key));
    }
    Ok(live)
}

/// What it costs to look all keys up.
fn key_steps(fields: &Fields) -> usize {
    fields.keys().map(|key| 1 + key.len() / 64).sum()
}

/// Merges a field that both sides have.
fn field(
    live: Value,
    patch: Value,
    ty: Option<&Object>,
    name: &str,
    steps: &mut Steps,
) -> Result<Option<Value>, PatchError> {
    let field = ty.and_then(|ty| ty.field(name));
    match (live, patch) {
        (Value::Object(_), Value::Object(mut patch)) if field.is_some_and(|field| field.patch_replaces) => {
            patch.shift_remove(DIRECTIVE);
            Ok(Some(Value::Object(patch)))
        }
        (Value::Object(live), Value::Object(patch)) => {
            let inner = field.and_then(|field| inner(&field.ty));
            object(live, patch, inner, steps).map(Value::Object).map(Some)
        }
        (Value::Array(live), Value::Array(patch)) => {
            let Some(field) = field.filter(|field| field.patch.merge) else {
                return Ok(Some(Value::Array(patch)));
            };
            list(live, patch, &field.patch, inner(&field.ty), steps).map(Value::Array).map(Some)
        }
        (_, patch) => Ok(added(patch)),
    }
}

/// The objects that a type leads to.
fn inner(ty: &Type) -> Option<&Object> {
    match ty {
        Type::Object(object) => Some(object),
        Type::List(list) => inner(&list.items),
        Type::Map(map) => inner(&map.values),
        Type::Either(either) => Some(&either.object),
        Type::Scalar(_) | Type::Any => None,
    }
}

/// A value that the object did not have: without nulls, and without parts that are directives.
fn added(value: Value) -> Option<Value> {
    match value {
        Value::Object(fields) if fields.contains_key(DIRECTIVE) => None,
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            Some(Value::Object(fields.filter_map(|(name, value)| Some((name, added(value)?))).collect()))
        }
        Value::Array(items) => Some(items.into_iter().filter_map(added).collect()),
        value => Some(value),
    }
}

/// `$retainKeys`: fields that it does not name are removed.
fn retain_keys(live: &mut Fields, patch: &mut Fields, steps: &mut Steps) -> Result<(), PatchError> {
    let Some(keys) = patch.shift_remove(RETAIN_KEYS) else { return Ok(()) };
    let wrong = || malformed("invalid patch format of retainKeys");
    let keys: HashSet<&str> = keys.as_array().ok_or_else(wrong)?.iter().filter_map(Value::as_str).collect();
    let retained = |name: &str| keys.contains(name);
    let directive = |name: &str| name.starts_with(DELETE) || name.starts_with(ORDER);
    if patch.iter().any(|(name, value)| !value.is_null() && !directive(name) && !retained(name)) {
        return Err(wrong());
    }
    steps.take(key_steps(live))?;
    live.retain(|name, _| retained(name));
    Ok(())
}

/// The list that a directive like `$setElementOrder/ports` is about.
fn list_name<'a>(directive: &'a str, prefix: &str) -> Result<&'a str, PatchError> {
    let name = directive.strip_prefix(prefix).and_then(|rest| rest.strip_prefix('/'));
    let what = if prefix == ORDER { "setElementOrder list" } else { "primitive list" };
    name.ok_or_else(|| malformed(format!("invalid patch format of {what}")))
}

/// `$setElementOrder`: lists that are merged, and then put in the order that the patch names.
fn ordered_lists(
    live: &mut Fields,
    patch: &mut Fields,
    ty: Option<&Object>,
    steps: &mut Steps,
) -> Result<(), PatchError> {
    let directives: Vec<String> = patch.keys().filter(|key| key.starts_with(ORDER)).cloned().collect();
    for directive in directives {
        let name = list_name(&directive, ORDER)?;
        let wanted = as_list(patch.shift_remove(&directive).unwrap_or_default())?;
        let field = ty.and_then(|ty| ty.field(name)).ok_or_else(|| {
            let owner = ty.map_or("", |ty| ty.go_name());
            let name = quoted(name);
            malformed(format!("unable to find api field in struct {owner} for the json field {name:?}"))
        })?;
        let key = field.patch.key.as_deref();
        let server = live.shift_remove(name).map(as_list).transpose()?;
        let change = patch.shift_remove(name).map(as_list).transpose()?;
        order::check(change.as_deref().unwrap_or_default(), &wanted, key)?;
        let before = Positions::of(server.as_deref().unwrap_or_default(), key, steps)?;
        let merged = match (server, change) {
            (None, None) => continue,
            (Some(server), None) => server,
            (None, Some(change)) => change.into_iter().filter_map(added).collect(),
            (Some(server), Some(change)) if field.patch.merge => {
                list(server, change, &field.patch, inner(&field.ty), steps)?
            }
            (Some(_), Some(change)) => change,
        };
        let ordered = order::arrange(merged, &Positions::of(&wanted, key, steps)?, &before, key);
        live.insert(name.into(), Value::Array(ordered));
    }
    Ok(())
}

fn as_list(value: Value) -> Result<Vec<Value>, PatchError> {
    match value {
        Value::Array(items) => Ok(items),
        _ => Err(malformed("expected a list")),
    }
}

/// `$deleteFromPrimitiveList`.
fn delete_from(live: &mut Fields, name: &str, gone: &Value, steps: &mut Steps) -> Result<(), PatchError> {
    let gone = gone.as_array().ok_or_else(|| malformed("invalid patch format of primitive list"))?;
    if let Some(Value::Array(items)) = live.get_mut(name) {
        steps.take(items.iter().map(limits::steps).sum())?;
        let gone: HashSet<&Value> = gone.iter().collect();
        items.retain(|item| !gone.contains(item));
    }
    Ok(())
}

/// Merges a list item by item.
fn list(
    mut live: Vec<Value>,
    patch: Vec<Value>,
    strategy: &Strategy,
    ty: Option<&Object>,
    steps: &mut Steps,
) -> Result<Vec<Value>, PatchError> {
    if live.iter().chain(&patch).any(Value::is_array) {
        return Err(malformed("lists of lists are not supported"));
    }
    let Some(key) = strategy.key.as_deref() else {
        let (server, wanted) = (Positions::of(&live, None, steps)?, Positions::of(&patch, None, steps)?);
        let mut positions = Positions::of(&live, None, steps)?;
        for item in patch {
            if positions.insert(&item, live.len()) == live.len() {
                live.push(item);
            }
        }
        return Ok(order::arrange(live, &wanted, &server, None));
    };
    let (mut changes, mut gone) = (Vec::with_capacity(patch.len()), HashSet::new());
    let mut replace = false;
    for item in patch {
        let Value::Object(item) = item else { return Err(malformed("list element types are not identical")) };
        match item.get(DIRECTIVE).map(Value::as_str) {
            None => {
                order::key_of(&item, key)?;
                changes.push(item);
            }
            Some(Some("delete")) => drop(gone.insert(order::key_of(&item, key)?.clone())),
            Some(Some("replace")) => replace = true,
            Some(Some("merge")) => {
                return Err(malformed("merging lists cannot yet be specified in the patch"));
            }
            Some(_) => return Err(unknown_directive(item)),
        }
    }
    if replace {
        return Ok(changes.into_iter().map(Value::Object).collect());
    }
    if !gone.is_empty() {
        live.retain(|item| item.get(key).is_none_or(|identity| !gone.contains(identity)));
    }
    let server = Positions::of(&live, Some(key), steps)?;
    let (mut positions, mut wanted) = (Positions::of(&live, Some(key), steps)?, Positions::default());
    for (index, change) in changes.into_iter().enumerate() {
        let identity = order::key_of(&change, key)?;
        wanted.insert(identity, index);
        let at = positions.insert(identity, live.len());
        match live.get_mut(at) {
            Some(Value::Object(item)) => *item = object(mem::take(item), change, ty, steps)?,
            _ => live.push(Value::Object(change)),
        }
    }
    Ok(order::arrange(live, &wanted, &server, Some(key)))
}
