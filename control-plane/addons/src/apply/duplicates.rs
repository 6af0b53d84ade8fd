//! List entries that share their key, which a create takes and a server-side apply does not.
//!
//! All of them must be kept: a variable may refer to its earlier value, and a port may have two names.

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use skiff_schema::{List, ListKind, Type};

/// What identifies an entry; `None` for one that has nothing to be identified by.
fn key(list: &List, item: &Value) -> Option<String> {
    let ListKind::Map(names) = &list.kind else { return (!item.is_null()).then(|| item.to_string()) };
    let fields = item.as_object()?;
    let part = |name: &String| match &list.items {
        _ if !item[name].is_null() => fields.get(name),
        Type::Object(object) => object.field(name)?.default.as_ref(),
        _ => None,
    };
    let parts: Vec<Option<&Value>> = names.iter().map(part).collect();
    parts.iter().any(Option::is_some).then(|| format!("{parts:?}"))
}

fn field_type<'a>(ty: &'a Type, name: &str) -> Option<&'a Type> {
    match ty {
        Type::Object(object) if !object.atomic => object.field(name).map(|field| &field.ty),
        Type::Map(map) if !map.atomic => Some(&map.values),
        _ => None,
    }
}

/// The configuration with only the first entry of each key; `None` if it has no others.
pub(super) fn without(configuration: &Value, ty: &Type) -> Option<Value> {
    let mut unique = configuration.clone();
    remove(&mut unique, ty);
    (unique != *configuration).then_some(unique)
}

fn remove(value: &mut Value, ty: &Type) {
    match (ty, value) {
        (Type::List(list), Value::Array(items)) if list.kind != ListKind::Atomic => {
            let mut seen = HashSet::new();
            items.retain(|item| key(list, item).is_some_and(|key| seen.insert(key)));
            items.iter_mut().for_each(|item| remove(item, &list.items));
        }
        (_, Value::Object(fields)) => {
            for (name, value) in fields {
                if let Some(ty) = field_type(ty, name) {
                    remove(value, ty);
                }
            }
        }
        _ => {}
    }
}

/// Puts what [`without`] has left out of a configuration into the object that the rest was applied to.
pub(super) fn restore(merged: &mut Value, configuration: &Value, ty: &Type) {
    match (ty, merged, configuration) {
        (Type::List(list), Value::Array(merged), Value::Array(configured))
            if list.kind != ListKind::Atomic =>
        {
            *merged = restore_list(std::mem::take(merged), configured, list);
        }
        (_, Value::Object(fields), Value::Object(configured)) => {
            for (name, value) in fields {
                if let Some((configured, ty)) = configured.get(name).zip(field_type(ty, name)) {
                    restore(value, configured, ty);
                }
            }
        }
        _ => {}
    }
}

/// `merged` has the first entry of each key in the file's order, among those of other managers. Each is followed by
/// the repeated entries that follow it in the file.
fn restore_list(merged: Vec<Value>, configured: &[Value], list: &List) -> Vec<Value> {
    let mut runs: HashMap<String, (&Value, Vec<Value>)> = HashMap::new();
    let mut previous = String::new();
    for (key, item) in configured.iter().filter_map(|item| Some((key(list, item)?, item))) {
        if !runs.contains_key(&key) {
            previous = key;
            runs.insert(previous.clone(), (item, Vec::new()));
        } else if let Some((_, repeated)) = runs.get_mut(&previous) {
            repeated.push(item.clone());
        }
    }
    let mut restored = Vec::with_capacity(merged.len());
    for mut item in merged {
        let (first, repeated) = key(list, &item).and_then(|key| runs.remove(&key)).unzip();
        if let Some(first) = first {
            restore(&mut item, first, &list.items);
        }
        restored.push(item);
        restored.extend(repeated.into_iter().flatten());
    }
    restored
}
