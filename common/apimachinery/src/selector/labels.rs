//! Label selectors: `app=a,tier in (b,c),!old`.

use std::collections::BTreeSet;
use std::fmt;

use super::SelectorError;
use crate::limits::{self, quoted};

/// What one label must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Requirement {
    /// The label's key.
    pub key: String,
    /// What its value must be.
    pub operator: Operator,
}

/// What the value of a label must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operator {
    /// One of these.
    In(BTreeSet<String>),
    /// None of these; a label that is not there passes too.
    NotIn(BTreeSet<String>),
    /// Anything.
    Exists,
    /// The label is not there.
    DoesNotExist,
    /// An integer above this one.
    GreaterThan(i64),
    /// An integer below this one.
    LessThan(i64),
}

impl Requirement {
    /// Whether the label's value, or its absence, meets the requirement.
    pub fn matches(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|text| text.parse::<i64>().ok());
        match &self.operator {
            Operator::In(values) => value.is_some_and(|value| values.contains(value)),
            Operator::NotIn(values) => value.is_none_or(|value| !values.contains(value)),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan(limit) => number().is_some_and(|value| value > *limit),
            Operator::LessThan(limit) => number().is_some_and(|value| value < *limit),
        }
    }
}

impl fmt::Display for Requirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        let list =
            |values: &BTreeSet<String>| values.iter().map(String::as_str).collect::<Vec<_>>().join(",");
        match &self.operator {
            Operator::In(values) => write!(f, "{key} in ({})", list(values)),
            Operator::NotIn(values) => write!(f, "{key} notin ({})", list(values)),
            Operator::Exists => f.write_str(key),
            Operator::DoesNotExist => write!(f, "!{key}"),
            Operator::GreaterThan(limit) => write!(f, "{key}>{limit}"),
            Operator::LessThan(limit) => write!(f, "{key}<{limit}"),
        }
    }
}

/// Parses a selector.
pub fn parse(text: &str) -> Result<Vec<Requirement>, SelectorError> {
    if text.len() > limits::SELECTOR_BYTES {
        return Err(SelectorError::TooLong);
    }
    let mut rest = text.trim();
    let mut requirements = Vec::new();
    while !rest.is_empty() {
        if requirements.len() == limits::SELECTOR_REQUIREMENTS {
            return Err(SelectorError::TooManyRequirements);
        }
        let (requirement, after) = requirement(rest)
            .ok_or_else(|| SelectorError::Requirement { rest: quoted(rest), selector: quoted(text) })?;
        requirements.push(requirement);
        rest = after.trim_start();
        match rest.strip_prefix(',') {
            Some(more) if !more.trim().is_empty() => rest = more.trim_start(),
            _ if rest.is_empty() => {}
            _ => return Err(SelectorError::Separator(quoted(rest))),
        }
    }
    Ok(requirements)
}

/// One requirement, and what follows it.
fn requirement(text: &str) -> Option<(Requirement, &str)> {
    let negated = text.strip_prefix('!');
    let (key, rest) = word(negated.unwrap_or(text).trim_start());
    if key.is_empty() {
        return None;
    }
    let found = |operator, rest| Some((Requirement { key: key.to_owned(), operator }, rest));
    if negated.is_some() {
        return found(Operator::DoesNotExist, rest);
    }
    let rest = rest.trim_start();
    let one = |rest: &str| word(rest.trim_start()).0.to_owned();
    for (sign, equal) in [("==", true), ("!=", false), ("=", true)] {
        if let Some(value) = rest.strip_prefix(sign) {
            let after = word(value.trim_start()).1;
            let values = BTreeSet::from([one(value)]);
            return found(if equal { Operator::In(values) } else { Operator::NotIn(values) }, after);
        }
    }
    for (sign, test) in [(">", Operator::GreaterThan as fn(i64) -> Operator), ("<", Operator::LessThan)] {
        if let Some(value) = rest.strip_prefix(sign) {
            return found(test(one(value).parse().ok()?), word(value.trim_start()).1);
        }
    }
    let (operator, list) = word(rest);
    let test = match operator {
        "" => return found(Operator::Exists, rest),
        "in" => Operator::In as fn(BTreeSet<String>) -> Operator,
        "notin" => Operator::NotIn,
        _ => return None,
    };
    let (values, after) = list.trim_start().strip_prefix('(')?.split_once(')')?;
    let values: BTreeSet<String> = values.split(',').map(|value| value.trim().to_owned()).collect();
    if values.iter().any(|value| !value.is_empty() && !word(value).1.is_empty()) {
        return None;
    }
    found(test(values), after)
}

/// The characters of keys and values at the beginning, and the rest.
fn word(text: &str) -> (&str, &str) {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.' | '/');
    text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()))
}
