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

/// A field of all items at a path.
pub(super) fn each(value: &Value, path: &str, field: &str) -> String {
    join(items(value, path).iter().map(|item| object::text(item, field).to_owned()))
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
    let labels = labels(selector, "matchLabels");
    let expressions = items(selector, "matchExpressions").iter().map(|expression| {
        let key = object::text(expression, "key");
        let values: Vec<String> = items(expression, "values").iter().map(plain).collect();
        let values = values.join(",");
        match object::text(expression, "operator") {
            "In" => format!("{key} in ({values})"),
            "NotIn" => format!("{key} notin ({values})"),
            "Exists" => key.to_owned(),
            _ => format!("!{key}"),
        }
    });
    join(std::iter::once(labels).filter(|labels| labels != NONE).chain(expressions))
}

/// Access modes, abbreviated.
pub(super) fn access_modes(value: &Value, path: &str) -> String {
    let short = |mode: &Value| match mode.as_str().unwrap_or_default() {
        "ReadWriteOnce" => "RWO".to_owned(),
        "ReadOnlyMany" => "ROX".to_owned(),
        "ReadWriteMany" => "RWX".to_owned(),
        "ReadWriteOncePod" => "RWOP".to_owned(),
        other => other.to_owned(),
    };
    let modes: Vec<String> = items(value, path).iter().map(short).collect();
    modes.join(",")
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
