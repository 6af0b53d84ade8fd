//! The syntax of label selectors and field selectors.
//!
//! Upstream: `k8s.io/apimachinery/pkg/labels` and `pkg/fields`.

pub mod fields;
pub mod labels;

use crate::limits::{SELECTOR_BYTES, SELECTOR_REQUIREMENTS};

/// Why a text is no selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelectorError {
    /// It is too long.
    #[error("a selector may not be longer than {SELECTOR_BYTES} bytes")]
    TooLong,
    /// It has too many requirements.
    #[error("a selector may not have more than {SELECTOR_REQUIREMENTS} requirements")]
    TooManyRequirements,
    /// A requirement of a label selector is malformed.
    #[error("unable to parse requirement: unexpected {rest:?} in {selector:?}")]
    Requirement {
        /// The text from that requirement on.
        rest: String,
        /// The whole text.
        selector: String,
    },
    /// Something else than another requirement follows one.
    #[error("unable to parse requirement: found {0:?}, expected: ',' or the end")]
    Separator(String),
    /// A term of a field selector is malformed.
    #[error("invalid selector: '{selector}'; can't understand '{term}'")]
    Term {
        /// That term.
        term: String,
        /// The whole text.
        selector: String,
    },
}
