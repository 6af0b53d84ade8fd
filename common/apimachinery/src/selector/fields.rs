//! Field selectors: `status.phase!=Running,spec.nodeName=a`.

use std::fmt;

use super::SelectorError;
use crate::limits::{self, quoted};

/// What one field must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Term<'a> {
    /// The field: `spec.nodeName`.
    pub field: &'a str,
    /// The value, unescaped.
    pub value: String,
    /// Whether the field must have the value, or must not.
    pub equal: bool,
}

impl fmt::Display for Term<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value.replace('\\', "\\\\").replace(',', "\\,").replace('=', "\\=");
        write!(f, "{}{}{value}", self.field, if self.equal { "=" } else { "!=" })
    }
}

/// Parses a selector.
pub fn parse(text: &str) -> Result<Vec<Term<'_>>, SelectorError> {
    if text.len() > limits::SELECTOR_BYTES {
        return Err(SelectorError::TooLong);
    }
    let parts = split(text).filter(|part| !part.is_empty()).enumerate();
    let terms = parts.map(|(index, part)| match index {
        limits::SELECTOR_REQUIREMENTS => Err(SelectorError::TooManyRequirements),
        _ => term(part).ok_or_else(|| SelectorError::Term { term: quoted(part), selector: quoted(text) }),
    });
    terms.collect()
}

fn term(text: &str) -> Option<Term<'_>> {
    let (field, rest) = text.split_at(text.find(['=', '!'])?);
    let (equal, value) = match rest.strip_prefix("!=") {
        Some(value) => (false, value),
        None => (true, rest.strip_prefix("==").or(rest.strip_prefix('='))?),
    };
    Some(Term { field, value: unescape(value)?, equal })
}

/// The terms, between commas that are not escaped.
fn split(text: &str) -> impl Iterator<Item = &str> {
    let mut escaped = false;
    text.split(move |c| {
        let ends = c == ',' && !escaped;
        escaped = c == '\\' && !escaped;
        ends
    })
}

/// Takes the backslashes away that stand before commas, equals signs and backslashes.
fn unescape(text: &str) -> Option<String> {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => plain.push(rest.next().filter(|c| matches!(c, '\\' | ',' | '='))?),
            '=' => return None,
            other => plain.push(other),
        }
    }
    Some(plain)
}
