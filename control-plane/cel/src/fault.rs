//! Evaluation errors. Upstream: cel-go's `types.Err`.

use std::fmt;

use skiff_apimachinery::limits;

/// Why an expression has no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    message: String,
    /// It cost too much: nothing can make up for that.
    pub(crate) is_final: bool,
}

impl Fault {
    pub(crate) fn new(message: impl Into<String>) -> Fault {
        Fault { message: limits::truncated(message.into(), limits::CAUSE_BYTES), is_final: false }
    }

    pub(crate) fn no_overload() -> Fault {
        Fault::new("no such overload")
    }

    pub(crate) fn overflow() -> Fault {
        Fault::new("return error for overflow")
    }

    pub(crate) fn exhausted() -> Fault {
        Fault { message: "operation cancelled: actual cost limit exceeded".to_owned(), is_final: true }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}
