//! Amounts of resources: `500m`, `2Gi`, `1e3`.
//!
//! Upstream: `k8s.io/apimachinery/pkg/api/resource`.

use std::fmt;

/// An amount.
///
/// Held in billionths, as upstream rounds to them. Amounts beyond 10^29 are refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quantity {
    nanos: i128,
    notation: Notation,
}

/// How an amount was written, and is written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Notation {
    /// `k`, `M`, `m`.
    Decimal,
    /// `Ki`, `Mi`.
    Binary,
    /// `e3`.
    Exponent,
}

/// Why a text is no amount.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// It is no number with a suffix.
    #[error("quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'")]
    Format,
    /// The suffix is unknown.
    #[error("unable to parse quantity's suffix")]
    Suffix,
    /// The number is no number, or too large.
    #[error("unable to parse numeric part of quantity")]
    Number,
}

const NANO: i128 = 1_000_000_000;

/// The parts of an amount's text.
struct Parts<'a> {
    negative: bool,
    whole: &'a str,
    fraction: &'a str,
    notation: Notation,
    exponent: i32,
}

impl<'a> Parts<'a> {
    fn split(text: &'a str) -> Result<Self, QuantityError> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let digits = |text: &str| text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
        let (whole, rest) = unsigned.split_at(digits(unsigned));
        let (fraction, suffix) = match rest.strip_prefix('.') {
            Some(rest) => rest.split_at(digits(rest)),
            None => ("", rest),
        };
        let letters = suffix.trim_start_matches(|c| "eEinumkKMGTP".contains(c));
        let number = letters.strip_prefix(['-', '+']).unwrap_or(letters);
        if text.is_empty() || digits(number) < number.len() {
            return Err(QuantityError::Format);
        }
        let (notation, exponent) = interpret(suffix).ok_or(QuantityError::Suffix)?;
        let whole = whole.trim_start_matches('0');
        Ok(Self { negative: text.starts_with('-'), whole, fraction, notation, exponent })
    }

    /// Whether upstream keeps the text: it takes a short path and finds it good enough.
    fn kept(&self) -> bool {
        let digits = self.whole.len().max(1) + self.fraction.len();
        let scale = i64::from(self.exponent) - self.fraction.len() as i64;
        let first = self.whole.bytes().next();
        self.notation != Notation::Binary
            && digits <= 18
            && scale >= -9
            && scale % 3 == 0
            && first.is_some()
            && !self.whole.bytes().chain(self.fraction.bytes()).rev().take(3).eq(*b"000")
    }

    fn nanos(&self) -> Option<i128> {
        let fraction = self.fraction.trim_end_matches('0');
        let number = self.whole.bytes().chain(fraction.bytes()).try_fold(0_i128, |number, digit| {
            number.checked_mul(10)?.checked_add(i128::from(digit - b'0'))
        })?;
        let scale = if self.notation == Notation::Binary { 0 } else { self.exponent };
        let number = match self.notation {
            Notation::Binary => number.checked_mul(1 << self.exponent)?,
            _ => number,
        };
        let places = 9i32.checked_add(scale)?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
        let power = 10i128.checked_pow(places.unsigned_abs());
        let nanos = match (places >= 0, power) {
            _ if number == 0 => 0,
            (true, power) => number.checked_mul(power?)?,
            // Who asks for some gets some.
            (false, power) => power.map_or(1, |power| (number - 1) / power + 1),
        };
        let most = if self.notation == Notation::Binary { i128::from(i64::MAX) * NANO } else { i128::MAX };
        Some(if self.negative { -nanos.min(most) } else { nanos.min(most) })
    }
}

fn interpret(suffix: &str) -> Option<(Notation, i32)> {
    if let Some(at) = DECIMAL.iter().position(|known| *known == suffix) {
        return Some((Notation::Decimal, at as i32 * 3 - 9));
    }
    if let Some(at) = BINARY.iter().position(|known| *known == suffix) {
        return Some((Notation::Binary, at as i32 * 10 + 10));
    }
    let exponent = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    Some((Notation::Exponent, exponent))
}

/// From 10^-9 on, a step for each 10^3.
const DECIMAL: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
/// From 2^10 on, a step for each 2^10.
const BINARY: [&str; 6] = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];

impl Quantity {
    /// An amount of billionths, written with decimal suffixes.
    pub fn from_nanos(nanos: i128) -> Self {
        Self { nanos, notation: Notation::Decimal }
    }

    /// The same amount, written with binary suffixes where it can be.
    #[must_use]
    pub fn in_binary(self) -> Self {
        Self { notation: Notation::Binary, ..self }
    }

    /// How many billionths it is.
    pub fn nanos(&self) -> i128 {
        self.nanos
    }

    /// The text as upstream writes it back: `0.5` as `500m`, `1024Mi` as `1Gi`.
    pub fn canonical(text: &str) -> Result<String, QuantityError> {
        let text = text.trim();
        if Parts::split(text)?.kept() { Ok(text.into()) } else { Ok(text.parse::<Self>()?.to_string()) }
    }
}

impl std::str::FromStr for Quantity {
    type Err = QuantityError;

    fn from_str(text: &str) -> Result<Self, QuantityError> {
        let parts = Parts::split(text)?;
        Ok(Self { nanos: parts.nanos().ok_or(QuantityError::Number)?, notation: parts.notation })
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nanos, notation } = *self;
        if nanos == 0 {
            return f.write_str("0");
        }
        // A fraction, or less than the smallest suffix, would be rounded.
        if notation == Notation::Binary && nanos % NANO == 0 && nanos.unsigned_abs() >= 1024 * NANO as u128 {
            let (mut number, mut times) = (nanos / NANO, 0);
            while number % 1024 == 0 && times < BINARY.len() {
                (number, times) = (number / 1024, times + 1);
            }
            let suffix = times.checked_sub(1).map_or("", |at| BINARY[at]);
            return write!(f, "{number}{suffix}");
        }
        let (mut number, mut exponent) = (nanos, -9);
        let last = if notation == Notation::Exponent { i32::MAX } else { 18 };
        while number % 1000 == 0 && exponent < last {
            (number, exponent) = (number / 1000, exponent + 3);
        }
        match notation {
            Notation::Exponent if exponent == 0 => write!(f, "{number}"),
            Notation::Exponent => write!(f, "{number}e{exponent}"),
            _ => write!(f, "{number}{}", DECIMAL[(exponent / 3 + 3) as usize]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The right sides are what upstream's parser writes back.
    #[test]
    fn amounts_are_written_back_as_upstream_does() {
        for (text, expected) in [
            ("0", "0"),
            ("0.0", "0"),
            ("0.5", "500m"),
            ("1000m", "1"),
            ("1024Mi", "1Gi"),
            ("1.5Gi", "1536Mi"),
            ("0.5Ki", "512"),
            ("100Ki", "100Ki"),
            ("1.234", "1.234"),
            ("1e3", "1e3"),
            ("12e2", "1200"),
            ("1000000", "1M"),
            ("0.1n", "1n"),
            ("-1500m", "-1500m"),
            ("-0.5", "-500m"),
            ("16Ei", "9223372036854775807"),
            ("2.5", "2500m"),
            ("1.000", "1"),
        ] {
            assert_eq!(Quantity::canonical(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_no_amount_is_refused() {
        assert_eq!(Quantity::canonical(""), Err(QuantityError::Format));
        assert_eq!(Quantity::canonical("one"), Err(QuantityError::Format));
        assert_eq!(Quantity::canonical("5 Gi"), Err(QuantityError::Format));
        assert_eq!(Quantity::canonical("5Gib"), Err(QuantityError::Format));
        assert_eq!(Quantity::canonical(&"9".repeat(40)), Err(QuantityError::Number));
        assert_eq!(Quantity::canonical("5iG"), Err(QuantityError::Suffix));
        assert_eq!(Quantity::canonical("5ee3"), Err(QuantityError::Suffix));
    }
}
