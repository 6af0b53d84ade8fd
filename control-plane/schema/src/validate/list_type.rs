//! The uniqueness of the items of `set` lists, and of the keys of `map` lists.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/apiserver/schema/listtype`.

use std::collections::{HashMap, HashSet};

use serde_json::Value;
use skiff_apimachinery::field::{ErrorList, Path};

use super::Node;

/// Validates all lists of an object.
pub fn validate_list_types(object: &Value, schema: Node<'_>) -> ErrorList {
    let mut errors = ErrorList::default();
    schema.walk(object, &Path::default(), &mut |schema, value, path| {
        let Value::Array(items) = value else { return };
        match schema.list_type() {
            Some("set") => validate_unique(items, path, &mut errors),
            Some("map") => validate_map(items, schema, path, &mut errors),
            _ => {}
        }
    });
    errors
}

fn validate_map(items: &[Value], schema: Node<'_>, path: &Path, errors: &mut ErrorList) {
    if let Some((index, item)) =
        items.iter().enumerate().find(|(_, item)| !item.is_object() && !item.is_null())
    {
        return errors.invalid(path.index(index), item, "must be an object for an array of list-type map");
    }
    if items.len() < 2 {
        return;
    }
    let names: HashSet<&str> = schema.list_map_keys().collect();
    let key = |item: &Value| {
        let fields = item.as_object().into_iter().flatten().filter(|(name, _)| names.contains(name.as_str()));
        let mut key: Value = fields.map(|(name, value)| (name.clone(), value.clone())).collect();
        key.sort_all_objects();
        key
    };
    validate_unique(&items.iter().map(key).collect::<Vec<_>>(), path, errors);
}

/// Reports the second occurrence of each value.
fn validate_unique(values: &[Value], path: &Path, errors: &mut ErrorList) {
    let mut seen: HashMap<&Value, usize> = HashMap::with_capacity(values.len());
    for (index, value) in values.iter().enumerate() {
        if *seen.entry(value).and_modify(|count| *count += 1).or_insert(1) == 2 {
            errors.duplicate(path.index(index), value);
        }
    }
}
