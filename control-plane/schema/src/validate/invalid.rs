//! Field validation errors, with upstream's messages. Upstream:
//! `k8s.io/apimachinery/pkg/util/validation/field`.

use serde_json::Value;
use skiff_apimachinery::field::{Error, ErrorList, ErrorType};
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
    /// The text does not have its format, with a detail.
    Format(String, String),
    /// It breaks another rule, with a detail.
    Value(Value, String),
}

impl Problem {
    /// The reason of the status cause.
    pub fn reason(&self) -> &'static str {
        self.at("").map_or(ErrorType::Invalid, |error| error.kind).reason()
    }

    /// It as the error of a field.
    pub(super) fn at(&self, field: &str) -> Option<Error> {
        let size = |size: &u64| usize::try_from(*size).unwrap_or(usize::MAX);
        let mut errors = ErrorList::default();
        match self {
            Problem::Required => errors.required(field, ""),
            Problem::Unsupported(value, allowed) => {
                errors.not_supported(field, value, &allowed.iter().map(String::as_str).collect::<Vec<_>>());
            }
            Problem::TooLong(most) => errors.too_long(field, size(most)),
            Problem::TooMany(count, most) => errors.too_many(field, size(count), size(most)),
            Problem::Type(value, detail) => {
                errors.add_with_value(ErrorType::TypeInvalid, field, value, detail)
            }
            Problem::Format(value, detail) => {
                errors.add_with_value(ErrorType::TypeInvalid, field, value, detail)
            }
            Problem::Value(value, detail) => errors.invalid(field, value, detail),
        }
        errors.into_iter().next()
    }
}

/// The message of the status cause.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.at("").map_or(Ok(()), |error| f.write_str(&error.body()))
    }
}
