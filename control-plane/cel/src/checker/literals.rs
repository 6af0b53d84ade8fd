//! Checks of the literals in a well-typed expression. Upstream: cel-go's `ASTValidator`s.

use chrono::DateTime;

use super::{Checked, Generic, mismatch};
use crate::functions::{is_malformed, parse_span};
use crate::issue::{Issue, MAX_ISSUES};
use crate::syntax::{Call, Kind, Node};
use crate::value::Value;

pub(super) fn validate(checked: &Checked) -> Vec<Issue> {
    let mut issues = Vec::new();
    visit(checked, &checked.root, false, &mut issues);
    issues
}

/// The arguments of `format` may mix types.
fn visit(checked: &Checked, node: &Node, mut in_format: bool, issues: &mut Vec<Issue>) {
    if issues.len() >= MAX_ISSUES {
        return;
    }
    match &node.kind {
        Kind::Call(call) => {
            in_format |= call.name == "format";
            issues.extend(invalid_argument(call));
        }
        Kind::List(elements) if !in_format => {
            issues.extend(mixed(checked, elements.iter().map(|(optional, element)| (*optional, element))));
        }
        Kind::Map(entries) if !in_format => {
            issues.extend(mixed(checked, entries.iter().map(|(_, key, _)| (false, key))));
            issues.extend(mixed(checked, entries.iter().map(|(optional, _, value)| (*optional, value))));
        }
        _ => {}
    }
    node.kind.parts(&mut |part| visit(checked, part, in_format, issues));
}

/// The first element whose type is not that of the first.
fn mixed<'a>(checked: &Checked, elements: impl Iterator<Item = (bool, &'a Node)>) -> Option<Issue> {
    let mut types = elements.map(|(optional, node)| {
        let ty = checked.type_of(node);
        (node.at, ty.inside(Generic::Optional).filter(|_| optional).unwrap_or(ty))
    });
    let (_, first) = types.next()?;
    types.find(|(_, ty)| *ty != first).map(|(at, ty)| mismatch(at, first, ty))
}

fn invalid_argument(call: &Call) -> Option<Issue> {
    let argument = call.arguments.get(usize::from(call.is_method))?;
    let Kind::Literal(Value::Text(text)) = &argument.kind else { return None };
    let is_invalid = match call.name.as_str() {
        "duration" => parse_span(text).is_none(),
        "timestamp" => DateTime::parse_from_rfc3339(text).is_err(),
        "matches" => is_malformed(text),
        _ => false,
    };
    is_invalid.then(|| Issue::new(argument.at, format_args!("invalid {} argument", call.name)))
}
