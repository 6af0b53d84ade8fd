//! The snapshot schedule: a five-field cron expression, or an interval.

use std::time::Duration;

use chrono::{DateTime, Local, Utc};
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};

use super::cron::{TimeZone, translate};

/// The shortest interval; robfig/cron rounds a shorter one up to it too.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum interval, which keeps time arithmetic from overflowing.
const MAX_INTERVAL: Duration = Duration::from_secs(10 * 366 * 24 * 3600);

/// How often the wall clock is checked while waiting, since it can be changed.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// Prefix of an interval: `@every 30m`.
const EVERY: &str = "@every ";

/// A recurring schedule.
#[derive(Debug, Clone)]
pub enum Schedule {
    /// A fixed interval.
    Every(Duration),
    /// By the machine's clock, in its time zone unless another one is given.
    Cron(Box<Cron>),
}

impl Schedule {
    /// Parses a schedule, using `duration` for the interval after `@every`. Strip any time zone prefix with
    /// [`TimeZone::split`] first.
    ///
    /// # Errors
    /// The schedule is invalid.
    pub fn parse(
        text: &str,
        duration: impl FnOnce(&str) -> Result<Duration, String>,
    ) -> Result<Schedule, String> {
        let text = text.trim();
        if let Some(interval) = text.strip_prefix(EVERY) {
            let interval = duration(interval.trim())?;
            return Ok(Schedule::Every(interval.clamp(MIN_INTERVAL, MAX_INTERVAL)));
        }
        let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed).build();
        let cron = parser.parse(&translate(text)).map_err(|problem| {
            format!(
                "{problem}; expected five fields (minute, hour, day of month, month, day of week), such as \"0 */12 \
                 * * *\", or @hourly, @daily, @weekly, @monthly, @every 30m"
            )
        })?;
        Ok(Schedule::Cron(Box::new(cron)))
    }

    /// Whether it never matches. K3s accepts February 30, which users rely on to disable snapshots.
    pub(super) fn is_never(&self) -> bool {
        matches!(self, Schedule::Cron(cron) if cron.find_next_occurrence(&Utc::now(), false).is_err())
    }

    /// Waits for the next time.
    pub async fn next(&self) {
        self.next_in(TimeZone::default()).await;
    }

    /// Waits for the next time in a zone.
    pub async fn next_in(&self, zone: TimeZone) {
        let cron = match self {
            Schedule::Every(interval) => return tokio::time::sleep(*interval).await,
            Schedule::Cron(cron) => cron,
        };
        let mut due = next_of(cron, zone, Utc::now());
        loop {
            let now = Utc::now();
            let Ok(left) = (due - now).to_std() else { return };
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(CLOCK_POLL_INTERVAL)).await;
            // If the clock was set back, an earlier time may now be next.
            due = due.min(next_of(cron, zone, now));
        }
    }
}

/// The first time after this one; a distant one where there is none.
fn next_of(cron: &Cron, zone: TimeZone, now: DateTime<Utc>) -> DateTime<Utc> {
    let next = match zone.0 {
        Some(zone) => cron.find_next_occurrence(&now.with_timezone(&zone), false).map(|next| next.to_utc()),
        None => cron.find_next_occurrence(&now.with_timezone(&Local), false).map(|next| next.to_utc()),
    };
    next.unwrap_or(now + MAX_INTERVAL)
}

#[cfg(test)]
mod tests {
    use chrono::TimeZone as _;

    use super::*;

    fn parse(text: &str) -> Result<Schedule, String> {
        Schedule::parse(text, |text| match text {
            "90s" => Ok(Duration::from_secs(90)),
            "0s" => Ok(Duration::ZERO),
            _ => Err("no duration".to_owned()),
        })
    }

    #[test]
    fn five_fields_names_and_intervals() {
        let now = Local.with_ymd_and_hms(2026, 3, 3, 10, 30, 0).unwrap().to_utc();
        for (text, seconds) in [
            ("0 */12 * * *", 5400),
            ("@hourly", 1800),
            ("@daily", 13 * 3600 + 1800),
            ("@midnight", 13 * 3600 + 1800),
            ("45 10 * * TUE", 900),
            (" 31 * * * * ", 60),
        ] {
            let Ok(Schedule::Cron(cron)) = parse(text) else { panic!("{text}") };
            assert_eq!((next_of(&cron, TimeZone::default(), now) - now).num_seconds(), seconds, "{text}");
        }
        assert!(matches!(parse("@every 90s"), Ok(Schedule::Every(interval)) if interval.as_secs() == 90));
    }

    /// The next two times after Tuesday, 3 March 2026, 10:30 UTC.
    fn next_two(text: &str) -> String {
        let (zone, text) = TimeZone::split(text).unwrap();
        let Ok(Schedule::Cron(cron)) = parse(text) else { panic!("{text}") };
        let first = next_of(&cron, zone, Utc.with_ymd_and_hms(2026, 3, 3, 10, 30, 0).unwrap());
        [first, next_of(&cron, zone, first)].map(|time| time.format("%m-%d %H:%M").to_string()).join(", ")
    }

    #[test]
    fn the_forms_of_robfig_cron_mean_what_they_mean_there() {
        for (text, times) in [
            ("TZ=UTC 0/15 * * * *", "03-03 10:45, 03-03 11:00"),
            ("TZ=UTC 5/90 ?/6 * * *", "03-03 12:05, 03-03 18:05"),
            ("TZ=UTC ? ? ? ? ?", "03-03 10:31, 03-03 10:32"),
            ("TZ=UTC 0,,20, 11 * * *", "03-03 11:00, 03-03 11:20"),
            ("TZ=UTC 0 0 1 Feb/3 *", "05-01 00:00, 08-01 00:00"),
            ("TZ=UTC 0 0 * * mon/3", "03-05 00:00, 03-09 00:00"),
            ("TZ=UTC 0 0 ? mar-APR FRI-sat", "03-06 00:00, 03-07 00:00"),
            // Either field of days may match, unless one is a wildcard.
            ("TZ=UTC 0 0 4 * fri", "03-04 00:00, 03-06 00:00"),
            ("TZ=UTC 0 0 */10 * fri", "03-06 00:00, 03-11 00:00"),
            ("TZ=UTC 0 0 */1 * fri", "03-06 00:00, 03-13 00:00"),
            ("TZ= @weekly", "03-08 00:00, 03-15 00:00"),
            ("CRON_TZ=Asia/Kolkata @midnight", "03-03 18:30, 03-04 18:30"),
            // Summer time begins in between.
            ("CRON_TZ=Europe/Berlin  0 3 28 * *", "03-28 02:00, 04-28 01:00"),
            // Beyond robfig/cron.
            ("TZ=UTC 0 0 * * 7", "03-08 00:00, 03-15 00:00"),
            ("TZ=UTC 0 0 L * *", "03-31 00:00, 04-30 00:00"),
        ] {
            assert_eq!(next_two(text), times, "{text}");
        }
        assert!(matches!(parse("@every 0s"), Ok(Schedule::Every(MIN_INTERVAL))));
        assert!(parse("0 0 30 2 *").unwrap().is_never() && !parse("0 0 29 2 *").unwrap().is_never());
        assert_eq!(TimeZone::split("TZ=Local @every 90s"), Ok((TimeZone::default(), "@every 90s")));
        assert!(TimeZone::split("CRON_TZ=Mars/Base @daily").unwrap_err().to_string().contains("Mars/Base"));
    }

    #[test]
    fn what_is_no_schedule_is_refused() {
        for text in [
            "",
            "* * * *",
            "* * * * * *",
            "61 * * * *",
            "@never",
            "@every",
            "*/0 * * * *",
            "9-5 * * * *",
            ", * * * *",
            "@every x",
            "60/5 * * * *",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
