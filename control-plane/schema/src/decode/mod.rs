//! Decodes JSON and YAML request bodies. Upstream: `k8s.io/apimachinery/pkg/runtime/serializer/json`.

mod in_place;
mod patch;
mod scalar;
pub(crate) mod typed;

use crate::types::Type;
use crate::{Gvk, Schema};
pub use in_place::{Normalized, from_unstructured, normalize};
use serde_json::Value;
use skiff_apimachinery::document::Node;
use skiff_apimachinery::limits::Meter;
use skiff_apimachinery::yaml::{self, YamlError};
use typed::{Decoder, Stage};

/// What is done about fields that are unknown or there twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    /// Nothing is said; unknown fields are dropped, the last of duplicate ones counts.
    Ignore,
    /// As `Ignore`, with warnings.
    #[default]
    Warn,
    /// The request is refused.
    Strict,
}

/// How text is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syntax {
    /// `application/json`.
    Json,
    /// `application/yaml`; JSON is YAML too.
    Yaml,
}

/// Why a body is no object of its kind. The text is what upstream's decoder says; a server
/// wraps it as `Pod in version "v1" cannot be handled as a Pod: ...`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The text is no JSON or YAML.
    #[error("{0}")]
    Syntax(String),
    /// A value is of another type than its field.
    #[error("{0}")]
    Type(String),
    /// Fields are unknown or there twice, and the mode is [`FieldValidation::Strict`].
    #[error("strict decoding error: {}", .0.join(", "))]
    Strict(Vec<String>),
}

/// A parsed body whose kind is not known yet.
#[derive(Clone, Debug)]
pub struct Document {
    root: Node,
    syntax: Syntax,
    /// What YAML says about keys that are there twice; JSON's are still in the tree.
    duplicates: Option<String>,
}

impl From<YamlError> for DecodeError {
    fn from(error: YamlError) -> Self {
        DecodeError::Syntax(error.to_string())
    }
}

impl Document {
    /// Parses a body, within the [`limits`](skiff_apimachinery::limits).
    pub fn parse(body: &[u8], syntax: Syntax) -> Result<Self, DecodeError> {
        match syntax {
            Syntax::Json => match parse_json(body) {
                Ok(root) => Ok(Self { root, syntax, duplicates: None }),
                Err(error) => {
                    Err(DecodeError::Syntax(format!("couldn't get version/kind; json parse error: {error}")))
                }
            },
            Syntax::Yaml => {
                let text = skiff_apimachinery::text::decode(body)
                    .map_err(|error| DecodeError::Syntax(format!("yaml: {error}")))?;
                let (root, duplicates) = yaml::parse(&text)?;
                Ok(Self { root, syntax, duplicates })
            }
        }
    }

    /// Parses the documents of a file, as YAML or JSON; empty ones do not count.
    pub fn parse_all(text: &str) -> Result<Vec<Self>, DecodeError> {
        let documents = yaml::parse_all(text)?.into_iter();
        let documents = documents.filter(|(root, _)| !matches!(root, Node::Null));
        Ok(documents.map(|(root, duplicates)| Self { root, syntax: Syntax::Yaml, duplicates }).collect())
    }

    /// What the body's `apiVersion` and `kind` say; parts are empty where it says nothing.
    pub fn gvk(&self) -> Gvk {
        Gvk::of(self.root.text("apiVersion"), self.root.text("kind"))
    }

    /// What YAML says about keys that are there twice; patches are YAML.
    pub fn duplicates(&self) -> Option<&str> {
        self.duplicates.as_deref()
    }

    /// The same as one warning for each key.
    pub fn duplicate_warnings(&self) -> Vec<String> {
        split_duplicates(self.duplicates())
    }

    /// Whether the field at this path is an empty list, which decoding does not tell from an absent one.
    pub fn has_empty_list(&self, path: &[&str]) -> bool {
        let found = path.iter().try_fold(&self.root, |node, wanted| match node {
            Node::Object(fields) => fields.iter().rfind(|(name, _)| name == wanted).map(|(_, node)| node),
            _ => None,
        });
        matches!(found, Some(Node::List(items)) if items.is_empty())
    }

    /// The value as it is, for patches; of fields that are there twice the last one.
    pub fn into_value(self) -> Value {
        self.root.into_value()
    }

    /// Checks the value against a schema and prunes what the schema does not know. Returns
    /// the object and its warnings.
    pub fn decode(self, schema: &Schema, mode: FieldValidation) -> Result<(Value, Vec<String>), DecodeError> {
        let input = Meter::object();
        let _ = self.root.measure(&input, 0);
        let mut decoder = Decoder::new(&input);
        let value = match (&schema.root, self.root) {
            (Type::Object(_), Node::Object(fields)) => decoder.value(Node::Object(fields), &schema.root),
            (Type::Object(object), node) => {
                let (kind, wanted) = (typed::kind(&node), object.go_name());
                let error = format!("json: cannot unmarshal {kind} into Go value of type {wanted}");
                return Err(DecodeError::Type(error));
            }
            (ty, node) => decoder.value(node, ty),
        };
        if self.syntax == Syntax::Yaml {
            // Upstream converts YAML to JSON first, with sorted keys.
            decoder.problems.sort_by(|one, other| one.1.cmp(&other.1));
        }
        Ok((value, outcome(decoder, self.duplicates, schema, mode)?))
    }

    /// A document of a value that is parsed already. To decode such a value, [`normalize`] is cheaper.
    pub fn of(value: Value) -> Self {
        Self { root: value.into(), syntax: Syntax::Json, duplicates: None }
    }
}

/// Checking a whole text for UTF-8 is cheaper than checking each of its strings.
fn parse_json(body: &[u8]) -> serde_json::Result<Node> {
    match std::str::from_utf8(body) {
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(body),
    }
}

/// The lines of YAML's message, without its heading.
fn split_duplicates(message: Option<&str>) -> Vec<String> {
    message.unwrap_or_default().lines().skip(1).map(|line| line.trim().to_owned()).collect()
}

/// The error or the warnings of a decoder that has finished.
fn outcome(
    decoder: Decoder<'_>,
    duplicates: Option<String>,
    schema: &Schema,
    mode: FieldValidation,
) -> Result<Vec<String>, DecodeError> {
    if let Some(error) = decoder.error {
        return Err(DecodeError::Type(error));
    }
    let mut problems = decoder.problems;
    if schema.object().is_some_and(|object| !object.typed) {
        problems.sort_by_key(|(stage, text)| (*stage, (*stage != Stage::Parsing).then(|| text.clone())));
    }
    let mut problems: Vec<String> = problems.into_iter().map(|(_, text)| text).collect();
    if mode == FieldValidation::Strict {
        problems.splice(0..0, duplicates);
    } else {
        problems.splice(0..0, split_duplicates(duplicates.as_deref()));
    }
    match mode {
        FieldValidation::Ignore => Ok(Vec::new()),
        FieldValidation::Strict if !problems.is_empty() => Err(DecodeError::Strict(problems)),
        FieldValidation::Warn | FieldValidation::Strict => Ok(problems),
    }
}

/// Decodes JSON, or YAML where the body does not begin with `{`. See [`Document`] for a body
/// whose kind is to be looked at first.
pub fn decode(
    body: &[u8],
    schema: &Schema,
    mode: FieldValidation,
) -> Result<(Value, Vec<String>), DecodeError> {
    let json = body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'{');
    Document::parse(body, if json { Syntax::Json } else { Syntax::Yaml })?.decode(schema, mode)
}
