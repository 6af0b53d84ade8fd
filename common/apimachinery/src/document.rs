//! Parsed text before anything is known of its kind: fields may be there twice.

use crate::json::Metered;
use crate::limits::{LimitError, Meter};
use serde::de::{Deserialize, DeserializeSeed, Deserializer};
use serde_json::{Map, Number, Value};

/// A value.
#[derive(Clone, Debug)]
pub enum Node {
    /// `null`.
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A number.
    Number(Number),
    /// A string.
    String(String),
    /// An array.
    List(Vec<Node>),
    /// As it was written, with what is there twice.
    Object(Vec<(String, Node)>),
}

impl Node {
    /// The value; of fields that are there twice the last one.
    pub fn into_value(self) -> Value {
        match self {
            Node::Null => Value::Null,
            Node::Bool(value) => Value::Bool(value),
            Node::Number(value) => Value::Number(value),
            Node::String(value) => Value::String(value),
            Node::List(items) => Value::Array(items.into_iter().map(Node::into_value).collect()),
            Node::Object(fields) => Value::Object(
                fields.into_iter().map(|(name, node)| (name, node.into_value())).collect::<Map<_, _>>(),
            ),
        }
    }

    /// Counts it on a meter, as lying within `depth` other values.
    pub fn measure(&self, meter: &Meter, depth: usize) -> Result<(), LimitError> {
        match self {
            Node::Null | Node::Bool(_) => meter.add(1, 0),
            Node::Number(number) => meter.number(number),
            Node::String(text) => meter.add(1, text.len()),
            Node::List(items) => {
                meter.open(depth)?;
                items.iter().try_for_each(|item| item.measure(meter, depth + 1))
            }
            Node::Object(fields) => {
                meter.open(depth)?;
                fields.iter().try_for_each(|(key, node)| {
                    meter.key(key)?;
                    node.measure(meter, depth + 1)
                })
            }
        }
    }

    /// A field that is a text.
    pub fn text(&self, name: &str) -> &str {
        let Node::Object(fields) = self else { return "" };
        match fields.iter().rfind(|(field, _)| field == name) {
            Some((_, Node::String(text))) => text,
            _ => "",
        }
    }
}

impl From<Value> for Node {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Node::Null,
            Value::Bool(value) => Node::Bool(value),
            Value::Number(value) => Node::Number(value),
            Value::String(value) => Node::String(value),
            Value::Array(items) => Node::List(items.into_iter().map(Node::from).collect()),
            Value::Object(fields) => {
                Node::Object(fields.into_iter().map(|(name, value)| (name, value.into())).collect())
            }
        }
    }
}

/// Within the limits of one object.
impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Metered { meter: &Meter::object(), depth: 0 }.deserialize(deserializer)
    }
}
