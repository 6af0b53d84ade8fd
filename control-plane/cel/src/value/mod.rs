//! CEL values. Objects are borrowed and converted lazily, field by field. Upstream: cel-go's `ref.Val`.

mod compare;
mod cost;
mod json;
mod text;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use chrono::{DateTime, FixedOffset, TimeDelta};
use serde_json::Value as Json;
use skiff_schema::Quantity;

use crate::functions::{Authority, Cidr, Url};

pub(crate) use compare::{compare, equal, identity, is_in, number};
pub(crate) use json::{field, plain_name};
pub use text::Text;

/// Names of types that expressions may use, as in `type(x) == string`.
pub(crate) const TYPES: [&str; 19] = [
    "int",
    "uint",
    "double",
    "bool",
    "string",
    "bytes",
    "list",
    "map",
    "null_type",
    "type",
    "optional_type",
    "google.protobuf.Timestamp",
    "google.protobuf.Duration",
    "net.IP",
    "net.CIDR",
    "kubernetes.Quantity",
    "kubernetes.URL",
    "kubernetes.Semver",
    "kubernetes.NamedFormat",
];

/// A value.
#[derive(Debug, Clone)]
pub enum Value<'a> {
    /// Nothing.
    Null,
    /// True or false.
    Bool(bool),
    /// A whole number.
    Int(i64),
    /// A whole number that is never negative.
    Uint(u64),
    /// Any number.
    Double(f64),
    /// A text.
    Text(Text<'a>),
    /// Bytes.
    Bytes(Arc<[u8]>),
    /// A list that an expression has made.
    List(Arc<Vec<Value<'a>>>),
    /// A map that an expression has made.
    Map(Arc<BTreeMap<Key<'a>, Value<'a>>>),
    /// A list or an object of JSON, with its schema where there is one.
    Json(&'a Json, Option<&'a Json>),
    /// A moment.
    Time(DateTime<FixedOffset>),
    /// A length of time.
    Span(TimeDelta),
    /// A type.
    Type(&'static str),
    /// A value, or none.
    Optional(Option<Arc<Value<'a>>>),
    /// An amount of a resource.
    Quantity(Quantity),
    /// An address.
    Ip(IpAddr),
    /// A network.
    Cidr(Cidr),
    /// An address of a page or a service.
    Url(Arc<Url>),
    /// A version.
    Semver(Arc<semver::Version>),
    /// A named format of texts.
    Format(&'static str),
    /// What the writer may do.
    Authority(Box<Authority<'a>>),
}

/// A key of a map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key<'a> {
    /// True or false.
    Bool(bool),
    /// A whole number, whichever its type.
    Number(i128),
    /// A text.
    Text(Text<'a>),
}

impl<'a> Value<'a> {
    /// A text.
    #[must_use]
    pub fn text(text: &'a str) -> Value<'a> {
        Value::Text(Text::Lent(text))
    }

    pub(crate) fn list(values: Vec<Value<'a>>) -> Value<'a> {
        Value::List(Arc::new(values))
    }

    pub(crate) fn some(value: Value<'a>) -> Value<'a> {
        Value::Optional(Some(Arc::new(value)))
    }

    /// What it is called in messages and by `type()`.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null_type",
            Value::Bool(_) => "bool",
            Value::Int(_) => "int",
            Value::Uint(_) => "uint",
            Value::Double(_) => "double",
            Value::Text(_) => "string",
            Value::Bytes(_) => "bytes",
            Value::List(_) | Value::Json(Json::Array(_), _) => "list",
            Value::Map(_) | Value::Json(..) => "map",
            Value::Time(_) => "google.protobuf.Timestamp",
            Value::Span(_) => "google.protobuf.Duration",
            Value::Type(_) => "type",
            Value::Optional(_) => "optional_type",
            Value::Quantity(_) => "kubernetes.Quantity",
            Value::Ip(_) => "net.IP",
            Value::Cidr(_) => "net.CIDR",
            Value::Url(_) => "kubernetes.URL",
            Value::Semver(_) => "kubernetes.Semver",
            Value::Format(_) => "kubernetes.NamedFormat",
            Value::Authority(_) => "kubernetes.authorization.Authorizer",
        }
    }

    /// It as a key, where it can be one.
    pub(crate) fn key(&self) -> Option<Key<'a>> {
        Some(match self {
            Value::Bool(value) => Key::Bool(*value),
            Value::Int(value) => Key::Number((*value).into()),
            Value::Uint(value) => Key::Number((*value).into()),
            Value::Double(value) if value.fract() == 0.0 => Key::Number(*value as i128),
            Value::Text(value) => Key::Text(value.clone()),
            _ => return None,
        })
    }
}

impl<'a> Key<'a> {
    pub(crate) fn value(&self) -> Value<'a> {
        match self {
            Key::Bool(value) => Value::Bool(*value),
            Key::Number(value) => match i64::try_from(*value) {
                Ok(value) => Value::Int(value),
                Err(_) => Value::Uint(u64::try_from(*value).unwrap_or(u64::MAX)),
            },
            Key::Text(value) => Value::Text(value.clone()),
        }
    }
}
