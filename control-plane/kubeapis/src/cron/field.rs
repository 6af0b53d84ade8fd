//! One field of a cron expression: a list of values and ranges, each with an optional step.

use std::num::IntErrorKind;

use skiff_apimachinery::limits::quoted;

/// Why a field is invalid, in upstream's words. The last member is the entry of the list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FieldError {
    /// It is neither a number nor a name.
    #[error("failed to parse int from {0}: strconv.Atoi: parsing {0:?}: invalid syntax")]
    NoNumber(String),
    /// A number does not fit 64 bits.
    #[error("failed to parse int from {0}: strconv.Atoi: parsing {0:?}: value out of range")]
    Overflow(String),
    /// A step is negative.
    #[error("negative number ({0}) not allowed: {1}")]
    Negative(i64, String),
    /// A range has more than two ends.
    #[error("too many hyphens: {0}")]
    Hyphens(String),
    /// A range has more than one step.
    #[error("too many slashes: {0}")]
    Slashes(String),
    /// A range begins before the field's first value.
    #[error("beginning of range ({0}) below minimum ({1}): {2}")]
    BelowMinimum(i64, i64, String),
    /// A range ends after the field's last value.
    #[error("end of range ({0}) above maximum ({1}): {2}")]
    AboveMaximum(i64, i64, String),
    /// A range runs backwards.
    #[error("beginning of range ({0}) beyond end of range ({1}): {2}")]
    Backwards(i64, i64, String),
    /// A step is zero.
    #[error("step of range should be a positive number: {0}")]
    ZeroStep(String),
}

/// The values that a field matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Values {
    bits: u64,
    /// It has `*` or `?` without a step above one.
    pub(super) is_wildcard: bool,
}

impl Values {
    pub(super) fn contains(self, value: u32) -> bool {
        self.first_from(value) == Some(value)
    }

    /// The least value that is `from` or more.
    pub(super) fn first_from(self, from: u32) -> Option<u32> {
        self.bits.checked_shr(from).filter(|rest| *rest != 0).map(|rest| from + rest.trailing_zeros())
    }
}

/// The bounds of a field, and the names of its values from the first on.
pub(super) struct Field {
    min: i64,
    max: i64,
    names: &'static [&'static str],
}

pub(super) const MINUTE: Field = Field { min: 0, max: 59, names: &[] };
pub(super) const HOUR: Field = Field { min: 0, max: 23, names: &[] };
pub(super) const DAY: Field = Field { min: 1, max: 31, names: &[] };
pub(super) const MONTH: Field = Field {
    min: 1,
    max: 12,
    names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
};
pub(super) const WEEKDAY: Field =
    Field { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] };

impl Field {
    pub(super) fn parse(&self, text: &str) -> Result<Values, FieldError> {
        let mut values = Values::default();
        for entry in text.split(',').filter(|entry| !entry.is_empty()) {
            self.add_entry(entry, &mut values)?;
        }
        Ok(values)
    }

    fn add_entry(&self, entry: &str, values: &mut Values) -> Result<(), FieldError> {
        let (range, step) = entry.split_once('/').map_or((entry, None), |(range, step)| (range, Some(step)));
        let (from, to) = range.split_once('-').map_or((range, None), |(from, to)| (from, Some(to)));
        let is_wildcard = matches!(from, "*" | "?");
        let first = if is_wildcard { self.min } else { self.value(from)? };
        let last = match to {
            _ if is_wildcard => self.max,
            Some(to) if to.contains('-') => return Err(FieldError::Hyphens(quoted(entry))),
            Some(to) => self.value(to)?,
            None if step.is_some() => self.max,
            None => first,
        };
        let step = match step {
            Some(step) if step.contains('/') => return Err(FieldError::Slashes(quoted(entry))),
            Some(step) => number(step)?,
            None => 1,
        };
        if first < self.min {
            return Err(FieldError::BelowMinimum(first, self.min, quoted(entry)));
        } else if last > self.max {
            return Err(FieldError::AboveMaximum(last, self.max, quoted(entry)));
        } else if first > last {
            return Err(FieldError::Backwards(first, last, quoted(entry)));
        } else if step == 0 {
            return Err(FieldError::ZeroStep(quoted(entry)));
        }
        let matched = (first..=last).filter(|value| (value - first) % step == 0);
        values.bits = matched.fold(values.bits, |bits, value| bits | 1 << value);
        values.is_wildcard |= is_wildcard && step == 1;
        Ok(())
    }

    fn value(&self, text: &str) -> Result<i64, FieldError> {
        let named = self.names.iter().zip(self.min..).find(|(name, _)| name.eq_ignore_ascii_case(text));
        named.map_or_else(|| number(text), |(_, value)| Ok(value))
    }
}

fn number(text: &str) -> Result<i64, FieldError> {
    match text.parse::<i64>().map_err(|error| *error.kind()) {
        Ok(number @ 0..) => Ok(number),
        Ok(number) => Err(FieldError::Negative(number, quoted(text))),
        Err(IntErrorKind::PosOverflow | IntErrorKind::NegOverflow) => Err(FieldError::Overflow(quoted(text))),
        Err(_) => Err(FieldError::NoNumber(quoted(text))),
    }
}
