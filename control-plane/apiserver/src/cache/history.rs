//! One memory budget for the event history of all watch caches. The oldest changes go first, whatever their resource.
//!
//! Upstream limits each cache by its number of events.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;

use super::Shared;
use super::watch_cache::{State, history_budget};

/// The histories are measured whenever they have grown by this fraction of the budget, for which they then make room.
const HEADROOM_DIVISOR: usize = 8;

impl Shared {
    /// Accounts for new history. The caller must hold no cache's lock.
    pub(super) fn charge_history(&self, bytes: usize) {
        let budget = history_budget();
        let headroom = budget / HEADROOM_DIVISOR;
        if self.history_growth.fetch_add(bytes, Ordering::Relaxed) + bytes < headroom {
            return;
        }
        self.history_growth.store(0, Ordering::Relaxed);
        let _trimming = self.trimming.lock();
        let caches: Vec<_> = self.caches.lock().values().map(|(cache, _)| cache.clone()).collect();
        let states: Vec<_> = caches.iter().map(|cache| &cache.state).collect();
        trim(&states, budget - headroom);
    }
}

fn trim(states: &[&Mutex<State>], limit: usize) {
    let mut total: usize = states.iter().map(|state| state.lock().history_bytes()).sum();
    let front = |index: usize| states[index].lock().first_arrival().map(|time| Reverse((time, index)));
    let mut oldest: BinaryHeap<_> = (0..states.len()).filter_map(front).collect();
    while total > limit
        && let Some(Reverse((_, index))) = oldest.pop()
    {
        total = total.saturating_sub(states[index].lock().evict_revision());
        oldest.extend(front(index));
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::cache::Change;

    #[test]
    fn the_oldest_changes_of_any_cache_are_evicted() {
        let (one, other, start) =
            (Mutex::new(State::default()), Mutex::new(State::default()), Instant::now());
        for (revision, state) in [(1_i64, &one), (2, &other), (3, &one), (4, &one), (5, &other)] {
            let changes = vec![(String::new(), Change { revision, before: None, after: None })];
            state.lock().advance(changes, revision, start + Duration::from_secs(revision.unsigned_abs()));
        }
        for (kept, oldest) in [(5, (0, 0)), (4, (1, 0)), (2, (3, 2)), (0, (4, 5))] {
            trim(&[&one, &other], kept * size_of::<Change>());
            assert_eq!((one.lock().oldest, other.lock().oldest), oldest);
        }
    }
}
