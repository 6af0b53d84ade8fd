//! RFC 3339 timestamps in UTC. Upstream: `metav1.Time` and `metav1.MicroTime`.

use chrono::{DateTime, SecondsFormat, Utc};

/// How exact a time is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precision {
    Seconds,
    Micros,
}

/// The seconds of the year 1's beginning: no time at all.
const ZERO: i64 = -62_135_596_800;

impl Precision {
    /// Reads a time: seconds since 1970 and nanoseconds; `None` is the zero time. The error is
    /// Go's, for clients show it.
    pub(crate) fn parse(self, text: &str) -> Result<Option<(i64, u32)>, String> {
        if let Some(time) = self.parse_canonical(text) {
            return Ok(Some(time));
        }
        let problem = self.problem(text);
        let time = match (DateTime::parse_from_rfc3339(text), problem) {
            (Ok(time), None) => time.to_utc(),
            (_, problem) => {
                return Err(problem.unwrap_or_else(|| format!("parsing time {text:?}: out of range")));
            }
        };
        let nanos = match self {
            Precision::Seconds => 0,
            Precision::Micros => time.timestamp_subsec_micros() * 1000,
        };
        Ok((time.timestamp() != ZERO || nanos != 0).then_some((time.timestamp(), nanos)))
    }

    /// Reads a time only if [`Precision::write`] would give the same text.
    pub(crate) fn parse_canonical(self, text: &str) -> Option<(i64, u32)> {
        let layout = match self {
            Precision::Seconds => "2006-01-02T15:04:05Z",
            Precision::Micros => "2006-01-02T15:04:05.000000Z",
        };
        if text.len() != layout.len() || !fits(text, layout) {
            return None;
        }
        let time = DateTime::parse_from_rfc3339(text).ok()?;
        let (seconds, nanos) = (time.timestamp(), time.timestamp_subsec_nanos());
        let is_leap_second = nanos >= 1_000_000_000;
        (seconds > ZERO && !is_leap_second).then_some((seconds, nanos))
    }

    /// Writes a time; `None` where it lies beyond the year 9999 or before the year 1.
    pub(crate) fn write(self, seconds: i64, nanos: u32) -> Option<String> {
        let time = DateTime::<Utc>::from_timestamp(seconds, nanos).filter(|time| time.timestamp() >= ZERO)?;
        let format = match self {
            Precision::Seconds => SecondsFormat::Secs,
            Precision::Micros => SecondsFormat::Micros,
        };
        Some(time.to_rfc3339_opts(format, true)).filter(|text| !text.starts_with('+'))
    }

    /// The first piece of the layout that the text does not follow.
    fn problem(self, text: &str) -> Option<String> {
        const BEGIN: [&str; 11] = ["2006", "-", "01", "-", "02", "T", "15", ":", "04", ":", "05"];
        let (layout, end): (_, &[&str]) = match self {
            Precision::Seconds => ("2006-01-02T15:04:05Z07:00", &["Z07:00"]),
            Precision::Micros => ("2006-01-02T15:04:05.000000Z07:00", &[".000000", "Z07:00"]),
        };
        let mut rest = text;
        for piece in BEGIN.iter().chain(end) {
            let taken = match *piece {
                "Z07:00" => zone(rest),
                piece => rest.get(..piece.len()).filter(|found| fits(found, piece)).map(str::len),
            };
            let Some(taken) = taken else {
                return Some(format!(
                    "parsing time {text:?} as {layout:?}: cannot parse {rest:?} as {piece:?}"
                ));
            };
            rest = &rest[taken..];
            // Fractions of seconds may follow where the layout has none.
            if self == Precision::Seconds && *piece == "05" && rest.starts_with('.') {
                let digits = rest[1..].find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len() - 1);
                rest = &rest[if digits > 0 { digits + 1 } else { 0 }..];
            }
        }
        (!rest.is_empty()).then(|| format!("parsing time {text:?}: extra text: {rest:?}"))
    }
}

fn fits(found: &str, piece: &str) -> bool {
    found.bytes().zip(piece.bytes()).all(|(found, piece)| match piece {
        b'0'..=b'9' => found.is_ascii_digit(),
        piece => found == piece,
    })
}

/// How long the time zone is that the text begins with.
fn zone(text: &str) -> Option<usize> {
    if text.starts_with('Z') {
        return Some(1);
    }
    let offset = text.get(..6)?;
    (offset.starts_with(['+', '-']) && fits(&offset[1..], "07:00")).then_some(6)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(precision: Precision, text: &str) -> Option<String> {
        let (seconds, nanos) = precision.parse(text).unwrap()?;
        precision.write(seconds, nanos)
    }

    #[test]
    fn times_are_written_back_in_utc() {
        let seconds = |text| again(Precision::Seconds, text);
        assert_eq!(seconds("2024-02-03T04:05:06+02:00").as_deref(), Some("2024-02-03T02:05:06Z"));
        assert_eq!(seconds("2024-02-03T04:05:06.789Z").as_deref(), Some("2024-02-03T04:05:06Z"));
        assert_eq!(seconds("0001-01-01T00:00:00Z"), None);
        let micros = |text| again(Precision::Micros, text);
        assert_eq!(micros("2024-02-03T04:05:06.000700Z").as_deref(), Some("2024-02-03T04:05:06.000700Z"));
    }

    #[test]
    fn errors_name_the_piece_that_is_wrong() {
        let error = |precision: Precision, text| precision.parse(text).unwrap_err();
        assert_eq!(
            error(Precision::Seconds, "yesterday"),
            r#"parsing time "yesterday" as "2006-01-02T15:04:05Z07:00": cannot parse "yesterday" as "2006""#
        );
        assert_eq!(
            error(Precision::Micros, "2024-02-03T04:05:06Z"),
            r#"parsing time "2024-02-03T04:05:06Z" as "2006-01-02T15:04:05.000000Z07:00": cannot parse "Z" as ".000000""#
        );
        assert!(error(Precision::Seconds, "2024-02-30T04:05:06Z").contains("out of range"));
    }

    #[test]
    fn a_time_that_is_rewritten_or_refused_is_not_canonical() {
        assert_eq!(Precision::Seconds.parse_canonical("1970-01-01T00:01:01Z"), Some((61, 0)));
        for text in [
            "0000-01-01T00:00:00Z",
            "0001-01-01T00:00:00Z",
            "2016-12-31T23:59:60Z",
            "2024-02-30T04:05:06Z",
            "2024-02-03t04:05:06z",
            "2024-02-03T04:05:06.1Z",
        ] {
            assert_eq!(Precision::Seconds.parse_canonical(text), None, "{text}");
        }
    }
}
