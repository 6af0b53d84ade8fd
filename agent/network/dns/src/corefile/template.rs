//! CoreDNS: `plugin/template`. Of Go's templates it has the fields of the question and the groups of a match.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Record, RecordType};
use regex::bytes::{Captures, Regex};

use super::parser::Parser;
use super::syntax::Directive;
use super::{Scope, Zones, zone_file};
use crate::custom::{Cause, invalid, unsupported};
use crate::zone::{Found, Question};

const MAX_RECORD_BYTES: usize = 4096;

pub(super) struct Template {
    scope: Scope,
    kind: RecordType,
    matches: Vec<Regex>,
    answers: Vec<Vec<Piece>>,
    additionals: Vec<Vec<Piece>>,
    code: ResponseCode,
}

enum Piece {
    Text(String),
    Name,
    Zone,
    Type,
    Group(String),
    Match(usize),
}

struct Values<'a> {
    /// With its final dot.
    name: &'a str,
    zone: &'a str,
    kind: RecordType,
    groups: Option<Captures<'a>>,
}

impl Template {
    /// Any faulty option fails it whole: without its `match` or `fallthrough` it would capture other names.
    pub(super) fn parse(
        parser: &mut Parser,
        words: &[&str],
        options: &[Directive],
        zones: &Zones,
    ) -> Result<Template, Cause> {
        let ["IN" | "ANY", kind, own @ ..] = words else {
            return Err(Cause::Form("template IN|ANY TYPE [ZONE...]"));
        };
        let mut template = Template {
            scope: Scope::parse(own, zones)?,
            kind: kind.to_ascii_uppercase().parse().map_err(|_| invalid(kind, "a record type"))?,
            matches: Vec::new(),
            answers: Vec::new(),
            additionals: Vec::new(),
            code: ResponseCode::NoError,
        };
        for option in options {
            match &option.words()[..] {
                ["match", patterns @ ..] => {
                    for pattern in patterns {
                        template.matches.push(parser.regex(pattern)?);
                    }
                }
                [section @ ("answer" | "additional"), records @ ..] => {
                    parser.count_entries(records.len())?;
                    let section =
                        if *section == "answer" { &mut template.answers } else { &mut template.additionals };
                    for record in records {
                        section.push(pieces(record)?);
                    }
                }
                ["rcode", "NOERROR"] => template.code = ResponseCode::NoError,
                ["rcode", "NXDOMAIN"] => template.code = ResponseCode::NXDomain,
                ["rcode", "SERVFAIL"] => template.code = ResponseCode::ServFail,
                ["rcode", "REFUSED"] => template.code = ResponseCode::Refused,
                ["fallthrough", zones @ ..] => template.scope.set_fallthrough(zones)?,
                ["upstream", ..] => {}
                [word @ ("authority" | "ederror"), ..] => {
                    parser.report(parser.key, option.line, unsupported(&[word]))
                }
                other => return Err(unsupported(other)),
            }
        }
        Ok(template)
    }

    /// `None` passes the name on.
    pub(super) fn answer(&self, key: &str, question: &Question) -> Option<Found> {
        let zone = self
            .scope
            .zones
            .find(key)
            .filter(|_| self.kind == RecordType::ANY || question.wants(self.kind))?;
        let name = format!("{key}.");
        let groups = self.matches.iter().find_map(|regex| regex.captures(name.as_bytes()));
        if groups.is_none() && !self.matches.is_empty() {
            return self.scope.miss(key);
        }
        let values = Values { name: &name, zone, kind: question.kind, groups };
        let render = |section: &[Vec<Piece>]| -> Result<Vec<Record>, Cause> {
            section.iter().map(|pieces| values.render(pieces)).collect()
        };
        Some(match (self.code, render(&self.answers), render(&self.additionals)) {
            (ResponseCode::NoError, Ok(answers), Ok(additionals)) => {
                zone_file::found(key, question, answers, additionals)
            }
            (ResponseCode::NoError, ..) => Found::Error(ResponseCode::ServFail),
            (ResponseCode::NXDomain, ..) => Found::Missing,
            (code, ..) => Found::Error(code),
        })
    }
}

fn pieces(mut text: &str) -> Result<Vec<Piece>, Cause> {
    if text.len() > MAX_RECORD_BYTES {
        return Err(Cause::Limit(MAX_RECORD_BYTES, "bytes in a record"));
    }
    let mut pieces = Vec::new();
    while let Some((before, rest)) = text.split_once("{{") {
        let (action, after) = rest.split_once("}}").ok_or(Cause::Form("}} after {{"))?;
        let piece = match action.split_whitespace().collect::<Vec<_>>()[..] {
            [".Name" | ".Question.Name"] => Some(Piece::Name),
            [".Zone"] => Some(Piece::Zone),
            [".Type"] => Some(Piece::Type),
            [".Class"] => Some(Piece::Text("IN".to_owned())),
            ["index", ".Match", index] => index.parse().ok().map(Piece::Match),
            [field] => field.strip_prefix(".Group.").map(|group| Piece::Group(group.to_owned())),
            _ => None,
        };
        pieces.extend([Piece::Text(before.to_owned()), piece.ok_or_else(|| unsupported(&[action.trim()]))?]);
        text = after;
    }
    pieces.push(Piece::Text(text.to_owned()));
    // A mistake that no query can change is reported now.
    if pieces.iter().all(|piece| matches!(piece, Piece::Text(_) | Piece::Name)) {
        Values { name: "a.", zone: "", kind: RecordType::A, groups: None }.render(&pieces)?;
    }
    Ok(pieces)
}

impl Values<'_> {
    fn render(&self, pieces: &[Piece]) -> Result<Record, Cause> {
        let (mut text, groups) = (String::new(), self.groups.as_ref());
        let matched =
            |group: Option<regex::bytes::Match>| group.and_then(|group| self.name.get(group.range()));
        for piece in pieces {
            match piece {
                Piece::Text(literal) => text.push_str(literal),
                Piece::Name => text.push_str(self.name),
                Piece::Zone => text.extend([self.zone, "."]),
                Piece::Type => text.push_str(&self.kind.to_string()),
                Piece::Group(name) => text.extend(matched(groups.and_then(|groups| groups.name(name)))),
                // Without a `match`, the whole name matches.
                Piece::Match(0) if groups.is_none() => text.push_str(self.name),
                Piece::Match(index) => text.extend(matched(groups.and_then(|groups| groups.get(*index)))),
            }
        }
        zone_file::record(&text)
    }
}
