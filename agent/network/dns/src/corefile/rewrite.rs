//! CoreDNS: the `name` rules of `plugin/rewrite`. An answer always has the name that was asked, as with `answer auto`.

use regex::bytes::Regex;

use super::parser::Parser;
use super::syntax::Directive;
use crate::custom::{Cause, invalid, unsupported};
use crate::name::MAX_NAME;

/// Rules see names with their final dot. Their own words get one too, so a prefix or substring ends with a label.
pub(super) struct Rewrite {
    from: Matcher,
    to: String,
    /// `continue`: later rules apply to the result.
    continues: bool,
}

enum Matcher {
    Exact(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Regex(Regex),
}

fn qualified(word: &str) -> String {
    format!("{}.", word.strip_suffix('.').unwrap_or(word)).to_ascii_lowercase()
}

impl Rewrite {
    pub(super) fn parse(parser: &mut Parser, line: &Directive) -> Result<Rewrite, Cause> {
        let words: Vec<&str> = std::iter::once(line).chain(&line.block).flat_map(Directive::words).collect();
        let (continues, rule) = match &words[..] {
            [_, mode @ ("continue" | "stop"), "name", rule @ ..] => (*mode == "continue", rule),
            [_, "name", rule @ ..] => (false, rule),
            other => return Err(unsupported(other)),
        };
        let (kind, from, to, answer) = match rule {
            [from, to] => ("exact", *from, *to, &[][..]),
            [kind, from, to, answer @ ..] => (*kind, *from, *to, answer),
            _ => return Err(Cause::Form("rewrite name [TYPE] FROM TO")),
        };
        if to.len() > MAX_NAME {
            return Err(invalid(to, "a DNS name"));
        }
        let from = match &*kind.to_ascii_lowercase() {
            "exact" => Matcher::Exact(qualified(from)),
            "suffix" => Matcher::Suffix(qualified(from)),
            "prefix" => Matcher::Prefix(qualified(from)),
            "substring" => Matcher::Substring(qualified(from)),
            "regex" => Matcher::Regex(parser.regex(from)?),
            _ => return Err(invalid(kind, "one of exact, prefix, suffix, substring and regex")),
        };
        if !matches!(answer, [] | ["answer", "auto"] | ["answer", "name", _, _]) {
            parser.report(parser.key, line.line, unsupported(answer));
        }
        Ok(Rewrite { from, to: qualified(to), continues })
    }

    fn apply(&self, name: &str) -> Option<String> {
        let to = &self.to;
        match &self.from {
            Matcher::Exact(from) => (name == from).then(|| to.clone()),
            Matcher::Prefix(from) => name.strip_prefix(from).map(|rest| format!("{to}{rest}")),
            Matcher::Suffix(from) => name.strip_suffix(from).map(|rest| format!("{rest}{to}")),
            Matcher::Substring(from) => name.contains(from).then(|| name.replace(from, to)),
            Matcher::Regex(from) => {
                let groups = from.captures(name.as_bytes())?;
                Some(groups.iter().enumerate().fold(to.clone(), |to, (index, group)| {
                    let group = group.and_then(|group| name.get(group.range()));
                    to.replace(&format!("{{{index}}}"), group.unwrap_or_default())
                }))
            }
        }
    }
}

/// Says whether a rule matched. The result may be no valid name.
pub(super) fn apply(rules: &[Rewrite], key: &mut String) -> bool {
    if rules.is_empty() {
        return false;
    }
    let mut rewritten = false;
    key.push('.');
    for rule in rules {
        if let Some(name) = rule.apply(key) {
            (*key, rewritten) = (name, true);
            if !rule.continues || key.len() > MAX_NAME + 1 || key.contains('{') {
                break;
            }
        }
    }
    key.truncate(key.trim_end_matches('.').len());
    rewritten
}
