//! How much of the log is kept for peers that lag, in bytes.
//!
//! openraft keeps a number of entries, as etcd does. But an entry of etcd's is one request, and one of ours as many as
//! waited, up to a MiB: under a flood 5,000 of them are gigabytes, which take the disk and are read at every start.

use std::collections::VecDeque;

/// Bytes that a kept entry may have on average.
const ENTRY_BYTES: u64 = 16 << 10;

/// Remembers where the state was flushed.
pub(super) struct Retention {
    entries: u64,
    /// The last entry of each flush among those kept, and the bytes applied up to it.
    flushes: VecDeque<(u64, u64)>,
}

impl Retention {
    /// For a log that keeps so many entries.
    pub(super) fn new(entries: u64) -> Self {
        Self { entries, flushes: VecDeque::new() }
    }

    /// Notes a flush at an entry, after so many bytes in all. Answers the entry of an earlier one up to which the log
    /// is to be purged although it would be kept by its number.
    pub(super) fn flushed(&mut self, index: u64, bytes: u64) -> Option<u64> {
        let most = self.entries.saturating_mul(ENTRY_BYTES);
        self.flushes.retain(|(at, _)| index.saturating_sub(*at) < self.entries);
        let old = self.flushes.partition_point(|(_, before)| bytes - before >= most);
        let purge = self.flushes.drain(..old).next_back().map(|(at, _)| at);
        self.flushes.push_back((index, bytes));
        purge
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What is purged at each of five flushes, 30 entries apart.
    fn purged(entry_bytes: u64) -> Vec<Option<u64>> {
        let mut retention = Retention::new(100);
        (1..=5).map(|flush| retention.flushed(30 * flush, 30 * flush * entry_bytes)).collect()
    }

    #[test]
    fn only_large_entries_go_before_their_number_says_so() {
        assert_eq!(purged(ENTRY_BYTES), [None; 5]);
        assert_eq!(purged(2 * ENTRY_BYTES), [None, None, Some(30), Some(60), Some(90)]);
        assert_eq!(purged(1 << 20), [None, Some(30), Some(60), Some(90), Some(120)], "one flush stays");
    }
}
