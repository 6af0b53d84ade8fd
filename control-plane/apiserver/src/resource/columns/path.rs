//! The JSONPath of a CRD's printer columns: `.status.conditions[?(@.type=="Ready")].status`.
//!
//! The templates of kubectl's `-o jsonpath`, such as `range`, are not supported.
//!
//! Upstream: `k8s.io/client-go/util/jsonpath`.

use std::cmp::Ordering;
use std::num::NonZeroUsize;

use serde_json::Value;

/// The longest path, in bytes.
const LONGEST: usize = 1024;
/// The values that one search may visit: descents and unions multiply them.
const MAX_VISITS: usize = 200_000;

/// A parsed JSONPath.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Path(Vec<Step>);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    Field(String),
    /// A negative index counts from the end.
    Index(i64),
    All,
    /// `..`: a value and all that it holds.
    Descend,
    /// `[a,b]`.
    Union(Vec<Step>),
    /// `[start:end:step]`.
    Slice(Option<i64>, Option<i64>, NonZeroUsize),
    /// A filter: the items whose field compares to this literal in one of these ways.
    Where(Path, &'static [Ordering], String),
    /// A filter: the items that have this field.
    Having(Path),
}

/// The operators of filters; one that is a prefix of another comes after it.
const OPERATORS: [(&str, &[Ordering]); 6] = [
    ("==", &[Ordering::Equal]),
    ("!=", &[Ordering::Less, Ordering::Greater]),
    ("<=", &[Ordering::Less, Ordering::Equal]),
    (">=", &[Ordering::Greater, Ordering::Equal]),
    ("<", &[Ordering::Less]),
    (">", &[Ordering::Greater]),
];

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
            if rest.starts_with("..") && rest.len() > 2 {
                steps.push(Step::Descend);
                rest = &rest[1..];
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

    /// The values that the path selects; none if the search is too long.
    #[must_use]
    pub fn find<'a>(&self, value: &'a Value) -> Vec<&'a Value> {
        let mut visits_left = MAX_VISITS;
        self.search(value, &mut visits_left).unwrap_or_default()
    }

    fn search<'a>(&self, value: &'a Value, visits_left: &mut usize) -> Option<Vec<&'a Value>> {
        let mut found = vec![value];
        for step in &self.0 {
            for value in std::mem::take(&mut found) {
                found.extend(step.of(value, visits_left)?);
            }
        }
        Some(found)
    }
}

impl Step {
    fn of<'a>(&self, value: &'a Value, visits_left: &mut usize) -> Option<Vec<&'a Value>> {
        let found: Vec<&Value> = match (self, value) {
            (Step::Descend, _) => {
                let (mut found, mut pending) = (Vec::new(), vec![value]);
                while let Some(value) = pending.pop() {
                    found.push(value);
                    pending.extend(Step::All.of(value, visits_left)?.into_iter().rev());
                }
                found
            }
            (Step::Union(steps), _) => {
                steps.iter().map(|step| step.of(value, visits_left)).collect::<Option<Vec<_>>>()?.concat()
            }
            (Step::Field(name), Value::Object(fields)) => fields.get(name).into_iter().collect(),
            (Step::All, Value::Object(fields)) => fields.values().collect(),
            (Step::All, Value::Array(items)) => items.iter().collect(),
            (Step::Index(index), Value::Array(items)) => {
                position(*index, items).and_then(|index| items.get(index)).into_iter().collect()
            }
            (Step::Slice(start, end, step), Value::Array(items)) => {
                let bound =
                    |bound: Option<i64>, default| bound.map_or(Some(default), |at| position(at, items));
                let range = bound(*start, 0).zip(bound(*end, items.len()));
                range
                    .and_then(|(start, end)| items.get(start..end))
                    .into_iter()
                    .flatten()
                    .step_by(step.get())
                    .collect()
            }
            (Step::Where(path, orderings, literal), Value::Array(items)) => {
                let holds = |value: &&Value| orderings.contains(&compare(value, literal));
                *visits_left = visits_left.checked_sub(items.len())?;
                items
                    .iter()
                    .filter(|item| {
                        path.search(item, visits_left).is_some_and(|found| found.first().is_some_and(holds))
                    })
                    .collect()
            }
            (Step::Having(path), Value::Array(items)) => {
                *visits_left = visits_left.checked_sub(items.len())?;
                items
                    .iter()
                    .filter(|item| path.search(item, visits_left).is_some_and(|found| !found.is_empty()))
                    .collect()
            }
            _ => Vec::new(),
        };
        // Once it is used up, every further step fails.
        *visits_left = visits_left.saturating_sub(1 + found.len());
        (*visits_left > 0).then_some(found)
    }
}

/// An index as counted from the start.
fn position(index: i64, items: &[Value]) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).ok()?;
    if index < 0 { items.len().checked_sub(distance) } else { Some(distance) }
}

fn compare(value: &Value, literal: &str) -> Ordering {
    match value.as_f64().zip(literal.parse::<f64>().ok()) {
        Some((value, literal)) => value.total_cmp(&literal),
        None => shown(value).as_str().cmp(literal),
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
    match inner {
        "*" => return Some(Step::All),
        "" => return Some(Step::Index(0)),
        _ => {}
    }
    if let Some(condition) = inner.strip_prefix("?(").and_then(|text| text.strip_suffix(')')) {
        let (path, rest) =
            condition.split_at(condition.find(['=', '!', '<', '>']).unwrap_or(condition.len()));
        let path = Path::parse(path.trim().strip_prefix('@')?)?;
        if rest.is_empty() {
            return Some(Step::Having(path));
        }
        let (orderings, literal) =
            OPERATORS.iter().find_map(|(sign, orderings)| Some((orderings, rest.strip_prefix(sign)?)))?;
        return Some(Step::Where(
            path,
            orderings,
            unquoted(literal).unwrap_or_else(|| literal.trim().to_owned()),
        ));
    }
    if inner.contains(',')
        && let Some(steps) = inner.split(',').map(|part| step(part.trim())).collect()
    {
        return Some(Step::Union(steps));
    }
    if let Some((start, end)) = inner.split_once(':').filter(|_| unquoted(inner).is_none()) {
        let bound = |text: &str| (!text.is_empty()).then(|| text.parse()).transpose().ok();
        let (end, step) = end.split_once(':').unwrap_or((end, ""));
        let step = if step.is_empty() { NonZeroUsize::MIN } else { step.parse().ok()? };
        return Some(Step::Slice(bound(start)?, bound(end)?, step));
    }
    unquoted(inner)
        .map(|name| Step::Field(name.replace('\\', "")))
        .or_else(|| inner.trim().parse().ok().map(Step::Index))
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
        assert_eq!(found(".status.conditions[-1:].type"), "Late");
        assert_eq!(found(".status.conditions[:1].type"), "Ready");
        assert_eq!(found(".status.conditions[?(@.status != 'True')].type"), "Late");
        assert_eq!(found(".status.conditions[?(@.status)].type"), "Ready,Late");
        assert_eq!(found(r".metadata.annotations['a\.b/c']"), "note");
        assert_eq!(found(".status.conditions[].type"), "Ready");
        assert_eq!(found(".status..type"), "Ready,Late");
        assert_eq!(found(".status.conditions[::2]['status', 'type']"), "True,Ready");
        let deep = (0..40).fold(json!(1), |inner, _| json!([inner]));
        assert!(Path::parse(&"[0,0]".repeat(40)).unwrap().find(&deep).is_empty());
        assert_eq!(found(".spec.nothing"), "");
        assert_eq!(Path::parse(&format!(".a{}", "[?(@.a".repeat(100_000))), None);
        for wrong in ["spec", ".a[", ".a[?(b)]", ".a[x]", ".."] {
            assert_eq!(Path::parse(wrong), None, "{wrong}");
        }
    }
}
