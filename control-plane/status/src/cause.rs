//! A field validation error. Upstream: `field.Error` and `metav1.StatusCause`.

use serde_json::Value;
use skiff_apimachinery::field;
use skiff_apimachinery::limits::{self, quoted, truncated};

/// One validation error of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause {
    /// `FieldValueRequired`, `FieldValueInvalid`, ...
    pub reason: &'static str,
    /// The error detail, without the field.
    pub message: String,
    /// Where: `spec.containers[0].name`.
    pub field: String,
}

impl From<field::Error> for Cause {
    fn from(error: field::Error) -> Cause {
        Cause { reason: error.kind.reason(), message: error.body(), field: error.field }
    }
}

impl Cause {
    /// A field is missing or empty.
    pub fn required(field: impl Into<String>, hint: &str) -> Cause {
        let message = match hint {
            "" => "Required value".to_owned(),
            hint => format!("Required value: {hint}"),
        };
        Cause { reason: "FieldValueRequired", message, field: field.into() }
    }

    /// A field has an invalid value.
    pub fn invalid(field: impl Into<String>, value: &Value, why: impl std::fmt::Display) -> Cause {
        Cause {
            reason: "FieldValueInvalid",
            message: format!("Invalid value: {}: {}", quoted(value), truncated(why, limits::CAUSE_BYTES)),
            field: field.into(),
        }
    }

    /// A value that must be unique is duplicated.
    pub fn duplicate(field: impl Into<String>, value: &str) -> Cause {
        let message = format!("Duplicate value: {:?}", quoted(value));
        Cause { reason: "FieldValueDuplicate", message, field: field.into() }
    }

    /// A field references a missing value.
    pub fn not_found(field: impl Into<String>, value: &str) -> Cause {
        Cause {
            reason: "FieldValueNotFound",
            message: format!("Not found: {:?}", quoted(value)),
            field: field.into(),
        }
    }

    /// A field's value is forbidden.
    pub fn forbidden(field: impl Into<String>, why: &str) -> Cause {
        Cause { reason: "FieldValueForbidden", message: format!("Forbidden: {why}"), field: field.into() }
    }

    /// A field has an unsupported value.
    pub fn unsupported(field: impl Into<String>, value: &str, known: &[&str]) -> Cause {
        let known: Vec<String> = known.iter().map(|known| format!("{known:?}")).collect();
        let message =
            format!("Unsupported value: {:?}: supported values: {}", quoted(value), known.join(", "));
        Cause { reason: "FieldValueNotSupported", message, field: field.into() }
    }
}
