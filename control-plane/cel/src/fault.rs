//! Evaluation errors. Upstream: cel-go's `types.Err`.

use std::fmt;

use skiff_apimachinery::limits;

/// Why an expression has no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub(crate) message: String,
    /// It cost too much: nothing can make up for that.
    pub(crate) limit: Option<Limit>,
}

/// The limits of cost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Limit {
    /// That of one evaluation.
    Call,
    /// That of all evaluations that share a budget.
    Budget,
}

impl Fault {
    pub(crate) fn new(message: impl Into<String>) -> Fault {
        Fault { message: limits::truncated(message.into(), limits::CAUSE_BYTES), limit: None }
    }

    pub(crate) fn no_overload() -> Fault {
        Fault::new("no such overload")
    }

    pub(crate) fn overflow() -> Fault {
        Fault::new("return error for overflow")
    }

    pub(crate) fn exhausted() -> Fault {
        Fault {
            message: "operation cancelled: actual cost limit exceeded".to_owned(),
            limit: Some(Limit::Call),
        }
    }

    pub(crate) fn out_of_budget() -> Fault {
        let message =
            "validation failed due to running out of cost budget, no further validation rules will be run";
        Fault { message: message.to_owned(), limit: Some(Limit::Budget) }
    }

    /// Whether the budget is spent, so that no further expression can be evaluated.
    #[must_use]
    pub fn is_out_of_budget(&self) -> bool {
        self.limit == Some(Limit::Budget)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}
