//! Lookups and comparisons of JSON values that avoid hashing keys, which is most of what `serde_json`'s own cost.
//!
//! Upstream has no counterpart.

use serde_json::{Map, Value};

/// Up to this many keys, comparing each is cheaper than hashing one.
const MAX_SCANNED_KEYS: usize = 24;

/// As [`Map::get`].
pub fn get<'a>(fields: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    if fields.len() > MAX_SCANNED_KEYS {
        return fields.get(name);
    }
    fields.iter().find(|(key, _)| key.as_str() == name).map(|(_, value)| value)
}

/// As `==`. It looks up only the keys that are not at the same position on both sides.
pub fn equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|((name, value), (other_name, other_value))| {
                    let found = if name == other_name { Some(other_value) } else { get(other, name) };
                    found.is_some_and(|found| equal(value, found))
                })
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| equal(one, other))
        }
        _ => one == other,
    }
}

/// Whether two values serialize to the same text: they are equal, and so is the order of their keys.
pub fn identical(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Object(one), Value::Object(other)) => {
            one.len() == other.len()
                && one.iter().zip(other).all(|(one, other)| one.0 == other.0 && identical(one.1, other.1))
        }
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| identical(one, other))
        }
        // 0.0 equals -0.0.
        _ => one == other && one.as_f64().map(f64::to_bits) == other.as_f64().map(f64::to_bits),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn comparisons_agree_with_those_of_values_and_of_texts() {
        let values = json!([
            null, 0, 0.0, -0.0, "0", [], [0], [0, 1], [1, 0], {}, {"a": null}, {"b": null},
            {"a": 1, "b": 2}, {"b": 2, "a": 1}, {"b": 1, "a": 2}, [{"a": 1, "b": 2}], [{"b": 2, "a": 1}],
        ]);
        for one in values.as_array().unwrap() {
            for other in values.as_array().unwrap() {
                let texts = [one, other].map(Value::to_string);
                assert_eq!(equal(one, other), one == other, "{texts:?}");
                assert_eq!(identical(one, other), texts[0] == texts[1], "{texts:?}");
            }
        }
    }

    #[test]
    fn keys_are_found_in_small_and_large_objects() {
        for size in [0, MAX_SCANNED_KEYS, MAX_SCANNED_KEYS + 1] {
            let fields: Map<String, Value> = (0..size).map(|at| (at.to_string(), json!(at))).collect();
            for name in (0..=size).map(|at| at.to_string()) {
                assert_eq!(get(&fields, &name), fields.get(&name));
            }
        }
    }
}
