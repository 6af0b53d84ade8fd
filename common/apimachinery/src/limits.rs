//! The limits on input. They hold for every decoder, and for every result of a patch or an apply.
//!
//! Upstream spreads its own over `MaxRequestBodyBytes`, `JSONPatchMaxCopyBytes`, the YAML and JSON decoders and
//! `k8s.io/apiserver/pkg/apis/cel`. Where it has one, the number is the same.

use std::cell::Cell;
use std::fmt::{self, Display, Write};

use serde_json::{Number, Value};

/// Bytes of a request body; also of the keys and strings of an object, after aliases and patches.
pub const BYTES: usize = 3 << 20;
/// Levels of objects and arrays in an object, `managedFields` included.
pub const DEPTH: usize = 120;
/// Levels that `serde_json` reads. What lies above [`DEPTH`] is for lists, tables, watch events and reviews.
pub const ENVELOPE_DEPTH: usize = 127;
/// Values (objects, arrays and scalars) in an object, after aliases, patches and defaults.
pub const VALUES: usize = 250_000;
/// Values in a file with several documents.
pub const FILE_VALUES: usize = 6 * VALUES;
/// Bytes of a file with several documents.
pub const FILE_BYTES: usize = 64 << 20;
/// Causes, conflicts or unknown fields that one error names.
pub const CAUSES: usize = 100;
/// Errors that the validation of one object collects.
pub const FIELD_ERRORS: usize = 1000;
/// Bytes of a value, a key or a path that an error quotes.
pub const QUOTE_BYTES: usize = 1 << 10;
/// Bytes of the message of one cause, or of one warning.
pub const CAUSE_BYTES: usize = 4 << 10;
/// Bytes of the message of an error.
pub const MESSAGE_BYTES: usize = 64 << 10;
/// Operations of a JSON patch.
pub const PATCH_OPERATIONS: usize = 10_000;
/// Values that one patch may visit or move. Only a patch that returns to a large list many times comes near.
pub const PATCH_STEPS: usize = 5_000_000;
/// Comparisons with its schema that the validation of a custom resource may take.
pub const VALIDATION_STEPS: usize = 20_000_000;
/// Bytes of one compiled regular expression of a CEL expression.
pub const PATTERN_BYTES: usize = 1 << 20;
/// The same of a schema, where a Unicode class such as `\pL` may be repeated some hundred times.
pub const LARGE_PATTERN_BYTES: usize = 32 << 20;
/// Bytes of all compiled regular expressions of a schema.
pub const SCHEMA_PATTERN_BYTES: usize = 256 << 20;
/// Bytes of a label selector or a field selector.
pub const SELECTOR_BYTES: usize = 64 << 10;
/// Requirements of a label selector or a field selector.
pub const SELECTOR_REQUIREMENTS: usize = 1000;
/// Code points of a CEL expression.
pub const CEL_CHARACTERS: usize = 100_000;
/// Levels of a CEL expression.
pub const CEL_DEPTH: u16 = 100;
/// Cost of all CEL expressions that are evaluated for one object or policy binding.
pub const CEL_COST: u64 = 10_000_000;

/// `serde_json` reads an object with such a key as something else, or not at all.
const RESERVED_KEY: &str = "$serde_json::private::";

/// A limit that input breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LimitError {
    /// It nests too deeply.
    #[error("exceeded max depth of {0}")]
    Depth(usize),
    /// It has too many values.
    #[error("exceeded the limit of {0} values")]
    Values(usize),
    /// Its keys and strings are too long.
    #[error("exceeded the limit of {0} bytes")]
    Bytes(usize),
    /// It has a key that would not read back.
    #[error("keys that begin with {RESERVED_KEY:?} are reserved")]
    ReservedKey,
    /// It has a number that would not read back.
    #[error("number out of range")]
    Number,
}

/// Counts what a decoder or a patch builds, before it is built.
#[derive(Debug)]
pub struct Meter {
    max_depth: usize,
    max_values: usize,
    max_bytes: usize,
    values: Cell<usize>,
    bytes: Cell<usize>,
}

impl Meter {
    /// With limits of its own.
    pub const fn new(max_depth: usize, max_values: usize, max_bytes: usize) -> Self {
        Self { max_depth, max_values, max_bytes, values: Cell::new(0), bytes: Cell::new(0) }
    }

    /// For one object.
    pub const fn object() -> Self {
        Self::new(DEPTH, VALUES, BYTES)
    }

    /// For what holds several objects (a file, a webhook's response), and for objects that are stored already.
    pub const fn envelope() -> Self {
        Self::new(ENVELOPE_DEPTH, FILE_VALUES, FILE_BYTES)
    }

    /// Values counted so far.
    pub fn values(&self) -> usize {
        self.values.get()
    }

    /// Bytes counted so far.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Counts values, and bytes of keys or strings.
    pub fn add(&self, values: usize, bytes: usize) -> Result<(), LimitError> {
        self.values.set(self.values().saturating_add(values));
        self.bytes.set(self.bytes().saturating_add(bytes));
        if self.values() > self.max_values {
            return Err(LimitError::Values(self.max_values));
        }
        if self.bytes() > self.max_bytes {
            return Err(LimitError::Bytes(self.max_bytes));
        }
        Ok(())
    }

    /// Counts an object or an array that lies within `depth` others.
    pub fn open(&self, depth: usize) -> Result<(), LimitError> {
        if depth >= self.max_depth {
            return Err(LimitError::Depth(self.max_depth));
        }
        self.add(1, 0)
    }

    /// Counts a key.
    pub fn key(&self, key: &str) -> Result<(), LimitError> {
        if key.starts_with(RESERVED_KEY) {
            return Err(LimitError::ReservedKey);
        }
        self.add(0, key.len())
    }

    /// Counts a number. The JSON parser rounds, and so overflows on some of the largest doubles.
    pub fn number(&self, number: &Number) -> Result<(), LimitError> {
        let is_huge = number.as_f64().is_some_and(|number| number.abs() > 1e308);
        if is_huge && serde_json::from_str::<f64>(&number.to_string()).is_err() {
            return Err(LimitError::Number);
        }
        self.add(1, 0)
    }

    /// Counts a whole value that lies within `depth` others. Stops at the first limit.
    pub fn value(&self, value: &Value, depth: usize) -> Result<(), LimitError> {
        match value {
            Value::Null | Value::Bool(_) => self.add(1, 0),
            Value::Number(number) => self.number(number),
            Value::String(text) => self.add(1, text.len()),
            Value::Array(items) => {
                self.open(depth)?;
                items.iter().try_for_each(|item| self.value(item, depth + 1))
            }
            Value::Object(fields) => {
                self.open(depth)?;
                fields.iter().try_for_each(|(key, value)| {
                    self.key(key)?;
                    self.value(value, depth + 1)
                })
            }
        }
    }
}

/// Checks that an object is within the limits, and so reads back.
pub fn check(object: &Value) -> Result<(), LimitError> {
    Meter::object().value(object, 0)
}

/// What it costs to hash, compare or copy a value, in steps.
pub fn steps(value: &Value) -> usize {
    match value {
        Value::String(text) => 1 + text.len() / 64,
        Value::Array(items) => 1 + items.iter().map(steps).sum::<usize>(),
        Value::Object(fields) => {
            1 + fields.iter().map(|(key, value)| key.len() / 64 + steps(value)).sum::<usize>()
        }
        _ => 1,
    }
}

/// At most `max` bytes of something, ending in `...` where it is longer. The rest is never formatted.
pub fn truncated(shown: impl Display, max: usize) -> String {
    struct Bounded(String, usize);

    impl Write for Bounded {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            let fits = text.floor_char_boundary(self.1.saturating_sub(self.0.len()));
            self.0.push_str(&text[..fits]);
            if fits < text.len() { Err(fmt::Error) } else { Ok(()) }
        }
    }

    let mut bounded = Bounded(String::new(), max);
    let is_cut = write!(bounded, "{shown}").is_err();
    let mut text = bounded.0;
    if is_cut {
        text.truncate(text.floor_char_boundary(max.saturating_sub(3)));
        text.push_str("...");
    }
    text
}

/// A value, a key or a path as errors quote it.
pub fn quoted(shown: impl Display) -> String {
    truncated(shown, QUOTE_BYTES)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_limit_is_exact() {
        let nested = |levels: usize| (0..levels).fold(json!(1), |inner, _| json!([inner]));
        assert_eq!(check(&nested(DEPTH)), Ok(()));
        assert_eq!(check(&nested(DEPTH + 1)), Err(LimitError::Depth(DEPTH)));
        assert_eq!(check(&json!(vec![0; VALUES - 1])), Ok(()));
        assert_eq!(check(&json!(vec![0; VALUES])), Err(LimitError::Values(VALUES)));
        assert_eq!(check(&json!({ "k": "x".repeat(BYTES - 1) })), Ok(()));
        assert_eq!(check(&json!({ "k": "x".repeat(BYTES) })), Err(LimitError::Bytes(BYTES)));
    }

    #[test]
    fn long_texts_are_cut_between_characters() {
        assert_eq!(truncated("abcdef", 6), "abcdef");
        assert_eq!(truncated("abcdefg", 6), "abc...");
        assert_eq!(truncated("ääää", 6), "ä...");
        assert_eq!(truncated(json!(["abc", "def"]), 8), "[\"abc...");
    }
}
