//! JSON within the [limits](crate::limits).
//!
//! Upstream: `k8s.io/apimachinery/pkg/util/json`.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::document::Node;
use crate::limits::Meter;

/// Parses JSON from outside, counting it on a meter.
pub fn parse(text: &[u8], meter: &Meter) -> Result<Value, serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let node = Metered { meter, depth: 0 }.deserialize(&mut deserializer)?;
    deserializer.end()?;
    Ok(node.into_value())
}

/// Removes the fields that are null, at any depth: Go decodes them as it does absent ones.
pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Reads a value that lies within `depth` others.
#[derive(Clone, Copy)]
pub(crate) struct Metered<'a> {
    pub(crate) meter: &'a Meter,
    pub(crate) depth: usize,
}

impl Metered<'_> {
    fn scalar<E: Error>(self, node: Node) -> Result<Node, E> {
        node.measure(self.meter, self.depth).map_err(E::custom)?;
        Ok(node)
    }

    fn inner<E: Error>(self) -> Result<Self, E> {
        self.meter.open(self.depth).map_err(E::custom)?;
        Ok(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> DeserializeSeed<'de> for Metered<'_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Metered<'_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E: Error>(self) -> Result<Node, E> {
        self.scalar(Node::Null)
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Node, E> {
        self.scalar(Node::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Node, E> {
        self.scalar(Node::Number(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Node, E> {
        self.scalar(Node::Number(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Node, E> {
        self.scalar(Number::from_f64(value).map_or(Node::Null, Node::Number))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Node, E> {
        self.scalar(Node::String(value.into()))
    }

    fn visit_string<E: Error>(self, value: String) -> Result<Node, E> {
        self.scalar(Node::String(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let (inner, mut list) = (self.inner()?, Vec::new());
        while let Some(item) = items.next_element_seed(inner)? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Node, A::Error> {
        let (inner, mut object) = (self.inner()?, Vec::new());
        while let Some(key) = fields.next_key::<String>()? {
            self.meter.key(&key).map_err(A::Error::custom)?;
            object.push((key, fields.next_value_seed(inner)?));
        }
        Ok(Node::Object(object))
    }
}
