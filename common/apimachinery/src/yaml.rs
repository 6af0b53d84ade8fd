//! YAML, as upstream reads it: version 1.1's words for true and false, octal numbers, merged
//! keys. Of a body only the first document counts; files may have several.
//!
//! Upstream: `sigs.k8s.io/yaml`.

use crate::document::Node;
use serde_json::Number;
use std::collections::HashMap;
use std::str::Chars;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::{Marker, ScanError, TScalarStyle};

/// How deep values nest; the same as in JSON.
const DEPTH_MAX: usize = 127;
/// How many values aliases may stand for: a short text could else fill the memory.
const ALIASED_MAX: usize = 100_000;

/// Why a text is not YAML.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error converting YAML to JSON: yaml: line {line}: {problem}")]
pub struct YamlError {
    line: usize,
    problem: String,
}

/// A document: its value, and what is wrong about keys that are there twice.
pub type Read = (Node, Option<String>);

/// Reads the first document of a text.
pub fn parse(text: &str) -> Result<Read, YamlError> {
    Ok(Reader::new(text).document()?.unwrap_or((Node::Null, None)))
}

/// Reads all documents of a text.
pub fn parse_all(text: &str) -> Result<Vec<Read>, YamlError> {
    let mut reader = Reader::new(text);
    std::iter::from_fn(|| reader.document().transpose()).collect()
}

struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: HashMap<usize, Node>,
    aliased: usize,
    duplicates: Vec<String>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str) -> Reader<'a> {
        Reader {
            parser: Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text)),
            anchors: HashMap::new(),
            aliased: 0,
            duplicates: Vec::new(),
        }
    }

    /// The next document; `None` after the last.
    fn document(&mut self) -> Result<Option<Read>, YamlError> {
        let node = loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(None),
                (Event::StreamStart | Event::DocumentStart | Event::DocumentEnd, _) => {}
                event => break self.node(event, 0)?,
            }
        };
        let lines = std::mem::take(&mut self.duplicates);
        let duplicates =
            (!lines.is_empty()).then(|| format!("yaml: unmarshal errors:\n{}", lines.join("\n")));
        Ok(Some((node, duplicates)))
    }

    fn next(&mut self) -> Result<(Event, Marker), YamlError> {
        self.parser.next_token().map_err(|error: ScanError| at(error.marker(), error.info()))
    }

    fn node(&mut self, (event, marker): (Event, Marker), depth: usize) -> Result<Node, YamlError> {
        if depth > DEPTH_MAX {
            return Err(at(&marker, "exceeded max depth"));
        }
        let (node, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let plain = style == TScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
                (if plain { resolve(text) } else { Node::String(text) }, anchor)
            }
            Event::SequenceStart(anchor, _) => (self.list(depth)?, anchor),
            Event::MappingStart(anchor, _) => (self.object(depth)?, anchor),
            Event::Alias(anchor) => return self.alias(anchor, &marker),
            _ => return Err(at(&marker, "did not find expected node content")),
        };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, marker: &Marker) -> Result<Node, YamlError> {
        let node = self.anchors.get(&anchor).ok_or_else(|| at(marker, "anchor value contains itself"))?;
        self.aliased += count(node);
        if self.aliased > ALIASED_MAX {
            return Err(at(marker, "document contains excessive aliasing"));
        }
        Ok(node.clone())
    }

    fn list(&mut self, depth: usize) -> Result<Node, YamlError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Node::List(items)),
                event => items.push(self.node(event, depth + 1)?),
            }
        }
    }

    fn object(&mut self, depth: usize) -> Result<Node, YamlError> {
        let mut fields: Vec<(String, Node)> = Vec::new();
        let mut places: HashMap<String, usize> = HashMap::new();
        let mut merged = Vec::new();
        loop {
            let (event, marker) = self.next()?;
            let merge = matches!(&event, Event::Scalar(text, TScalarStyle::Plain, ..) if text == "<<");
            if event == Event::MappingEnd {
                break;
            }
            let key =
                key(self.node((event, marker), depth + 1)?).ok_or_else(|| at(&marker, "invalid map key"))?;
            let value = self.next()?;
            let value = self.node(value, depth + 1)?;
            match places.get(&key) {
                _ if merge => merged.push(value),
                Some(place) => {
                    self.duplicates.push(format!("  line {}: key {key:?} already set in map", marker.line()));
                    fields[*place].1 = value;
                }
                None => {
                    places.insert(key.clone(), fields.len());
                    fields.push((key, value));
                }
            }
        }
        // What is written counts more than what is merged.
        for (key, value) in merged.into_iter().flat_map(sources).flatten() {
            if !places.contains_key(&key) {
                places.insert(key.clone(), fields.len());
                fields.push((key, value));
            }
        }
        Ok(Node::Object(fields))
    }
}

/// The objects that `<<` merges.
fn sources(node: Node) -> Vec<Vec<(String, Node)>> {
    match node {
        Node::Object(fields) => vec![fields],
        Node::List(items) => items.into_iter().flat_map(sources).collect(),
        _ => Vec::new(),
    }
}

fn count(node: &Node) -> usize {
    match node {
        Node::List(items) => 1 + items.iter().map(count).sum::<usize>(),
        Node::Object(fields) => 1 + fields.iter().map(|(_, node)| count(node)).sum::<usize>(),
        _ => 1,
    }
}

fn key(node: Node) -> Option<String> {
    match node {
        Node::String(text) => Some(text),
        Node::Number(number) => Some(number.to_string()),
        Node::Bool(value) => Some(value.to_string()),
        Node::Null => Some("null".into()),
        Node::List(_) | Node::Object(_) => None,
    }
}

/// What a text without quotes is.
fn resolve(text: String) -> Node {
    match text.as_str() {
        "y" | "Y" | "yes" | "Yes" | "YES" | "true" | "True" | "TRUE" | "on" | "On" | "ON" => Node::Bool(true),
        "n" | "N" | "no" | "No" | "NO" | "false" | "False" | "FALSE" | "off" | "Off" | "OFF" => {
            Node::Bool(false)
        }
        "" | "~" | "null" | "Null" | "NULL" => Node::Null,
        _ => number(&text).map_or(Node::String(text), Node::Number),
    }
}

fn number(text: &str) -> Option<Number> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c)) {
        return None;
    }
    let text = text.replace('_', "");
    let (negative, digits) = match text.strip_prefix(['-', '+']) {
        Some(digits) => (text.starts_with('-'), digits),
        None => (false, text.as_str()),
    };
    let (radix, number) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    if !number.starts_with(['-', '+'])
        && let Ok(value) = u64::from_str_radix(number, radix)
    {
        return match (negative, i64::try_from(value)) {
            (false, _) => Some(value.into()),
            (true, Ok(value)) => Some((-value).into()),
            (true, Err(_)) => Number::from_f64(-(value as f64)),
        };
    }
    // Rust's words for infinite numbers begin with letters.
    let plain = digits.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
    plain.then(|| text.parse().ok().and_then(Number::from_f64)).flatten()
}

fn at(marker: &Marker, problem: &str) -> YamlError {
    YamlError { line: marker.line(), problem: problem.to_owned() }
}
