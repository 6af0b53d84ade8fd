//! One element of a field path. Upstream: structured-merge-diff's `fieldpath.PathElement`.

use serde_json::{Map, Value};
use skiff_apimachinery::json;
use skiff_apimachinery::limits::{Meter, quoted};
use std::cmp::Ordering;
use std::fmt;

/// A step from an object or a list to something in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Element {
    /// A field of an object.
    Field(String),
    /// An item of a list, by the fields that tell items apart; sorted by name.
    Key(Vec<(String, Single)>),
    /// An item of a set.
    Value(Single),
    /// An item by its place; nothing here makes these, but others may have written them.
    Index(i64),
}

/// A value that orders and compares.
#[derive(Clone, Debug)]
pub(super) struct Single(pub(super) Value);

impl Ord for Single {
    fn cmp(&self, other: &Self) -> Ordering {
        order(&self.0, &other.0)
    }
}

/// Looks no further than the first difference.
fn order(a: &Value, b: &Value) -> Ordering {
    fn rank(value: &Value) -> u8 {
        match value {
            Value::Number(_) => 0,
            Value::String(_) => 1,
            Value::Bool(_) => 2,
            Value::Array(_) => 3,
            Value::Object(_) => 4,
            Value::Null => 5,
        }
    }
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => match (a.as_i64(), b.as_i64()) {
            (Some(a), Some(b)) => a.cmp(&b),
            _ => a.as_f64().unwrap_or_default().total_cmp(&b.as_f64().unwrap_or_default()),
        },
        (Value::String(a), Value::String(b)) => a.cmp(b),
        (Value::Bool(a), Value::Bool(b)) => a.cmp(b),
        (Value::Array(a), Value::Array(b)) => {
            let mut orders = a.iter().zip(b).map(|(a, b)| order(a, b));
            orders.find(|order| order.is_ne()).unwrap_or(a.len().cmp(&b.len()))
        }
        (Value::Object(a), Value::Object(b)) => {
            let mut orders = a.iter().zip(b).map(|(a, b)| a.0.cmp(b.0).then_with(|| order(a.1, b.1)));
            orders.find(|order| order.is_ne()).unwrap_or(a.len().cmp(&b.len()))
        }
        (a, b) => rank(a).cmp(&rank(b)),
    }
}

impl PartialOrd for Single {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Single {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Single {}

impl Element {
    /// Reads a key of `fieldsV1`: `f:spec`, `k:{"name":"a"}`. `None` is a step that is not known,
    /// which upstream passes over.
    pub(super) fn read(text: &str) -> Result<Option<Self>, String> {
        let wrong = || format!("invalid path element {:?}", quoted(text));
        let json = |text: &str| json::parse(text.as_bytes(), &Meter::object()).map_err(|_| wrong());
        let (kind, rest) = text.split_once(':').filter(|(kind, _)| kind.len() == 1).ok_or_else(wrong)?;
        Ok(Some(match kind {
            "f" => Element::Field(rest.into()),
            "v" => Element::Value(Single(json(rest)?)),
            "i" => Element::Index(rest.parse().map_err(|_| wrong())?),
            "k" => match json(rest)? {
                Value::Object(fields) => Element::key(fields.into_iter()),
                _ => return Err(wrong()),
            },
            _ => return Ok(None),
        }))
    }

    pub(super) fn key(fields: impl Iterator<Item = (String, Value)>) -> Self {
        let mut fields: Vec<_> = fields.map(|(name, value)| (name, Single(value))).collect();
        fields.sort();
        fields.shrink_to_fit();
        Element::Key(fields)
    }

    /// Writes a key of `fieldsV1`.
    pub(super) fn write(&self) -> String {
        match self {
            Element::Field(name) => ["f:", name.as_str()].concat(),
            Element::Value(Single(value)) => format!("v:{value}"),
            Element::Index(index) => format!("i:{index}"),
            Element::Key(fields) => {
                let fields = fields.iter().map(|(name, Single(value))| (name.clone(), value.clone()));
                format!("k:{}", Value::Object(fields.collect::<Map<_, _>>()))
            }
        }
    }
}

/// As in conflicts: `.spec`, `[name="a"]`.
impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Element::Field(name) => write!(f, ".{name}"),
            Element::Value(Single(value)) => write!(f, "[={value}]"),
            Element::Index(index) => write!(f, "[{index}]"),
            Element::Key(fields) => {
                let fields = fields.iter().map(|(name, Single(value))| format!("{name}={value}"));
                write!(f, "[{}]", fields.collect::<Vec<_>>().join(","))
            }
        }
    }
}
