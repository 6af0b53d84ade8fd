//! The schedule of a CronJob. Times are Unix times in seconds.
//!
//! Upstream: `ParseStandard` and `Next` of `github.com/robfig/cron/v3`.

mod field;
#[cfg(test)]
mod tests;

use chrono::{Datelike, TimeZone, Timelike};
pub use chrono_tz::Tz;
use skiff_apimachinery::duration::{self, DurationError};
use skiff_apimachinery::limits::quoted;

pub use self::field::FieldError;
use self::field::Values;

/// A schedule that has no time in so many years has none at all, such as February 30.
const MAX_YEARS_AHEAD: i32 = 5;

/// A name that the time zone database does not have.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown time zone {0}")]
pub struct UnknownTimeZone(String);

/// Why a text is no schedule, in upstream's words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// Nothing follows `TZ=NAME`. The message is that of the panic which upstream recovers from.
    #[error("invalid schedule format: runtime error: slice bounds out of range [:-1]")]
    OnlyTimeZone,
    /// `TZ=` names no time zone.
    #[error("provided bad location {}: {}", .0.0, .0)]
    TimeZone(#[from] UnknownTimeZone),
    /// A word after `@` is unknown.
    #[error("unrecognized descriptor: {0}")]
    Descriptor(String),
    /// No duration follows `@every`.
    #[error("failed to parse duration {0}: {1}")]
    Interval(String, DurationError),
    /// The number of fields is wrong; with the fields.
    #[error("expected exactly 5 fields, found {0}: [{1}]")]
    FieldCount(usize, String),
    /// A field is invalid.
    #[error(transparent)]
    Field(#[from] FieldError),
}

/// Looks up a time zone. The empty name and `Local` are UTC, whatever the machine's zone is.
pub fn time_zone(name: &str) -> Result<Tz, UnknownTimeZone> {
    match name {
        "" | "Local" => Ok(Tz::UTC),
        _ => name.parse().map_err(|_| UnknownTimeZone(quoted(name))),
    }
}

/// When a CronJob runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Schedule {
    /// So many seconds after its last run; at least one.
    Every(i64),
    /// At the minutes of a calendar.
    Calendar(Calendar),
}

/// The five fields of a cron expression, in a time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calendar {
    minutes: Values,
    hours: Values,
    days: Values,
    months: Values,
    weekdays: Values,
    zone: Tz,
}

impl Schedule {
    /// Parses a schedule. It is in `zone` unless it begins with `TZ=` or `CRON_TZ=`.
    pub fn parse(text: &str, zone: Tz) -> Result<Schedule, ScheduleError> {
        let (zone, text) = match text.strip_prefix("TZ=").or_else(|| text.strip_prefix("CRON_TZ=")) {
            Some(rest) => {
                let (name, rest) = rest.split_once(' ').ok_or(ScheduleError::OnlyTimeZone)?;
                (time_zone(name)?, rest.trim())
            }
            None => (zone, text),
        };
        if let Some(interval) = text.strip_prefix("@every ") {
            let nanos =
                duration::parse(interval).map_err(|error| ScheduleError::Interval(quoted(text), error))?;
            return Ok(Schedule::Every((nanos / 1_000_000_000).max(1)));
        }
        let expression = match text {
            "@yearly" | "@annually" => "0 0 1 1 *",
            "@monthly" => "0 0 1 * *",
            "@weekly" => "0 0 * * 0",
            "@daily" | "@midnight" => "0 0 * * *",
            "@hourly" => "0 * * * *",
            _ if text.starts_with('@') => return Err(ScheduleError::Descriptor(quoted(text))),
            _ => text,
        };
        let fields: Vec<&str> = expression.split_whitespace().collect();
        let [minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(ScheduleError::FieldCount(fields.len(), quoted(fields.join(" "))));
        };
        Ok(Schedule::Calendar(Calendar {
            minutes: field::MINUTE.parse(minutes)?,
            hours: field::HOUR.parse(hours)?,
            days: field::DAY.parse(days)?,
            months: field::MONTH.parse(months)?,
            weekdays: field::WEEKDAY.parse(weekdays)?,
            zone,
        }))
    }

    /// The first scheduled time after `time`; `None` if there is none.
    pub fn next_after(&self, time: i64) -> Option<i64> {
        match self {
            Schedule::Every(seconds) => time.checked_add(*seconds),
            Schedule::Calendar(calendar) => calendar.next_after_in(&calendar.zone, time),
        }
    }
}

impl Calendar {
    /// Its first time after `time`, in `zone` instead of its own.
    ///
    /// It advances in Unix time, so a local time that daylight saving skips never comes, and one that it repeats
    /// comes twice.
    pub fn next_after_in(&self, zone: &impl TimeZone, time: i64) -> Option<i64> {
        let local = |time| zone.timestamp_opt(time, 0).single();
        let start = local(time)?;
        let mut time = time + 60 - i64::from(start.second());
        loop {
            let now = local(time).filter(|now| now.year() <= start.year() + MAX_YEARS_AHEAD)?;
            let is_hour = self.has_date(&now) && self.hours.contains(now.hour());
            let minute = self.minutes.first_from(now.minute()).filter(|_| is_hour).unwrap_or(60);
            if minute == now.minute() {
                return Some(time);
            }
            time += i64::from(minute - now.minute()) * 60;
        }
    }

    /// Where both the days of the month and of the week are restricted, either suffices.
    fn has_date(&self, date: &impl Datelike) -> bool {
        let day = self.days.contains(date.day());
        let weekday = self.weekdays.contains(date.weekday().num_days_from_sunday());
        self.months.contains(date.month())
            && if self.days.is_wildcard || self.weekdays.is_wildcard {
                day && weekday
            } else {
                day || weekday
            }
    }
}
