//! Encodes YAML in the layout of `kubectl get -o yaml`. Upstream: `sigs.k8s.io/yaml`.

use serde_json::Value;

/// Indentation multiplies the size of a deep value.
const MAX_BLOCK_BYTES: usize = 8 << 20;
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

/// A value in block style, or in flow style if that would exceed 8 MiB. Encoded lists that have items can be joined.
#[must_use]
pub fn encode(value: &Value) -> String {
    let mut text = String::new();
    node(value, 0, &mut text);
    let flow = |value: &Value| printable(&value.to_string()) + "\n";
    match value {
        _ if text.len() <= MAX_BLOCK_BYTES => text,
        Value::Array(items) => items.iter().flat_map(|item| ["- ".to_owned(), flow(item)]).collect(),
        _ => flow(value),
    }
}

/// Continues the current line with a value, whose further lines are indented to `depth`.
fn node(value: &Value, depth: usize, out: &mut String) {
    let indent = |out: &mut String| {
        if out.ends_with('\n') && out.len() <= MAX_BLOCK_BYTES {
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
