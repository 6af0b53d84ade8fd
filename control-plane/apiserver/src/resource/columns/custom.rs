//! The printer columns of custom resources.
//!
//! Upstream: `k8s.io/apiextensions-apiserver/pkg/registry/customresource/tableconvertor`.

use chrono::DateTime;
use serde_json::{Value, json};

use super::duration::human;
use super::path::{Path, shown};
use crate::object;

/// An entry of `additionalPrinterColumns`.
#[derive(Debug, Clone)]
pub struct PrinterColumn {
    definition: Value,
    /// `None` if it is not understood; the cells are empty then.
    path: Option<Path>,
}

impl PrinterColumn {
    /// The columns of an item of a CRD's `spec.versions`; the age if it has none.
    #[must_use]
    pub fn of_version(version: &Value) -> Vec<PrinterColumn> {
        let age = || json!({ "name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp" });
        match super::text::items(version, "additionalPrinterColumns") {
            [] => vec![PrinterColumn::read(&age())],
            columns => columns.iter().map(PrinterColumn::read).collect(),
        }
    }

    fn read(column: &Value) -> PrinterColumn {
        let text = |field| object::text(column, field);
        let description = match text("description") {
            "" => format!("Custom resource definition column (in JSONPath format): {}", text("jsonPath")),
            description => description.to_owned(),
        };
        let definition = json!({
            "name": text("name"),
            "type": text("type"),
            "format": text("format"),
            "description": description,
            "priority": column["priority"].as_i64().unwrap_or(0),
        });
        PrinterColumn { definition, path: Path::parse(text("jsonPath")) }
    }

    /// Its `TableColumnDefinition`.
    #[must_use]
    pub fn definition(&self) -> Value {
        self.definition.clone()
    }

    /// The cell for an object: the first value at the path, or null if that is not of the column's type. `now` is a
    /// Unix time.
    #[must_use]
    pub fn cell(&self, object: &Value, now: i64) -> Value {
        let found = self.path.as_ref().and_then(|path| path.find(object).first().copied());
        match (object::text(&self.definition, "type"), found.unwrap_or(&Value::Null)) {
            (_, Value::Null) => Value::Null,
            ("string", value) => shown(value).into(),
            ("integer", Value::Number(number)) => {
                number.as_i64().or_else(|| number.as_f64().map(|number| number as i64)).into()
            }
            ("number", value @ Value::Number(_)) | ("boolean", value @ Value::Bool(_)) => value.clone(),
            ("date", Value::String(time)) => match DateTime::parse_from_rfc3339(time) {
                Ok(time) => human(now.saturating_sub(time.timestamp())).into(),
                Err(_) if time.is_empty() => "<unknown>".into(),
                Err(_) => "<invalid>".into(),
            },
            _ => Value::Null,
        }
    }
}
