//! What a server has served, to compare a database with.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A database that lacks more of the last commits, by number or by the time over which they were made, is far behind.
pub(crate) const MAX_LOST_COMMITS: u64 = 10_000;
pub(crate) const MAX_LOST_TIME: Duration = Duration::from_secs(300);
/// The limits are exact to one part in so many.
const SAMPLES: u32 = 100;

/// How far a server has come.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) cluster_id: u64,
    pub(crate) index: u64,
    pub(crate) revision: i64,
    /// The transaction of that entry; a new store has none.
    pub(crate) writer: Option<String>,
    /// The ID of the primary, and of the one before it; 0 for none.
    pub(crate) primary: i64,
    pub(crate) former_primary: i64,
}

impl Position {
    pub(crate) fn set_primary(&mut self, primary: i64) {
        if primary != self.primary {
            self.former_primary = std::mem::replace(&mut self.primary, primary);
        }
    }
}

struct Sample {
    index: u64,
    /// [`Horizon::commits`] at that time. Indexes have gaps.
    commits: u64,
    at: Instant,
}

/// Finds the entry that a database must have in order not to be far behind.
#[derive(Default)]
pub(crate) struct Horizon {
    index: u64,
    commits: u64,
    samples: VecDeque<Sample>,
}

impl Horizon {
    pub(crate) fn at(index: u64) -> Self {
        Self { index, ..Self::default() }
    }

    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Counts `commits` more, the last of which has `index`.
    pub(crate) fn advance(&mut self, index: u64, commits: u64, now: Instant) {
        self.commits += commits;
        let commits = self.commits;
        let is_older = |sample: &Sample, parts: u32| {
            commits - sample.commits >= MAX_LOST_COMMITS / u64::from(parts)
                || now.saturating_duration_since(sample.at) >= MAX_LOST_TIME / parts
        };
        if self.samples.back().is_none_or(|last| is_older(last, SAMPLES)) {
            self.samples.push_back(Sample { index, commits, at: now });
        }
        while let Some(old) = self.samples.pop_front_if(|first| is_older(first, 1)) {
            self.index = old.index;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_horizon_trails_by_commits_or_by_time() {
        let (mut horizon, start) = (Horizon::default(), Instant::now());
        (1..=10_000).for_each(|index| horizon.advance(index, 1, start));
        assert_eq!(horizon.index(), 0);
        (10_001..=25_000).for_each(|index| horizon.advance(index, 1, start));
        assert!((14_900..=15_000).contains(&horizon.index()), "{}", horizon.index());
        assert!(horizon.samples.len() <= 101);
        // The one commit after an idle day may be lost, but not those of the day before.
        horizon.advance(25_001, 1, start + Duration::from_secs(86_400));
        assert!((24_900..=25_000).contains(&horizon.index()), "{}", horizon.index());
    }

    #[test]
    fn a_gap_in_the_indexes_is_one_commit() {
        let (mut horizon, now) = (Horizon::at(3), Instant::now());
        horizon.advance(5, 1, now);
        horizon.advance(1_000_005, 1, now);
        assert_eq!(horizon.index(), 3);
    }
}
