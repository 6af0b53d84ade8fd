//! Parsing, lookups and comparisons of JSON values with less hashing and allocation than `serde_json`'s own.
//!
//! Upstream has no counterpart.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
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

/// As `serde_json::from_slice`, but it checks UTF-8 once and allocates each object once, at its size. Input from
/// outside needs the limits of [`json::parse`](crate::json::parse).
pub fn from_slice(text: &[u8]) -> Result<Value, serde_json::Error> {
    let Ok(text) = std::str::from_utf8(text) else { return serde_json::from_slice(text) };
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = ValueSeed { pending: &mut Vec::with_capacity(64) }.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(value)
}

struct ValueSeed<'a> {
    /// The fields of the objects that are not closed yet, outermost first.
    pending: &'a mut Vec<(String, Value)>,
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element_seed(ValueSeed { pending: &mut *self.pending })? {
            list.push(item);
        }
        Ok(Value::Array(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let start = self.pending.len();
        while let Some(key) = fields.next_key::<String>()? {
            let value = fields.next_value_seed(ValueSeed { pending: &mut *self.pending })?;
            self.pending.push((key, value));
        }
        Ok(Value::Object(self.pending.drain(start..).collect()))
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

    #[test]
    fn parsing_gives_the_values_and_errors_of_serde_json() {
        let nested =
            r#"{"z": {"b": [{}, {"c": null}, []], "ä\n": true}, "a": 1, "n": [-1, 0.5, 1e300], "a": "\""}"#;
        let deep = "[".repeat(1000);
        let texts: [&[u8]; 6] = [nested.as_bytes(), deep.as_bytes(), b"", b"{} 1", b"{\"a\":", b"\"\xff\""];
        for text in texts {
            let [found, expected] = [from_slice(text), serde_json::from_slice(text)]
                .map(|parsed| parsed.map(|value| value.to_string()).map_err(|error| error.to_string()));
            assert_eq!(found.is_ok(), text == nested.as_bytes());
            assert_eq!(found, expected);
        }
    }
}
