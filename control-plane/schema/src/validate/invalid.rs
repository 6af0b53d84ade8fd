//! Field validation errors, with upstream's messages. Upstream:
//! `k8s.io/apimachinery/pkg/util/validation/field`.

use serde_json::Value;
use std::fmt;

/// A value that its schema does not allow.
#[derive(Clone, Debug, PartialEq)]
pub struct Invalid {
    /// The field: `spec.ports[0].name`.
    pub field: String,
    /// What is wrong.
    pub problem: Problem,
}

/// What is wrong about a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Problem {
    /// It is missing.
    Required,
    /// It is none of the values that are allowed.
    Unsupported(Value, Vec<String>),
    /// The text is longer than this.
    TooLong(u64),
    /// There are so many, and may be at most so many.
    TooMany(u64, u64),
    /// It is of another type, which is named, with a detail.
    Type(&'static str, String),
    /// It breaks another rule, with a detail.
    Value(Value, String),
}

impl Problem {
    /// The reason of the status cause.
    pub fn reason(&self) -> &'static str {
        match self {
            Problem::Required => "FieldValueRequired",
            Problem::Unsupported(..) => "FieldValueNotSupported",
            Problem::TooLong(_) => "FieldValueTooLong",
            Problem::TooMany(..) => "FieldValueTooMany",
            Problem::Type(..) => "FieldValueTypeInvalid",
            Problem::Value(..) => "FieldValueInvalid",
        }
    }
}

/// The message of the status cause.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Problem::Required => f.write_str("Required value"),
            Problem::Unsupported(value, allowed) => {
                let allowed = allowed.iter().map(|value| format!("{value:?}")).collect::<Vec<_>>().join(", ");
                write!(f, "Unsupported value: {value}: supported values: {allowed}")
            }
            Problem::TooLong(most) => write!(f, "Too long: may not be more than {most} bytes"),
            Problem::TooMany(count, most) => write!(f, "Too many: {count}: must have at most {most} items"),
            Problem::Type(value, detail) => write!(f, "Invalid value: {value:?}: {detail}"),
            Problem::Value(value, detail) => write!(f, "Invalid value: {value}: {detail}"),
        }
    }
}
