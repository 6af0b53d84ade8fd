//! YAML output.

use serde_json::Value;

/// Formats a value as YAML, with strings quoted as in JSON.
pub(crate) fn yaml(value: &Value) -> String {
    let mut text = String::new();
    block(value, 0, &mut text);
    text
}

fn block(value: &Value, depth: usize, text: &mut String) {
    let indent = "  ".repeat(depth);
    let mut entry = |start: String, value: &Value| {
        let inside = match value {
            Value::Object(fields) => !fields.is_empty(),
            Value::Array(items) => !items.is_empty(),
            _ => false,
        };
        if inside {
            text.push_str(&format!("{indent}{start}\n"));
            block(value, depth + 1, text);
        } else {
            text.push_str(&format!("{indent}{start} {value}\n"));
        }
    };
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().for_each(|(name, value)| entry(format!("{name}:"), value))
        }
        Value::Array(items) if !items.is_empty() => items.iter().for_each(|item| entry("-".to_owned(), item)),
        value => text.push_str(&format!("{indent}{value}\n")),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_round_trips() {
        let value = json!({"a": [], "b": [{"c": "x: \"y\"", "d": {"e": 1}}, true], "f": {}});
        assert_eq!(skiff_apimachinery::yaml::parse(&yaml(&value)).unwrap().0.into_value(), value);
    }
}
