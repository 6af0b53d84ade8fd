//! Objects as text that cannot control a terminal. YAML has the layout of `kubectl get -o yaml`.

use std::time::Duration;

use serde_json::Value;
use similar::TextDiff;

/// Metadata that changes with every write.
pub(crate) const BOOKKEEPING: [&str; 2] = ["managedFields", "resourceVersion"];
/// After this time a diff is still correct, but no longer minimal.
const DIFF_TIMEOUT: Duration = Duration::from_millis(200);
const MAX_DIFF_BYTES: usize = 4 << 20;
/// What YAML 1.1 does not read as a string.
const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];

/// Control characters, line separators, what reorders text, and what YAML forbids.
fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(u32::from(c), 0x61c | 0x200e | 0x200f | 0x2028..=0x202e | 0x2066..=0x2069 | 0xfeff | 0xfffe | 0xffff)
}

/// One line, with unsafe characters escaped as in JSON.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut line = String::with_capacity(text.len());
    for c in text.chars() {
        match is_unsafe(c) {
            true => line.push_str(&format!("\\u{:04x}", u32::from(c))),
            false => line.push(c),
        }
    }
    line
}

/// An object as kubectl names it: `deployment.apps/web`.
#[must_use]
pub fn qualified_name(group: &str, kind: &str, name: &str) -> String {
    let dot = if group.is_empty() { "" } else { "." };
    format!("{}{dot}{group}/{name}", kind.to_lowercase())
}

/// One line for each row, with the columns three spaces apart.
#[must_use]
pub fn table(mut rows: Vec<Vec<String>>) -> String {
    rows.iter_mut().flatten().for_each(|cell| *cell = printable(cell) + "  ");
    skiff_console::table::aligned(&rows)
}

/// Indented JSON, with a final newline.
#[must_use]
pub fn json(value: &Value) -> String {
    format!("{value:#}").lines().map(|line| printable(line) + "\n").collect()
}

/// A unified diff of two versions of an object, without managedFields and resourceVersion.
#[must_use]
pub fn diff(before: Option<&Value>, after: Option<&Value>) -> String {
    let [before, after] = [before, after].map(|side| {
        let Some(mut object) = side.cloned() else { return String::new() };
        drop_metadata(&mut object, &BOOKKEEPING);
        yaml(&object)
    });
    let lines = TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(before.as_str(), after.as_str());
    let mut text = lines.unified_diff().to_string();
    if text.len() > MAX_DIFF_BYTES {
        text.truncate(text.floor_char_boundary(MAX_DIFF_BYTES));
        text.push_str("\n(truncated)\n");
    }
    text
}

pub(crate) fn drop_metadata(object: &mut Value, fields: &[&str]) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| !fields.contains(&field.as_str()));
    }
}

pub(crate) fn yaml(value: &Value) -> String {
    let mut text = String::new();
    node(value, 0, &mut text);
    text
}

/// Continues the current line with a value, whose further lines are indented to `depth`.
fn node(value: &Value, depth: usize, out: &mut String) {
    let indent = |out: &mut String| {
        if out.ends_with('\n') {
            out.extend(std::iter::repeat_n("  ", depth));
        }
    };
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_by_key(|(name, _)| *name);
            for (name, value) in fields {
                let (separator, depth) = match value {
                    Value::Object(fields) if !fields.is_empty() => (":\n", depth + 1),
                    Value::Array(items) if !items.is_empty() => (":\n", depth),
                    _ => (": ", depth + 1),
                };
                indent(out);
                out.extend([scalar(name).as_str(), separator]);
                node(value, depth, out);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for item in items {
                indent(out);
                out.push_str("- ");
                node(item, depth + 1, out);
            }
        }
        Value::String(text) if fits_block(text) => {
            out.push_str(if text.ends_with('\n') { "|\n" } else { "|-\n" });
            for line in text.lines() {
                if !line.is_empty() {
                    indent(out);
                }
                out.extend([line, "\n"]);
            }
        }
        Value::String(text) => out.extend([scalar(text).as_str(), "\n"]),
        other => out.push_str(&format!("{other}\n")),
    }
}

/// Whether a string has several lines, and needs no indicator of indentation or of trailing blank lines.
fn fits_block(text: &str) -> bool {
    let body = text.strip_suffix('\n').unwrap_or(text);
    text.contains('\n')
        && !body.is_empty()
        && body.trim() == body
        && !body.contains(|c: char| is_unsafe(c) && !['\n', '\t'].contains(&c))
}

fn scalar(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.chars().all(|c| c.is_ascii_alphanumeric() || " -_./:=+@,".contains(c))
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(text));
    if is_plain { text.to_owned() } else { printable(&Value::from(text).to_string()) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn yaml_has_the_layout_of_kubectl() {
        let value = json!({"b": [{"d": "1", "c": "x\ny\n"}, "no"], "a": {"e": {}}});
        assert_eq!(yaml(&value), "a:\n  e: {}\nb:\n- c: |\n    x\n    y\n  d: \"1\"\n- \"no\"\n");
    }

    proptest! {
        #[test]
        fn any_text_round_trips_without_control_characters(text in "[-an1:#\" \n\r\u{1b}\u{9b}\u{202e}é]{0,8}") {
            let value = json!({"items": [[text], {text.as_str(): text}]});
            let (as_yaml, as_json) = (yaml(&value), super::json(&value));
            prop_assert_eq!(&skiff_apimachinery::yaml::parse(&as_yaml).unwrap().0.into_value(), &value);
            prop_assert_eq!(&serde_json::from_str::<Value>(&as_json).unwrap(), &value);
            let has_control = [as_yaml, as_json].concat().contains(['\r', '\u{1b}', '\u{9b}', '\u{202e}']);
            prop_assert!(!has_control);
        }
    }
}
