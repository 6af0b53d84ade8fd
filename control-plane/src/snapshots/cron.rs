//! The grammar of robfig/cron, which K3s uses, translated for croner, which computes the times.

use std::collections::BTreeSet;

use chrono_tz::Tz;

/// The time zone of a schedule; by default the machine's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TimeZone(pub(super) Option<Tz>);

/// A name that the time zone database does not have.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown time zone {0:?}; expected a name such as UTC or Europe/Berlin")]
pub struct UnknownTimeZone(String);

impl TimeZone {
    /// Takes `CRON_TZ=NAME` or `TZ=NAME` off the front of a schedule.
    ///
    /// # Errors
    /// There is no such zone.
    pub fn split(schedule: &str) -> Result<(TimeZone, &str), UnknownTimeZone> {
        let schedule = schedule.trim();
        let Some(rest) = schedule.strip_prefix("CRON_TZ=").or_else(|| schedule.strip_prefix("TZ=")) else {
            return Ok((TimeZone(None), schedule));
        };
        let (name, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
        // The first two as in Go's time.LoadLocation.
        let zone = match name {
            "Local" => None,
            "" => Some(Tz::UTC),
            _ => Some(name.parse().map_err(|_| UnknownTimeZone(name.to_owned()))?),
        };
        Ok((TimeZone(zone), rest.trim()))
    }
}

/// The values of a field, and their names from the first value on.
struct Field {
    min: usize,
    max: usize,
    names: &'static [&'static str],
}

const FIELDS: [Field; 5] = [
    Field { min: 0, max: 59, names: &[] },
    Field { min: 0, max: 23, names: &[] },
    Field { min: 1, max: 31, names: &[] },
    Field {
        min: 1,
        max: 12,
        names: &["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"],
    },
    Field { min: 0, max: 6, names: &["sun", "mon", "tue", "wed", "thu", "fri", "sat"] },
];

/// Spells out each field that robfig/cron understands. Any other is left for croner, which knows more
/// (`L`, `5#2`, 7 for Sunday) and explains what is wrong.
pub(super) fn translate(schedule: &str) -> String {
    if schedule.eq_ignore_ascii_case("@midnight") {
        return "@daily".to_owned();
    }
    let texts: Vec<&str> = schedule.split_whitespace().collect();
    if texts.len() != FIELDS.len() {
        return schedule.to_owned();
    }
    let fields = FIELDS
        .iter()
        .zip(texts)
        .map(|(field, text)| field.spell_out(text).unwrap_or_else(|| text.to_owned()));
    fields.collect::<Vec<_>>().join(" ")
}

impl Field {
    fn spell_out(&self, text: &str) -> Option<String> {
        let mut values = BTreeSet::new();
        // A wildcard differs from a full list: where neither field of days is one, either may match.
        let mut is_wildcard = false;
        for entry in text.split(',').filter(|entry| !entry.is_empty()) {
            let (range, step) = match entry.split_once('/') {
                Some((range, step)) => (range, Some(step.parse::<usize>().ok().filter(|step| *step > 0)?)),
                None => (entry, None),
            };
            let (first, last) = match range.split_once('-') {
                _ if matches!(range, "*" | "?") => {
                    is_wildcard |= step.is_none_or(|step| step == 1);
                    (self.min, self.max)
                }
                Some((first, last)) => (self.value(first)?, self.value(last)?),
                None if step.is_some() => (self.value(range)?, self.max),
                None => (self.value(range)?, self.value(range)?),
            };
            if first > last {
                return None;
            }
            values.extend((first..=last).step_by(step.unwrap_or(1)));
        }
        let list: Vec<String> = values.iter().map(ToString::to_string).collect();
        (!list.is_empty()).then(|| if is_wildcard { "*".to_owned() } else { list.join(",") })
    }

    fn value(&self, text: &str) -> Option<usize> {
        let value = match self.names.iter().position(|name| name.eq_ignore_ascii_case(text)) {
            Some(index) => self.min + index,
            // A leading `+` is croner's: both fields of days must match.
            None => text.parse().ok().filter(|_| !text.starts_with('+'))?,
        };
        (self.min..=self.max).contains(&value).then_some(value)
    }
}
