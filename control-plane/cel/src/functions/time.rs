//! Timestamps and durations. Upstream: cel-go's `types.Timestamp` and `types.Duration`.

use chrono::{DateTime, Datelike, FixedOffset, TimeDelta, Timelike, Utc};

use super::basic::{length_of_time, moment};
use super::{Function, method, plain, text};
use crate::budget::Budget;
use crate::fault::Fault;
use crate::syntax::Operator;
use crate::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    plain("timestamp", 1, timestamp),
    plain("duration", 1, duration),
    method("getFullYear", 0, |values, _| part(values, |time| time.year().into())).or(1),
    method("getMonth", 0, |values, _| part(values, |time| time.month0().into())).or(1),
    method("getDate", 0, |values, _| part(values, |time| time.day().into())).or(1),
    method("getDayOfMonth", 0, |values, _| part(values, |time| time.day0().into())).or(1),
    method("getDayOfWeek", 0, |values, _| part(values, |time| time.weekday().num_days_from_sunday().into()))
        .or(1),
    method("getDayOfYear", 0, |values, _| part(values, |time| time.ordinal0().into())).or(1),
    method("getHours", 0, |values, _| part_or(values, |time| time.hour().into(), |span| span.num_hours()))
        .or(1),
    method("getMinutes", 0, |values, _| {
        part_or(values, |time| time.minute().into(), |span| span.num_minutes())
    })
    .or(1),
    method("getSeconds", 0, |values, _| {
        part_or(values, |time| time.second().into(), |span| span.num_seconds())
    })
    .or(1),
    method("getMilliseconds", 0, |values, _| {
        part_or(values, |time| (time.nanosecond() / 1_000_000).into(), |span| span.num_milliseconds())
    })
    .or(1),
];

fn timestamp<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Time(time) => Ok(Value::Time(*time)),
        Value::Text(text) => moment(text),
        Value::Int(seconds) => {
            let time = DateTime::from_timestamp(*seconds, 0).ok_or_else(Fault::overflow)?;
            Ok(Value::Time(time.fixed_offset()))
        }
        _ => Err(Fault::no_overload()),
    }
}

fn duration<'a>(values: &[Value<'a>], _: &Budget) -> Result<Value<'a>, Fault> {
    match &values[0] {
        Value::Span(span) => Ok(Value::Span(*span)),
        Value::Text(text) => length_of_time(text),
        Value::Int(nanos) => Ok(Value::Span(TimeDelta::nanoseconds(*nanos))),
        _ => Err(Fault::no_overload()),
    }
}

/// Lengths of time as Go writes them: `1h30m`, `-1.5s`, `100ms`.
#[must_use]
pub fn parse_span(text: &str) -> Option<TimeDelta> {
    skiff_apimachinery::duration::parse(text).ok().map(TimeDelta::nanoseconds)
}

/// A length of time in seconds, as protobuf writes it.
pub(crate) fn span_text(span: TimeDelta) -> String {
    let nanos = span.num_nanoseconds().unwrap_or(i64::MAX);
    let (seconds, rest) = (nanos.unsigned_abs() / 1_000_000_000, nanos.unsigned_abs() % 1_000_000_000);
    let sign = if nanos < 0 { "-" } else { "" };
    let fraction = format!(".{rest:09}");
    let fraction = if rest == 0 { "" } else { fraction.trim_end_matches('0') };
    format!("{sign}{seconds}{fraction}s")
}

/// The moment in the zone that is asked for: a name, or a difference as `-03:30`.
fn in_zone(values: &[Value<'_>]) -> Result<DateTime<FixedOffset>, Fault> {
    let Value::Time(time) = &values[0] else { return Err(Fault::no_overload()) };
    if values.len() < 2 {
        return Ok(time.with_timezone(&Utc).fixed_offset());
    }
    let zone = text(values, 1)?;
    if let Ok(zone) = zone.parse::<chrono_tz::Tz>() {
        return Ok(time.with_timezone(&zone).fixed_offset());
    }
    let signed = if zone.starts_with(['+', '-']) { zone.to_string() } else { format!("+{}", &**zone) };
    let offset =
        signed.parse::<FixedOffset>().map_err(|_| Fault::new(format!("unknown time zone {}", &**zone)))?;
    Ok(time.with_timezone(&offset))
}

fn part<'a>(values: &[Value<'a>], part: fn(DateTime<FixedOffset>) -> i64) -> Result<Value<'a>, Fault> {
    in_zone(values).map(|time| Value::Int(part(time)))
}

/// The same; a length of time is told in whole units.
fn part_or<'a>(
    values: &[Value<'a>],
    of_time: fn(DateTime<FixedOffset>) -> i64,
    of_span: fn(&TimeDelta) -> i64,
) -> Result<Value<'a>, Fault> {
    match values {
        [Value::Span(span)] => Ok(Value::Int(of_span(span))),
        _ => part(values, of_time),
    }
}

pub(super) fn arithmetic<'a>(
    operator: Operator,
    left: &Value<'a>,
    right: &Value<'a>,
) -> Result<Value<'a>, Fault> {
    let time = |time: Option<DateTime<FixedOffset>>| time.map(Value::Time).ok_or_else(Fault::overflow);
    let span = |span: Option<TimeDelta>| span.map(Value::Span).ok_or_else(Fault::overflow);
    match (operator, left, right) {
        (Operator::Add, Value::Time(at), Value::Span(by))
        | (Operator::Add, Value::Span(by), Value::Time(at)) => time(at.checked_add_signed(*by)),
        (Operator::Subtract, Value::Time(at), Value::Span(by)) => time(at.checked_sub_signed(*by)),
        (Operator::Subtract, Value::Time(at), Value::Time(since)) => {
            span(Some(at.signed_duration_since(since)))
        }
        (Operator::Add, Value::Span(left), Value::Span(right)) => span(left.checked_add(right)),
        (Operator::Subtract, Value::Span(left), Value::Span(right)) => span(left.checked_sub(right)),
        _ => Err(Fault::no_overload()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_of_time_are_read_and_written() {
        for (text, written) in [("1h30m", "5400s"), ("-1.5s", "-1.5s"), ("100ms", "0.1s"), ("0", "0s")] {
            assert_eq!(parse_span(text).map(span_text).as_deref(), Some(written), "{text}");
        }
        for wrong in ["", "-", "1", "s", "1x", "1.2.3s", "9999999999999h"] {
            assert_eq!(parse_span(wrong), None, "{wrong}");
        }
    }
}
