//! The config file: YAML with the flags' names as keys, and etcd's two
//! sections for TLS.

use skiff_apimachinery::document::Node;
use skiff_apimachinery::{text, yaml};

use crate::flag::{Flag, Kind, Table};

/// Largest file that is read as YAML, in bytes.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Reads a file up to the size limit; it may be an endless device.
pub fn read(path: &str) -> Result<String, String> {
    text::read(path, MAX_FILE_BYTES).map_err(|error| format!("failed to read: {error}"))
}

/// The file's entries: key (`section.key` inside a section) and value as text; a
/// list is separated by commas.
pub fn entries(text: &str) -> Result<Vec<(String, String)>, String> {
    Ok(lists(text)?.into_iter().map(|(key, values)| (key, values.join(","))).collect())
}

/// The same with the items of a list apart; a plain value is a list of one.
pub fn lists(text: &str) -> Result<Vec<(String, Vec<String>)>, String> {
    let (root, _) = yaml::parse_with(text, resolve)
        .map_err(|error| format!("invalid YAML in line {}: {}", error.line(), error.problem()))?;
    let mut entries = Vec::new();
    match root {
        Node::Null => {}
        Node::Object(fields) => {
            for (key, value) in fields {
                match value {
                    Node::Object(section) => {
                        for (inner, value) in section {
                            push(&mut entries, format!("{key}.{inner}"), value)?;
                        }
                    }
                    value => push(&mut entries, key, value)?,
                }
            }
        }
        _ => return Err("expected a YAML mapping".to_owned()),
    }
    Ok(entries)
}

/// A warning for each key that a file repeats. As in K3s and etcd, the last value counts.
pub fn repeated_keys(text: &str, path: &str) -> Vec<String> {
    let report = yaml::parse_with(text, resolve).ok().and_then(|(_, report)| report).unwrap_or_default();
    report.lines().skip(1).map(|line| format!("{path}: {}; the last value counts", line.trim())).collect()
}

/// What a scalar without quotes means. Only its flag tells whether `no` is a name or a boolean, and `0644` is a
/// file mode and not 420, so this is less than YAML 1.1 does; see [`boolean`].
fn resolve(text: String) -> Node {
    let radix = |prefix, radix| i64::from_str_radix(text.strip_prefix(prefix)?, radix).ok();
    match text.as_str() {
        "" | "~" | "null" | "Null" | "NULL" => Node::Null,
        "True" | "TRUE" | "False" | "FALSE" => Node::String(text.to_lowercase()),
        _ => Node::String(
            radix("0x", 16).or(radix("0o", 8)).or(radix("", 10)).map_or(text, |number| number.to_string()),
        ),
    }
}

/// The value of a flag, with YAML 1.1's other words for true and false replaced if it is a boolean.
pub fn boolean(flag: &Flag, text: String) -> String {
    match (flag.kind, text.to_lowercase().as_str()) {
        (Kind::Bool, "y" | "yes" | "on") => true.to_string(),
        (Kind::Bool, "n" | "no" | "off") => false.to_string(),
        _ => text,
    }
}

fn push(entries: &mut Vec<(String, Vec<String>)>, key: String, value: Node) -> Result<(), String> {
    let values = match value {
        Node::Null => return Ok(()), // as if it were not there
        Node::List(items) => {
            let items: Option<Vec<String>> = items.into_iter().map(scalar).collect();
            items.ok_or_else(|| format!("key {key}: nested lists are not supported"))?
        }
        other => vec![scalar(other).ok_or_else(|| format!("key {key}: expected a scalar value"))?],
    };
    entries.push((key, values));
    Ok(())
}

fn scalar(value: Node) -> Option<String> {
    match value {
        Node::String(text) => Some(text),
        Node::Null => Some(String::new()),
        _ => None,
    }
}

/// The flag a key stands for: its place in a section, or its name.
pub fn flag_of(table: &Table, key: &str) -> Option<&'static Flag> {
    table.flags.iter().find(|flag| flag.file_key == Some(key)).or_else(|| table.find(key))
}

/// Durations are numbers of nanoseconds in etcd's files.
pub fn normalize(flag: &Flag, text: String) -> String {
    match flag.kind {
        Kind::Duration if !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) => text + "ns",
        _ => boolean(flag, text),
    }
}
