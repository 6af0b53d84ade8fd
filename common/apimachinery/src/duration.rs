//! Durations as Go writes them: `1h30m`, `-1.5s`, `100ms`.
//!
//! Upstream: Go's `time.ParseDuration`.

use crate::limits::quoted;

/// Digits of a fraction beyond these are less than a nanosecond in any unit.
const MAX_FRACTION_DIGITS: usize = 18;

/// Why a text is no duration, in Go's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// A number is missing, or the sum is out of range.
    #[error("time: invalid duration {0:?}")]
    Invalid(String),
    /// A number has no unit.
    #[error("time: missing unit in duration {0:?}")]
    MissingUnit(String),
    /// The unit, and the text that has it.
    #[error("time: unknown unit {0:?} in duration {1:?}")]
    UnknownUnit(String, String),
}

/// Parses a duration into nanoseconds.
pub fn parse(text: &str) -> Result<i64, DurationError> {
    let invalid = || DurationError::Invalid(quoted(text));
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    match rest {
        "" => return Err(invalid()),
        "0" => return Ok(0),
        _ => {}
    }
    let mut total: i128 = 0;
    while !rest.is_empty() {
        let (whole, after) = split_while(rest, |c| c.is_ascii_digit());
        let (fraction, after) =
            after.strip_prefix('.').map_or(("", after), |after| split_while(after, |c| c.is_ascii_digit()));
        let (unit, after) = split_while(after, |c| c != '.' && !c.is_ascii_digit());
        let whole: u64 = match (whole, fraction) {
            ("", "") => return Err(invalid()),
            ("", _) => 0,
            _ => whole.parse().map_err(|_| invalid())?,
        };
        let size: i128 = match unit {
            "ns" => 1,
            "us" | "µs" | "μs" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "" => return Err(DurationError::MissingUnit(quoted(text))),
            _ => return Err(DurationError::UnknownUnit(quoted(unit), quoted(text))),
        };
        let digits = fraction.bytes().take(MAX_FRACTION_DIGITS).map(|digit| i128::from(digit - b'0'));
        let (numerator, denominator) =
            digits.fold((0, 1), |(sum, scale), digit| (sum * 10 + digit, scale * 10));
        total = total.saturating_add(i128::from(whole) * size + numerator * size / denominator);
        rest = after;
    }
    i64::try_from(if text.starts_with('-') { -total } else { total }).map_err(|_| invalid())
}

fn split_while(text: &str, keep: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !keep(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_read_as_in_go() {
        for (text, nanos) in
            [("0", 0), ("1h30m", 5_400_000_000_000), ("-1.5s", -1_500_000_000), (".5us1.ns", 501)]
        {
            assert_eq!(parse(text), Ok(nanos), "{text}");
        }
        for (text, message) in [
            ("", r#"time: invalid duration """#),
            (".s", r#"time: invalid duration ".s""#),
            ("2562048h", r#"time: invalid duration "2562048h""#),
            ("1h5", r#"time: missing unit in duration "1h5""#),
            ("1d", r#"time: unknown unit "d" in duration "1d""#),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), message);
        }
    }
}
