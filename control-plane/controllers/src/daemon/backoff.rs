//! Exponential back-off per key, for daemon pods that keep failing. Upstream: `flowcontrol.Backoff`.

use std::collections::HashMap;
use std::hash::Hash;

/// The delay after the first failure.
const INITIAL_SECONDS: i64 = 1;
/// The longest delay.
const MAX_SECONDS: i64 = 900;
/// With so many keys, all are reset.
const MAX_KEYS: usize = 10_000;

/// The number of failures and the Unix time of the last one, by key.
pub(super) struct Backoff<K> {
    failures: HashMap<K, (u32, i64)>,
}

impl<K> Default for Backoff<K> {
    fn default() -> Self {
        Backoff { failures: HashMap::new() }
    }
}

impl<K: Eq + Hash> Backoff<K> {
    /// Records a retry, or returns the seconds until one is allowed.
    pub(super) fn retry(&mut self, key: K, now: i64) -> Result<(), i64> {
        if self.failures.len() >= MAX_KEYS {
            self.failures.clear();
        }
        let (count, last) = self.failures.entry(key).or_insert((0, i64::MIN));
        // A key that has not failed for long is reset.
        if last.saturating_add(2 * MAX_SECONDS) < now {
            *count = 0;
        }
        let delay = if *count == 0 { 0 } else { (INITIAL_SECONDS << (*count - 1).min(20)).min(MAX_SECONDS) };
        let wait = last.saturating_add(delay).saturating_sub(now);
        if *count > 0 && wait > 0 {
            return Err(wait);
        }
        (*count, *last) = (*count + 1, now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_double_and_reset_after_a_time_without_failures() {
        let mut backoff = Backoff::default();
        assert_eq!((backoff.retry("a", 100), backoff.retry("a", 100)), (Ok(()), Err(1)));
        assert_eq!((backoff.retry("a", 101), backoff.retry("a", 102)), (Ok(()), Err(1)));
        assert_eq!(backoff.retry("b", 102), Ok(()));
        assert_eq!((backoff.retry("a", 103), backoff.retry("a", 104)), (Ok(()), Err(3)));
        assert_eq!((backoff.retry("a", 9000), backoff.retry("a", 9000)), (Ok(()), Err(1)));
    }
}
