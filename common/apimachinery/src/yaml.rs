//! YAML, as upstream reads it: version 1.1's words for true and false, octal numbers, merged
//! keys. Of a body only the first document counts; files may have several.
//!
//! Upstream: `sigs.k8s.io/yaml`.

use crate::document::Node;
use crate::limits::{self, LimitError, Meter};
use serde_json::Number;
use std::cell::Cell;
use std::collections::HashMap;
use std::str::Chars;
use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::{Marker, ScanError, Scanner, TScalarStyle};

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
    Ok(Reader::new(text, limits::BYTES, limits::VALUES)?.document()?.unwrap_or((Node::Null, None)))
}

/// Reads all documents of a text.
pub fn parse_all(text: &str) -> Result<Vec<Read>, YamlError> {
    let mut reader = Reader::new(text, limits::FILE_BYTES, limits::FILE_VALUES)?;
    std::iter::from_fn(|| reader.document().transpose()).collect()
}

struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: HashMap<usize, Node>,
    /// Counts the document that is being read, with its aliases expanded.
    document: Meter,
    /// Counts all documents, and the copies that anchors keep.
    file: Meter,
    duplicates: Vec<String>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, max_bytes: usize, max_values: usize) -> Result<Reader<'a>, YamlError> {
        if text.len() > max_bytes {
            return Err(YamlError { line: 1, problem: LimitError::Bytes(max_bytes).to_string() });
        }
        // A key, a colon, the value and a comma.
        if has_more_tokens(text, 4 * max_values) {
            return Err(YamlError { line: 1, problem: LimitError::Values(max_values).to_string() });
        }
        Ok(Reader {
            parser: Parser::new_from_str(text.strip_prefix('\u{feff}').unwrap_or(text)),
            anchors: HashMap::new(),
            document: Meter::object(),
            file: Meter::envelope(),
            duplicates: Vec::new(),
        })
    }

    /// The next document; `None` after the last.
    fn document(&mut self) -> Result<Option<Read>, YamlError> {
        self.document = Meter::object();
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

    fn count(
        &self,
        marker: &Marker,
        count: impl Fn(&Meter) -> Result<(), LimitError>,
    ) -> Result<(), YamlError> {
        count(&self.document).and_then(|()| count(&self.file)).map_err(|error| at(marker, &error.to_string()))
    }

    fn node(&mut self, (event, marker): (Event, Marker), depth: usize) -> Result<Node, YamlError> {
        let (node, anchor) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let node = scalar(text, style, tag);
                self.count(&marker, |meter| node.measure(meter, depth))?;
                (node, anchor)
            }
            Event::SequenceStart(anchor, _) => {
                self.count(&marker, |meter| meter.open(depth))?;
                (self.list(depth)?, anchor)
            }
            Event::MappingStart(anchor, _) => {
                self.count(&marker, |meter| meter.open(depth))?;
                (self.object(depth)?, anchor)
            }
            Event::Alias(anchor) => return self.alias(anchor, &marker, depth),
            _ => return Err(at(&marker, "did not find expected node content")),
        };
        self.anchor(anchor, &node, &marker)?;
        Ok(node)
    }

    /// Keeps a copy for aliases, where the node has an anchor.
    fn anchor(&mut self, anchor: usize, node: &Node, marker: &Marker) -> Result<(), YamlError> {
        if anchor != 0 {
            node.measure(&self.file, 0).map_err(|error| excessive(marker, error))?;
            self.anchors.insert(anchor, node.clone());
        }
        Ok(())
    }

    /// An alias counts as everything that it stands for, at the depth where it stands.
    fn alias(&self, anchor: usize, marker: &Marker, depth: usize) -> Result<Node, YamlError> {
        let node = self.anchors.get(&anchor).ok_or_else(|| at(marker, "anchor value contains itself"))?;
        for meter in [&self.document, &self.file] {
            node.measure(meter, depth).map_err(|error| excessive(marker, error))?;
        }
        Ok(node.clone())
    }

    fn key(&mut self, event: Event, marker: &Marker) -> Result<String, YamlError> {
        let node = match event {
            Event::Scalar(text, style, anchor, tag) => {
                let node = scalar(text, style, tag);
                self.anchor(anchor, &node, marker)?;
                Some(node)
            }
            Event::Alias(anchor) => self.anchors.get(&anchor).cloned(),
            _ => None,
        };
        let key = node.and_then(key).ok_or_else(|| at(marker, "invalid map key"))?;
        self.count(marker, |meter| meter.key(&key))?;
        Ok(key)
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
            let key = self.key(event, &marker)?;
            let value = self.next()?;
            let value = self.node(value, depth + 1)?;
            match places.get(&key) {
                _ if merge => merged.push(value),
                Some(place) => {
                    if self.duplicates.len() < limits::CAUSES {
                        let (line, key) = (marker.line(), limits::quoted(&key));
                        self.duplicates.push(format!("  line {line}: key {key:?} already set in map"));
                    }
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

/// The parser scans a whole flow collection, at about 100 bytes a token, before it yields its first value: too late
/// for a meter. This stops at the limit.
fn has_more_tokens(text: &str, max: usize) -> bool {
    // Of two tokens in a row one at least is punctuation, or has a line break before it.
    if 2 * text.bytes().filter(|byte| byte.is_ascii_punctuation() || byte.is_ascii_control()).count() < max {
        return false;
    }
    let ended = Cell::new(false);
    let end = std::iter::from_fn(|| {
        ended.set(true);
        None
    });
    let mut scanner = Scanner::new(text.strip_prefix('\u{feff}').unwrap_or(text).chars().chain(end));
    // The parser reports syntax errors.
    (0..max).all(|_| scanner.fetch_next_token().is_ok() && !ended.get())
}

/// The objects that `<<` merges.
fn sources(node: Node) -> Vec<Vec<(String, Node)>> {
    match node {
        Node::Object(fields) => vec![fields],
        Node::List(items) => items.into_iter().flat_map(sources).collect(),
        _ => Vec::new(),
    }
}

fn scalar(text: String, style: TScalarStyle, tag: Option<Tag>) -> Node {
    let plain = style == TScalarStyle::Plain && tag.is_none_or(|tag| tag.suffix != "str");
    if plain { resolve(text) } else { Node::String(text) }
}

fn excessive(marker: &Marker, error: LimitError) -> YamlError {
    at(marker, &format!("document contains excessive aliasing: {error}"))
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
    YamlError { line: marker.line(), problem: limits::quoted(problem) }
}
