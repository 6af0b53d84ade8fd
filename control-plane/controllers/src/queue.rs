//! What is to be looked at: each thing once, however often it has changed; again after a pause
//! where that failed.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

/// Pauses after the first and after many failures.
const PAUSES: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(300));

/// Whoever wants to be looked at in a thousand years comes up every day.
const LONGEST: Duration = Duration::from_secs(24 * 3600);

/// Things to look at.
pub(crate) struct Queue<K> {
    ready: VecDeque<K>,
    /// Those in `ready`.
    queued: HashSet<K>,
    /// Those that are looked at now, and whether they have changed since.
    busy: HashMap<K, bool>,
    later: BTreeSet<(Instant, K)>,
    /// When those in `later` are due.
    times: HashMap<K, Instant>,
    failures: HashMap<K, u32>,
}

impl<K> Default for Queue<K> {
    fn default() -> Self {
        Queue {
            ready: VecDeque::new(),
            queued: HashSet::new(),
            busy: HashMap::new(),
            later: BTreeSet::new(),
            times: HashMap::new(),
            failures: HashMap::new(),
        }
    }
}

impl<K: Clone + Hash + Ord> Queue<K> {
    /// Adds something that has changed.
    pub(crate) fn add(&mut self, key: K) {
        if let Some(changed) = self.busy.get_mut(&key) {
            *changed = true;
        } else if self.queued.insert(key.clone()) {
            self.ready.push_back(key);
        }
    }

    /// Adds something that is due at a time, unless it is due before.
    fn add_at(&mut self, key: K, time: Instant) {
        if let Some(known) = self.times.get(&key).copied() {
            if known <= time {
                return;
            }
            self.later.remove(&(known, key.clone()));
        }
        self.times.insert(key.clone(), time);
        self.later.insert((time, key));
    }

    /// What comes next. [`Queue::done`] must follow.
    pub(crate) fn next(&mut self, now: Instant) -> Option<K> {
        while let Some((time, key)) = self.later.pop_first() {
            if time > now {
                self.later.insert((time, key));
                break;
            }
            self.times.remove(&key);
            self.add(key);
        }
        let key = self.ready.pop_front()?;
        self.queued.remove(&key);
        self.busy.insert(key.clone(), false);
        Some(key)
    }

    /// How many things wait to be looked at.
    pub(crate) fn waiting(&self) -> usize {
        self.ready.len()
    }

    /// When the next thing is due by itself.
    pub(crate) fn wakes(&self) -> Option<Instant> {
        self.later.first().map(|(time, _)| *time)
    }

    /// Something was looked at; maybe it is to be looked at again after a while.
    pub(crate) fn done(&mut self, key: K, again: Option<Duration>, now: Instant) {
        self.failures.remove(&key);
        self.end(key, again.map(|pause| now + pause.min(LONGEST)));
    }

    /// Something could not be done: it is tried again, later each time. Answers the pause.
    pub(crate) fn failed(&mut self, key: K, now: Instant) -> Duration {
        let failures = self.failures.entry(key.clone()).or_default();
        let pause = PAUSES.0.saturating_mul(1 << (*failures).min(20)).min(PAUSES.1);
        *failures += 1;
        // What has changed since does not wait for that.
        self.end(key, Some(now + pause));
        pause
    }

    /// Puts back what [`Queue::next`] gave, until a time. Its failures still count.
    pub(crate) fn defer(&mut self, key: K, until: Instant) {
        self.end(key, Some(until));
    }

    fn end(&mut self, key: K, again: Option<Instant>) {
        let changed = self.busy.remove(&key).unwrap_or(false);
        if changed {
            self.add(key.clone());
        }
        if let Some(time) = again {
            self.add_at(key, time);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_comes_once_and_again_when_it_has_changed_meanwhile() {
        let (mut queue, now) = (Queue::default(), Instant::now());
        ["a", "b", "a"].into_iter().for_each(|key| queue.add(key));
        assert_eq!((queue.next(now), queue.next(now), queue.next(now)), (Some("a"), Some("b"), None));
        queue.add("a");
        assert_eq!(queue.next(now), None, "nobody else looks at it now");
        queue.done("a", None, now);
        queue.done("b", Some(Duration::MAX), now);
        assert_eq!((queue.next(now), queue.next(now), queue.wakes()), (Some("a"), None, Some(now + LONGEST)));
    }

    #[test]
    fn failures_make_pauses_longer_and_success_ends_them() {
        let (mut queue, mut now) = (Queue::default(), Instant::now());
        queue.add("a");
        let mut pauses = Vec::new();
        for _ in 0..20 {
            assert_eq!(queue.next(now), Some("a"));
            pauses.push(queue.failed("a", now));
            assert_eq!(queue.next(now), None);
            now = queue.wakes().unwrap();
        }
        assert_eq!((pauses[0], pauses[1]), (PAUSES.0, PAUSES.0 * 2));
        assert_eq!(pauses[19], PAUSES.1);
        assert_eq!(queue.next(now), Some("a"));
        queue.done("a", Some(Duration::from_secs(9)), now);
        assert_eq!(queue.wakes(), Some(now + Duration::from_secs(9)));
        queue.add("a");
        assert_eq!(queue.next(now), Some("a"), "a change does not wait");
        assert_eq!(queue.failed("a", now), PAUSES.0);
        assert_eq!(queue.wakes(), Some(now + PAUSES.0), "the earlier time counts");
    }
}
