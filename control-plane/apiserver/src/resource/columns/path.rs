//! The JSONPath subset of a CRD's printer columns: `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Ranges, unions and formats, which kubectl's `-o jsonpath` also has, are not needed for columns.
//!
//! Upstream: `k8s.io/client-go/util/jsonpath`.

use serde_json::Value;

/// The longest path, in bytes.
const LONGEST: usize = 1024;

/// A parsed JSONPath.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(Vec<Step>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    /// A negative index counts from the end.
    Index(i64),
    All,
    /// A filter: the items whose field equals this string.
    Where(Path, String),
}

impl Path {
    /// Parses a path; `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Path> {
        // Filters nest, so the length limit also bounds the recursion.
        if text.len() > LONGEST {
            return None;
        }
        let mut steps = Vec::new();
        let mut rest = text.trim().trim_start_matches('{').trim_end_matches('}');
        while !rest.is_empty() {
            if let Some(bracket) = rest.strip_prefix('[') {
                let end = end_of(bracket)?;
                steps.push(step(&bracket[..end])?);
                rest = &bracket[end + 1..];
                continue;
            }
            let (field, after) = field(rest.strip_prefix('.')?);
            if !field.is_empty() {
                steps.push(if field == "*" { Step::All } else { Step::Field(field) });
            } else if !after.starts_with('[') && !after.is_empty() {
                return None;
            }
            rest = after;
        }
        Some(Path(steps))
    }

    /// The values that the path selects.
    #[must_use]
    pub fn find<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let mut found = vec![value];
        for step in &self.0 {
            found = found.into_iter().flat_map(|value| step.of(value)).collect();
        }
        found
    }
}

impl Step {
    fn of<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        match (self, value) {
            (Step::Field(name), Value::Object(fields)) => fields.get(name).into_iter().collect(),
            (Step::All, Value::Object(fields)) => fields.values().collect(),
            (Step::All, Value::Array(items)) => items.iter().collect(),
            (Step::Index(index), Value::Array(items)) => {
                let length = i64::try_from(items.len()).unwrap_or(i64::MAX);
                let index = if *index < 0 { length + index } else { *index };
                usize::try_from(index).ok().and_then(|index| items.get(index)).into_iter().collect()
            }
            (Step::Where(path, text), Value::Array(items)) => {
                let is = |item: &&Value| path.find(item).first().is_some_and(|value| shown(value) == *text);
                items.iter().filter(is).collect()
            }
            _ => Vec::new(),
        }
    }
}

/// A value as text without quotes.
pub(in crate::resource) fn shown(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// The index of the matching closing bracket, ignoring quoted text.
fn end_of(text: &str) -> Option<usize> {
    let (mut depth, mut quote) = (0, None);
    for (place, c) in text.char_indices() {
        match (quote, c) {
            (Some(open), _) if open == c => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(c),
            (None, '[') => depth += 1,
            (None, ']') if depth == 0 => return Some(place),
            (None, ']') => depth -= 1,
            _ => {}
        }
    }
    None
}

fn step(inner: &str) -> Option<Step> {
    let unquoted = |text: &str| {
        let text = text.trim();
        let inner = text.strip_prefix(['"', '\''])?.strip_suffix(['"', '\''])?;
        Some(inner.to_owned())
    };
    if inner == "*" {
        return Some(Step::All);
    }
    if let Some(condition) = inner.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        let (path, text) = condition.split_once("==")?;
        let path = Path::parse(path.trim().strip_prefix('@')?)?;
        return Some(Step::Where(path, unquoted(text).unwrap_or_else(|| text.trim().to_owned())));
    }
    unquoted(inner).map(Step::Field).or_else(|| inner.trim().parse().ok().map(Step::Index))
}

/// A field's name, in which dots may be escaped, and what follows.
fn field(text: &str) -> (String, &str) {
    let (mut name, mut escaped) = (String::new(), false);
    for (place, c) in text.char_indices() {
        match c {
            '\\' if !escaped => {
                escaped = true;
                continue;
            }
            '.' | '[' if !escaped => return (name, &text[place..]),
            _ => name.push(c),
        }
        escaped = false;
    }
    (name, "")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn paths_lead_to_values() {
        let object = json!({
            "metadata": { "annotations": { "a.b/c": "note" } },
            "status": { "conditions": [{ "type": "Ready", "status": "True" }, { "type": "Late", "status": "False" }] },
        });
        let found = |path: &str| {
            let path = Path::parse(path).unwrap_or_else(|| panic!("{path}"));
            path.find(&object).into_iter().map(shown).collect::<Vec<_>>().join(",")
        };
        assert_eq!(found(".status.conditions[?(@.type==\"Late\")].status"), "False");
        assert_eq!(found(".status.conditions[?(@.type=='Ready')].status"), "True");
        assert_eq!(found("{.status.conditions[-1].type}"), "Late");
        assert_eq!(found(".status.conditions[*].type"), "Ready,Late");
        assert_eq!(found(r".metadata.annotations.a\.b/c"), "note");
        assert_eq!(found(".metadata.annotations['a.b/c']"), "note");
        assert_eq!(found(".spec.nothing"), "");
        assert_eq!(Path::parse(&format!(".a{}", "[?(@.a".repeat(100_000))), None);
        for wrong in ["spec", ".a[", ".a[?(b)]", ".a[x]", ".."] {
            assert_eq!(Path::parse(wrong), None, "{wrong}");
        }
    }
}
