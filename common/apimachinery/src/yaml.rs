//! YAML, as upstream reads it: version 1.1's words for true and false, octal numbers, merged
//! keys, and flow collections and quoted scalars that continue at any indentation. Of a body only the first document counts; files may have several.
//!
//! Upstream: `sigs.k8s.io/yaml`.

use crate::document::Node;
use crate::limits::{self, LimitError, Meter};
use granit_parser::{Event, Marker, Parser, ScalarStyle, StrInput, Tag};
use serde_json::Number;
use std::borrow::Cow;
use std::collections::HashMap;

/// Why a text is not YAML.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("error converting YAML to JSON: yaml: line {line}: {problem}")]
pub struct YamlError {
    line: usize,
    problem: String,
}

impl YamlError {
    /// The line of the error, from 1.
    pub fn line(&self) -> usize {
        self.line
    }

    /// What is wrong there.
    pub fn problem(&self) -> &str {
        &self.problem
    }
}

/// A document: its value, and what is wrong about keys that are there twice.
pub type Read = (Node, Option<String>);

/// Reads the first document of a text.
pub fn parse(text: &str) -> Result<Read, YamlError> {
    parse_with(text, resolve)
}

/// The same with another meaning of scalars without quotes.
pub fn parse_with(text: &str, resolve: fn(String) -> Node) -> Result<Read, YamlError> {
    Ok(Reader::new(text, limits::BYTES, resolve)?.document()?.unwrap_or((Node::Null, None)))
}

/// Reads all documents of a text.
pub fn parse_all(text: &str) -> Result<Vec<Read>, YamlError> {
    // Files that were concatenated keep their byte order marks.
    const MARKED_LINE: &str = "\n\u{feff}";
    let text: Cow<'_, str> =
        if text.contains(MARKED_LINE) { text.replace(MARKED_LINE, "\n").into() } else { text.into() };
    let mut reader = Reader::new(&text, limits::FILE_BYTES, resolve)?;
    std::iter::from_fn(|| reader.document().transpose()).collect()
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    resolve: fn(String) -> Node,
    anchors: HashMap<usize, Node>,
    /// Counts the document that is being read, with its aliases expanded.
    document: Meter,
    /// Counts all documents, and the copies that anchors keep.
    file: Meter,
    duplicates: Vec<String>,
}

impl<'a> Reader<'a> {
    fn new(text: &'a str, max_bytes: usize, resolve: fn(String) -> Node) -> Result<Reader<'a>, YamlError> {
        if text.len() > max_bytes {
            return Err(YamlError { line: 1, problem: LimitError::Bytes(max_bytes).to_string() });
        }
        let options = granit_parser::options! {
            block_scalar_eof_without_line_feed: true,
            block_scalar_indent_at_least_one: true,
        };
        Ok(Reader {
            parser: Parser::new_from_str_with_options(text.trim_start_matches('\u{feff}'), options),
            resolve,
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
                (Event::StreamEnd { .. }, _) => return Ok(None),
                (Event::StreamStart { .. } | Event::DocumentStart { .. } | Event::DocumentEnd { .. }, _) => {}
                event => break self.node(event, 0)?,
            }
        };
        let lines = std::mem::take(&mut self.duplicates);
        let duplicates =
            (!lines.is_empty()).then(|| format!("yaml: unmarshal errors:\n{}", lines.join("\n")));
        Ok(Some((node, duplicates)))
    }

    fn next(&mut self) -> Result<(Event<'a>, Marker), YamlError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, span.start)),
            Some(Err(error)) => Err(at(error.marker(), &error.info())),
            None => Err(YamlError { line: 1, problem: "unexpected end of stream".to_owned() }),
        }
    }

    fn scalar(&self, text: Cow<'_, str>, style: ScalarStyle, tag: Option<&Tag>) -> Node {
        let plain = matches!(style, ScalarStyle::Plain { .. }) && tag.is_none_or(|tag| tag.suffix() != "str");
        if plain { (self.resolve)(text.into_owned()) } else { Node::String(text.into_owned()) }
    }

    fn count(
        &self,
        marker: &Marker,
        count: impl Fn(&Meter) -> Result<(), LimitError>,
    ) -> Result<(), YamlError> {
        count(&self.document).and_then(|()| count(&self.file)).map_err(|error| at(marker, &error.to_string()))
    }

    fn node(&mut self, (event, marker): (Event<'_>, Marker), depth: usize) -> Result<Node, YamlError> {
        let (node, anchor) = match event {
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                let node = self.scalar(value, style, tag.as_deref());
                self.count(&marker, |meter| node.measure(meter, depth))?;
                (node, anchor)
            }
            Event::SequenceStart { anchor_id: anchor, .. } => {
                self.count(&marker, |meter| meter.open(depth))?;
                (self.list(depth)?, anchor)
            }
            Event::MappingStart { anchor_id: anchor, .. } => {
                self.count(&marker, |meter| meter.open(depth))?;
                (self.object(depth)?, anchor)
            }
            Event::Alias { anchor_id: anchor, .. } => return self.alias(anchor, &marker, depth),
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

    fn key(&mut self, event: Event<'_>, marker: &Marker) -> Result<String, YamlError> {
        let node = match event {
            Event::Scalar { value, style, anchor_id: anchor, tag, .. } => {
                let node = self.scalar(value, style, tag.as_deref());
                self.anchor(anchor, &node, marker)?;
                Some(node)
            }
            Event::Alias { anchor_id: anchor, .. } => self.anchors.get(&anchor).cloned(),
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
                (Event::SequenceEnd { .. }, _) => return Ok(Node::List(items)),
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
            let merge = matches!(&event, Event::Scalar { value, style: ScalarStyle::Plain { .. }, .. } if value == "<<");
            if matches!(event, Event::MappingEnd { .. }) {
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

/// The objects that `<<` merges.
fn sources(node: Node) -> Vec<Vec<(String, Node)>> {
    match node {
        Node::Object(fields) => vec![fields],
        Node::List(items) => items.into_iter().flat_map(sources).collect(),
        _ => Vec::new(),
    }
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

#[cfg(test)]
#[path = "yaml_tests.rs"]
mod tests;
