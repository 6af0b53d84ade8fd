//! Sets of completion indexes, as intervals: their size follows from their text, not from the numbers in it.
//!
//! Upstream: `orderedIntervals` of `pkg/controller/job`.

use std::fmt;
use std::ops::Range;

/// A set of completion indexes, written as `1,3-5`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Indexes {
    /// In order; none is empty, and none touches the next.
    intervals: Vec<Range<u64>>,
}

impl Indexes {
    /// Reads those below `completions`; what is no index or interval is left out.
    pub(super) fn parse(text: &str, completions: u64) -> Indexes {
        let intervals = text.split(',').filter_map(|part| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last): (u64, u64) = (first.parse().ok()?, last.parse().ok()?);
            Some(first..last.saturating_add(1).min(completions))
        });
        Indexes::merged(intervals.collect())
    }

    fn merged(mut all: Vec<Range<u64>>) -> Indexes {
        all.retain(|interval| !interval.is_empty());
        all.sort_by_key(|interval| interval.start);
        let mut intervals: Vec<Range<u64>> = Vec::new();
        for next in all {
            match intervals.last_mut() {
                Some(last) if next.start <= last.end => last.end = last.end.max(next.end),
                _ => intervals.push(next),
            }
        }
        Indexes { intervals }
    }

    pub(super) fn len(&self) -> u64 {
        self.intervals.iter().map(|interval| interval.end - interval.start).sum()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    pub(super) fn contains(&self, index: u64) -> bool {
        let position = self.intervals.partition_point(|interval| interval.end <= index);
        self.intervals.get(position).is_some_and(|interval| interval.contains(&index))
    }

    pub(super) fn union(&self, other: &Indexes) -> Indexes {
        Indexes::merged([&self.intervals[..], &other.intervals].concat())
    }

    /// Those that are not in `other`.
    pub(super) fn difference(&self, other: &Indexes) -> Indexes {
        self.complement(u64::MAX).union(other).complement(u64::MAX)
    }

    /// The indexes below `end` that are not among these.
    pub(super) fn complement(&self, end: u64) -> Indexes {
        let starts = std::iter::once(0).chain(self.intervals.iter().map(|interval| interval.end));
        let ends = self.intervals.iter().map(|interval| interval.start.min(end)).chain([end]);
        Indexes::merged(starts.zip(ends).map(|(start, end)| start..end).collect())
    }

    /// Each index, lazily and in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = u64> {
        self.intervals.iter().cloned().flatten()
    }
}

impl FromIterator<u64> for Indexes {
    fn from_iter<I: IntoIterator<Item = u64>>(indexes: I) -> Indexes {
        Indexes::merged(indexes.into_iter().map(|index| index..index.saturating_add(1)).collect())
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, interval) in self.intervals.iter().enumerate() {
            let (comma, first, last) =
                (if position == 0 { "" } else { "," }, interval.start, interval.end - 1);
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_set;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn text_is_read_as_intervals_below_the_completions() {
        for written in ["", "0", "1,3-5,7", "2,3", "0-1999999999"] {
            assert_eq!(Indexes::parse(written, 2_000_000_000).to_string(), written);
        }
        assert_eq!(Indexes::parse("x,3-2,8-18446744073709551615,1,0-4", 12).to_string(), "0-4,8-11");
        let done = Indexes::parse("0-1999999990", 2_000_000_000);
        assert_eq!(
            (done.len(), done.complement(2_000_000_000).iter().next()),
            (1_999_999_991, Some(1_999_999_991))
        );
    }

    proptest! {
        #[test]
        fn intervals_behave_as_sets(one in btree_set(0u64..40, 0..30), other in btree_set(0u64..40, 0..30)) {
            let (a, b): (Indexes, Indexes) = (one.iter().copied().collect(), other.iter().copied().collect());
            prop_assert!(a.union(&b).iter().eq(one.union(&other).copied()));
            prop_assert!(a.difference(&b).iter().eq(one.difference(&other).copied()));
            prop_assert!(a.complement(25).iter().eq((0..25).filter(|index| !one.contains(index))));
            prop_assert!((0..41).all(|index| a.contains(index) == one.contains(&index)));
            prop_assert_eq!(Indexes::parse(&a.to_string(), 40), a);
        }
    }
}
