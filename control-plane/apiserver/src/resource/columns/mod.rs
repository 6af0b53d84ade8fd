//! The printer columns of server-side Tables, which `kubectl get` prints.
//!
//! Upstream: `pkg/printers/internalversion`.

mod admission;
mod cluster;
mod custom;
mod duration;
mod hpa;
mod network;
mod path;
mod pod;
mod storage;
mod text;
mod workloads;

use serde_json::{Value, json};

pub use self::admission::*;
pub use self::cluster::*;
pub use self::custom::PrinterColumn;
pub use self::hpa::*;
pub use self::network::*;
pub use self::path::Path;
pub(crate) use self::pod::row_condition as pod_row_condition;
pub use self::storage::*;
pub use self::workloads::*;
use crate::object;

/// A column of a server-side Table.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// Its header.
    pub name: &'static str,
    /// How its cells are computed.
    pub cell: Cell,
    /// Shown only with `-o wide`.
    pub wide: bool,
    /// Its declared type, where that is not the type of its cells.
    declared: Option<&'static str>,
    /// It has the format `name`: kubectl prefixes its cells with the kind where it prints several.
    is_name: bool,
}

/// How a cell is computed from an object.
#[derive(Debug, Clone, Copy)]
pub enum Cell {
    /// The object's name.
    Name,
    /// The object's age.
    Age,
    /// Its creationTimestamp.
    Created,
    /// The string at a path, or the fallback.
    Text(&'static str, &'static str),
    /// The number at a path, or 0.
    Number(&'static str),
    /// The length of the list or map at a path.
    Count(&'static str),
    /// The time elapsed since the timestamp at a path.
    Since(&'static str),
    /// Computed by a function.
    Made(fn(&Value) -> String),
    /// The boolean at a path, or the fallback.
    Flag(&'static str, bool),
    /// Computed by a function that may return a number.
    Json(fn(&Value) -> Value),
}

impl Column {
    const fn new(name: &'static str, cell: Cell) -> Column {
        Column { name, cell, wide: false, declared: None, is_name: matches!(cell, Cell::Name) }
    }

    const fn wide(name: &'static str, cell: Cell) -> Column {
        Column { wide: true, ..Column::new(name, cell) }
    }

    const fn declared(self, declared: &'static str) -> Column {
        Column { declared: Some(declared), ..self }
    }

    const fn name_format(self) -> Column {
        Column { is_name: true, ..self }
    }

    /// Its `TableColumnDefinition`.
    #[must_use]
    pub fn definition(&self) -> Value {
        let kind = match self.cell {
            Cell::Number(_) | Cell::Count(_) => "integer",
            Cell::Created => "date",
            Cell::Flag(..) => "boolean",
            _ => "string",
        };
        let format = if self.is_name { "name" } else { "" };
        json!({
            "name": self.name,
            "type": self.declared.unwrap_or(kind),
            "format": format,
            "description": "",
            "priority": i32::from(self.wide),
        })
    }
}

impl Cell {
    /// The cell for an object; `now` is a Unix time.
    #[must_use]
    pub fn of(&self, value: &Value, now: i64) -> Value {
        let since = |path| match object::time(value, path) {
            Some(then) => duration::human(now.saturating_sub(then)).into(),
            None => "<unknown>".into(),
        };
        match *self {
            Cell::Name => object::text(value, "metadata.name").into(),
            Cell::Age => since("metadata.creationTimestamp"),
            Cell::Created => object::text(value, "metadata.creationTimestamp").into(),
            Cell::Text(path, other) => match object::at(value, path) {
                None | Some(Value::Null) => other.into(),
                Some(Value::String(text)) if text.is_empty() => other.into(),
                Some(Value::String(text)) => text.clone().into(),
                Some(found) => found.to_string().into(),
            },
            Cell::Number(path) => object::at(value, path).cloned().unwrap_or_else(|| 0.into()),
            Cell::Count(path) => text::count(value, path).into(),
            Cell::Since(path) if object::text(value, path).is_empty() => "<none>".into(),
            Cell::Since(path) => since(path),
            Cell::Made(make) => make(value).into(),
            Cell::Flag(path, other) => {
                object::at(value, path).and_then(Value::as_bool).unwrap_or(other).into()
            }
            Cell::Json(make) => make(value),
        }
    }
}

const NAME: Column = Column::new("Name", Cell::Name);
const OLD: Column = Column::new("Age", Cell::Age);

const fn text(name: &'static str, path: &'static str) -> Column {
    Column::new(name, Cell::Text(path, "<none>"))
}

/// A column that is empty where its field is.
const fn field(name: &'static str, path: &'static str) -> Column {
    Column::new(name, Cell::Text(path, ""))
}

const fn made(name: &'static str, make: fn(&Value) -> String) -> Column {
    Column::new(name, Cell::Made(make))
}

const fn number(name: &'static str, path: &'static str) -> Column {
    Column::new(name, Cell::Number(path))
}

const fn wide(name: &'static str, make: fn(&Value) -> String) -> Column {
    Column::wide(name, Cell::Made(make))
}

/// Only the name: a CRD defines its other columns.
pub(super) const NAMED: &[Column] = &[NAME];
/// Name and age.
pub const AGE: &[Column] = &[NAME, OLD];
/// Name and creation time: the default for kinds without columns of their own.
pub const CREATED: &[Column] = &[NAME, Column::new("Created At", Cell::Created)];

#[cfg(test)]
mod tests;
