//! Writes the changes to a struct back into the JSON object that it was decoded from. The rest of the object stays
//! as it is: a struct keeps neither the order of a map's keys nor every value that the API accepts.
//!
//! The struct's two states are compared as compact JSON text, and only what differs is parsed.
//!
//! Upstream has no counterpart: its registry works on structs throughout.

use std::collections::{BTreeMap, HashSet};

use serde_json::Value;

/// Applies the differences between two results of `serde_json::to_string` to `object`.
pub(crate) fn overlay(object: &mut Value, before: &str, after: &str) -> serde_json::Result<()> {
    let both_open = |bracket: char| before.starts_with(bracket) && after.starts_with(bracket);
    match object {
        Value::Object(fields) if both_open('{') => {
            let mut unmatched: BTreeMap<&str, &str> = members(before).collect();
            for (key, after) in members(after) {
                let before = unmatched.remove(key);
                if before != Some(after) {
                    let field = fields.entry(serde_json::from_str::<String>(key)?).or_insert(Value::Null);
                    overlay(field, before.unwrap_or("null"), after)?;
                }
            }
            if !unmatched.is_empty() {
                let removed = unmatched.into_keys().map(serde_json::from_str::<String>);
                let removed = removed.collect::<Result<HashSet<String>, _>>()?;
                fields.retain(|name, _| !removed.contains(name));
            }
            return Ok(());
        }
        Value::Array(items) if both_open('[') => {
            let (before, after): (Vec<&str>, Vec<&str>) = (parts(before).collect(), parts(after).collect());
            if items.len() == after.len() && before.len() == after.len() {
                for ((item, before), after) in items.iter_mut().zip(before).zip(after) {
                    if before != after {
                        overlay(item, before, after)?;
                    }
                }
                return Ok(());
            }
        }
        _ => {}
    }
    *object = serde_json::from_str(after)?;
    Ok(())
}

/// The keys, with their quotes, and the values of an object.
fn members(object: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut parts = parts(object);
    std::iter::from_fn(move || parts.next().zip(parts.next()))
}

/// The items of an array, or the keys and values of an object in turn.
fn parts(container: &str) -> impl Iterator<Item = &str> {
    let mut rest = &container[1..container.len() - 1];
    std::iter::from_fn(move || {
        let (part, tail) = rest.split_at(value_length(rest));
        rest = tail.get(1..).unwrap_or_default();
        (!part.is_empty()).then_some(part)
    })
}

/// The length of the value that a text begins with.
fn value_length(text: &str) -> usize {
    let (mut bytes, mut depth) = (text.bytes().enumerate(), 0_usize);
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => {
                while let Some((_, b'\\')) = bytes.find(|(_, byte)| matches!(*byte, b'"' | b'\\')) {
                    bytes.next();
                }
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b',' | b':' if depth == 0 => return at,
            _ => {}
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn overlaid(mut object: Value, before: &Value, after: &Value) -> Value {
        overlay(&mut object, &before.to_string(), &after.to_string()).unwrap();
        object
    }

    #[test]
    fn any_value_becomes_any_other() {
        let texts = ["", "\\", "\"", "\\\"", "a,b:c", "}]", "[{", "ä\n\u{1}"];
        let mut values =
            vec![json!(null), json!(-1.5), json!({}), json!([]), json!([[], {}]), json!({"a": null})];
        for text in texts {
            values.extend([json!(text), json!([text, 1]), json!({text: text, "a": [{text: [text]}, true]})]);
        }
        for before in &values {
            for after in &values {
                assert_eq!(&overlaid(before.clone(), before, after), after, "{before}");
            }
        }
    }

    #[test]
    fn what_did_not_change_keeps_its_value_and_its_place() {
        let object = json!({"z": "exact", "gone": 1, "unknown": 1, "list": [{"b": 1, "unknown": 1}], "grown": ["exact"]});
        let before =
            json!({"gone": 1, "grown": ["rounded"], "implied": 0, "list": [{"b": 1}], "z": "rounded"});
        let after =
            json!({"a": 1, "grown": ["rounded", 2], "implied": 0, "list": [{"b": 2}], "z": "rounded"});
        assert_eq!(
            overlaid(object, &before, &after).to_string(),
            r#"{"z":"exact","unknown":1,"list":[{"b":2,"unknown":1}],"grown":["rounded",2],"a":1}"#
        );
    }
}
