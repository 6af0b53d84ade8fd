//! Formatting helpers shared by printer columns.

use serde_json::Value;

use crate::object;

/// The placeholder for an empty cell.
pub(super) const NONE: &str = "<none>";

/// The length of the list or map at a path.
pub(super) fn count(value: &Value, path: &str) -> usize {
    match object::at(value, path) {
        Some(Value::Array(items)) => items.len(),
        Some(Value::Object(entries)) => entries.len(),
        _ => 0,
    }
}

/// The items at a path; none where there is no list.
pub(super) fn items<'a>(value: &'a Value, path: &str) -> &'a [Value] {
    object::at(value, path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// A value as text, without quotes.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Joins with commas; `<none>` if empty.
pub(super) fn join(texts: impl IntoIterator<Item = String>) -> String {
    let texts: Vec<String> = texts.into_iter().filter(|text| !text.is_empty()).collect();
    if texts.is_empty() { NONE.to_owned() } else { texts.join(",") }
}

/// A field of all items at a path, joined with commas.
pub(super) fn each(value: &Value, path: &str, field: &str) -> String {
    items(value, path).iter().map(|item| object::text(item, field)).collect::<Vec<_>>().join(",")
}

/// The first three texts and the number of the others; `empty` if there are none.
pub(super) fn first_three(texts: impl Iterator<Item = String>, count: usize, empty: &str) -> String {
    let first = texts.take(3).collect::<Vec<_>>().join(",");
    match count {
        4.. => format!("{first} + {} more...", count - 3),
        _ if first.is_empty() => empty.to_owned(),
        _ => first,
    }
}

/// The first non-empty string of these paths.
pub(super) fn first_of<'a>(value: &'a Value, paths: &[&str]) -> &'a str {
    paths.iter().map(|path| object::text(value, path)).find(|text| !text.is_empty()).unwrap_or_default()
}

/// `name.group`, or the name alone in the core group.
pub(super) fn qualified(name: &str, group: &str) -> String {
    if group.is_empty() { name.to_owned() } else { format!("{name}.{group}") }
}

/// The name, marked if one of these annotations makes it the default class.
pub(super) fn class_name(class: &Value, annotations: &[&str]) -> String {
    let is_default = annotations.iter().any(|key| class["metadata"]["annotations"][key] == "true");
    format!("{}{}", object::text(class, "metadata.name"), if is_default { " (default)" } else { "" })
}

/// Whether the object has a deletionTimestamp.
pub(super) fn is_deleting(value: &Value) -> bool {
    !object::text(value, "metadata.deletionTimestamp").is_empty()
}

/// Labels: `a=b,c=d`, sorted.
pub(super) fn labels(value: &Value, path: &str) -> String {
    let entries = object::at(value, path).and_then(Value::as_object);
    let mut texts: Vec<String> = entries
        .map(|entries| entries.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect())
        .unwrap_or_default();
    texts.sort();
    join(texts)
}

/// Formats a LabelSelector in its string form.
pub(super) fn selector(value: &Value, path: &str) -> String {
    let Some(selector) = object::at(value, path) else { return NONE.to_owned() };
    let labels = selector["matchLabels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| (key.as_str(), format!("{key}={}", plain(value))));
    let expressions = items(selector, "matchExpressions").iter().map(|expression| {
        let key = object::text(expression, "key");
        let mut values: Vec<String> = items(expression, "values").iter().map(plain).collect();
        values.sort();
        let values = values.join(",");
        let text = match object::text(expression, "operator") {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.to_owned(),
            _ => format!("!{key}"),
        };
        (key, text)
    });
    let mut requirements: Vec<_> = labels.chain(expressions).collect();
    requirements.sort_by_key(|(key, _)| *key);
    join(requirements.into_iter().map(|(_, text)| text))
}

/// The status of a condition; empty if it is absent.
pub(super) fn condition<'a>(value: &'a Value, kind: &str) -> &'a str {
    of_condition(value, kind, "status")
}

/// A field of a condition.
pub(super) fn of_condition<'a>(value: &'a Value, kind: &str, field: &str) -> &'a str {
    let conditions = items(value, "status.conditions").iter();
    let mut found = conditions.filter(|condition| object::text(condition, "type") == kind);
    found.next().map_or("", |condition| object::text(condition, field))
}
