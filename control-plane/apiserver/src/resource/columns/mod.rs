//! What `kubectl get` prints: the server makes the table.

mod cluster;
mod duration;
mod hpa;
mod path;
mod pod;
mod text;
mod workloads;

use serde_json::{Value, json};

pub use self::cluster::*;
pub(super) use self::duration::human;
pub use self::hpa::*;
pub use self::path::Path;
pub(super) use self::path::shown;
pub use self::workloads::*;
use crate::object;

/// A column.
#[derive(Debug, Clone, Copy)]
pub struct Column {
    /// Its title.
    pub name: &'static str,
    /// What it holds.
    pub cell: Cell,
    /// It is printed only where more is asked for (`-o wide`).
    pub wide: bool,
}

/// What a column holds.
#[derive(Debug, Clone, Copy)]
pub enum Cell {
    /// The object's name.
    Name,
    /// How old the object is.
    Age,
    /// When it was made.
    Created,
    /// The text at a path; the other one where it is not there.
    Text(&'static str, &'static str),
    /// The number at a path, 0 where it is not there.
    Number(&'static str),
    /// How many items or entries there are at a path.
    Count(&'static str),
    /// How long ago the time at a path was.
    Since(&'static str),
    /// Made from the object.
    Made(fn(&Value) -> String),
}

impl Column {
    const fn new(name: &'static str, cell: Cell) -> Column {
        Column { name, cell, wide: false }
    }

    const fn wide(name: &'static str, cell: Cell) -> Column {
        Column { name, cell, wide: true }
    }

    /// As a table describes it.
    #[must_use]
    pub fn definition(&self) -> Value {
        let kind = match self.cell {
            Cell::Number(_) | Cell::Count(_) => "integer",
            Cell::Created => "date",
            _ => "string",
        };
        let format = if matches!(self.cell, Cell::Name) { "name" } else { "" };
        json!({
            "name": self.name,
            "type": kind,
            "format": format,
            "description": "",
            "priority": i32::from(self.wide),
        })
    }
}

impl Cell {
    /// The cell of an object, at a time in seconds since 1970.
    #[must_use]
    pub fn of(&self, value: &Value, now: i64) -> Value {
        let since = |path| match object::time(value, path) {
            Some(then) => duration::human(now - then).into(),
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
            Cell::Since(path) if object::at(value, path).is_none() => "<none>".into(),
            Cell::Since(path) => since(path),
            Cell::Made(make) => make(value).into(),
        }
    }
}

const NAME: Column = Column::new("Name", Cell::Name);
const OLD: Column = Column::new("Age", Cell::Age);

const fn text(name: &'static str, path: &'static str) -> Column {
    Column::new(name, Cell::Text(path, "<none>"))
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

/// The name alone: custom resources say themselves what else is printed.
pub(super) const NAMED: &[Column] = &[NAME];
/// Name and age.
pub const AGE: &[Column] = &[NAME, OLD];
/// Name and time of creation: what is printed of kinds without columns of their own.
pub const CREATED: &[Column] = &[NAME, Column::new("Created At", Cell::Created)];

#[cfg(test)]
mod tests;
