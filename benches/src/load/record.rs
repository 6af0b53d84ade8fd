//! How long answers took.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::timeline::Timeline;
use crate::client::Failure;

/// Shortest latency told from zero, and the longest, in nanoseconds.
pub(crate) const UNIT: u64 = 1_000;
pub(crate) const LONGEST: u64 = 600_000_000_000;
/// Most kinds of failures told apart.
const MAX_FAILURES: usize = 20;

/// What was asked for, as reports name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum Operation {
    Put,
    Create,
    Update,
    Delete,
    Get,
    List,
    Stream,
    KeepAlive,
    /// What a watcher heard.
    Event,
}

impl Operation {
    /// All of them.
    pub const ALL: [Operation; 9] = [
        Operation::Put,
        Operation::Create,
        Operation::Update,
        Operation::Delete,
        Operation::Get,
        Operation::List,
        Operation::Stream,
        Operation::KeepAlive,
        Operation::Event,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Operation::Put => "put",
            Operation::Create => "create",
            Operation::Update => "update",
            Operation::Delete => "delete",
            Operation::Get => "get",
            Operation::List => "list",
            Operation::Stream => "stream",
            Operation::KeepAlive => "keepalive",
            Operation::Event => "event",
        }
    }

    /// It changes the store where it succeeds.
    pub(crate) fn writes(self) -> bool {
        matches!(self, Operation::Put | Operation::Create | Operation::Update | Operation::Delete)
    }
}

/// The answers to one operation.
#[derive(Debug, Clone)]
pub(crate) struct Series {
    pub(crate) latencies: Histogram<u64>,
    pub(crate) timeline: Timeline,
    pub(crate) errors: u64,
    /// Keys in the answers.
    pub(crate) keys: u64,
    /// When the last one came.
    pub(crate) last: Duration,
}

impl Default for Series {
    fn default() -> Self {
        let latencies = Histogram::new_with_bounds(UNIT, LONGEST, 3);
        Series {
            latencies: latencies.expect("the histogram bounds are valid constants"),
            timeline: Timeline::default(),
            errors: 0,
            keys: 0,
            last: Duration::ZERO,
        }
    }
}

impl Series {
    /// Notes a successful request of a run that started at `begin`.
    pub(crate) fn record(&mut self, begin: Instant, due: Instant, now: Instant) {
        let latency = (now - due).as_nanos() as u64;
        self.latencies.saturating_record(latency);
        self.timeline.record(due - begin, latency);
        self.last = self.last.max(now - begin);
    }

    /// Adds the answers to others.
    pub(crate) fn add(&mut self, other: Series) {
        // Both have the same bounds.
        let _ = self.latencies.add(&other.latencies);
        self.timeline.add(other.timeline);
        self.errors += other.errors;
        self.keys += other.keys;
        self.last = self.last.max(other.last);
    }
}

/// What one or several clients were told.
#[derive(Debug, Clone)]
pub(crate) struct Recorder {
    /// What was due before is the warm-up.
    begin: Instant,
    pub(crate) series: [Option<Box<Series>>; Operation::ALL.len()],
    /// What succeeded in the warm-up.
    pub(crate) warm_up: [u64; Operation::ALL.len()],
    warm_up_errors: u64,
    pub(crate) failures: BTreeMap<String, u64>,
}

impl Recorder {
    pub(crate) fn new(begin: Instant) -> Self {
        Recorder {
            begin,
            series: Default::default(),
            warm_up: Default::default(),
            warm_up_errors: 0,
            failures: BTreeMap::new(),
        }
    }

    /// Notes an answer: how many keys it had, or why there was none.
    pub(crate) fn record(
        &mut self,
        operation: Operation,
        due: Instant,
        now: Instant,
        answer: Result<u64, Failure>,
    ) {
        if due < self.begin {
            match answer {
                Ok(_) => self.warm_up[operation as usize] += 1,
                Err(_) => self.warm_up_errors += 1,
            }
            return;
        }
        let series = self.series[operation as usize].get_or_insert_default();
        match answer {
            Ok(keys) => {
                series.record(self.begin, due, now);
                series.keys += keys;
            }
            Err(failure) => {
                series.errors += 1;
                self.fail(failure.to_string(), 1);
            }
        }
    }

    /// Requests that were made, whatever came of them. Nobody asks for events.
    pub(crate) fn requests(&self) -> u64 {
        let made = self.series.iter().enumerate().filter(|(at, _)| *at != Operation::Event as usize);
        let made = made.filter_map(|(_, series)| series.as_ref());
        let measured = made.map(|series| series.latencies.len() + series.errors);
        let warm_up = self.warm_up.iter().sum::<u64>() - self.warm_up[Operation::Event as usize];
        measured.sum::<u64>() + warm_up + self.warm_up_errors
    }

    /// Writes that were acknowledged, those of the warm-up among them.
    pub(crate) fn writes(&self) -> u64 {
        let of = |operation: Operation| {
            let series = self.series[operation as usize].as_ref();
            self.warm_up[operation as usize] + series.map_or(0, |series| series.latencies.len())
        };
        Operation::ALL.into_iter().filter(|operation| operation.writes()).map(of).sum()
    }

    /// Notes why something failed, so many times.
    pub(super) fn fail(&mut self, text: String, count: u64) {
        let text = match self.failures.contains_key(&text) || self.failures.len() < MAX_FAILURES {
            true => text,
            false => "others".to_owned(),
        };
        *self.failures.entry(text).or_default() += count;
    }

    /// Adds what others were told.
    pub(crate) fn add(&mut self, other: Recorder) {
        for (own, other) in self.series.iter_mut().zip(other.series) {
            let Some(other) = other else { continue };
            own.get_or_insert_default().add(*other);
        }
        for (own, other) in self.warm_up.iter_mut().zip(other.warm_up) {
            *own += other;
        }
        self.warm_up_errors += other.warm_up_errors;
        for (text, count) in other.failures {
            self.fail(text, count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_the_warm_up_are_no_requests() {
        let now = Instant::now();
        let mut recorder = Recorder::new(now + Duration::from_secs(1));
        recorder.record(Operation::Put, now, now, Ok(0));
        recorder.record(Operation::Event, now, now, Ok(1));
        assert_eq!(recorder.requests(), 1);
    }
}
