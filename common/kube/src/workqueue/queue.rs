//! The state of a workqueue, without locks or timers.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use tokio::time::Instant;

use crate::Backoff;

/// A longer delay is cut to this: the key is reconciled early, and asks again.
const MAX_DELAY: Duration = Duration::from_secs(24 * 3600);

/// Keys to reconcile, for an owner that runs the workers itself. It holds no more entries than there are keys.
#[derive(Debug)]
pub struct Queue<K> {
    ready: VecDeque<K>,
    /// The keys in `ready`, and since when.
    queued: HashMap<K, Instant>,
    /// The keys that workers have, and whether each was added again meanwhile.
    processing: HashMap<K, bool>,
    delayed: BTreeSet<(Instant, K)>,
    /// The times of the keys in `delayed`.
    deadlines: HashMap<K, Instant>,
    backoff: Backoff,
    failures: HashMap<K, Backoff>,
}

impl<K: Clone + Hash + Ord> Queue<K> {
    /// An empty queue whose retries follow a back-off.
    pub fn new(backoff: Backoff) -> Self {
        Queue {
            ready: VecDeque::new(),
            queued: HashMap::new(),
            processing: HashMap::new(),
            delayed: BTreeSet::new(),
            deadlines: HashMap::new(),
            backoff,
            failures: HashMap::new(),
        }
    }

    /// Queues a key, once; one that a worker has is queued when that is done.
    pub fn add(&mut self, key: K) {
        if let Some(dirty) = self.processing.get_mut(&key) {
            *dirty = true;
        } else if let Entry::Vacant(entry) = self.queued.entry(key.clone()) {
            entry.insert(Instant::now());
            self.ready.push_back(key);
        }
    }

    /// Queues a key at a time; of two times the earlier counts.
    pub fn add_at(&mut self, key: K, time: Instant) {
        if let Some(known) = self.deadlines.get(&key).copied() {
            if known <= time {
                return;
            }
            self.delayed.remove(&(known, key.clone()));
        }
        self.deadlines.insert(key.clone(), time);
        self.delayed.insert((time, key));
    }

    /// Takes the next key. [`Queue::done`], [`Queue::succeeded`], [`Queue::failed`] or [`Queue::defer`] must follow.
    pub fn next(&mut self, now: Instant) -> Option<K> {
        self.next_with_wait(now).map(|(key, _)| key)
    }

    /// As [`Queue::next`], with how long the key was ready.
    pub(crate) fn next_with_wait(&mut self, now: Instant) -> Option<(K, Duration)> {
        while self.next_deadline().is_some_and(|time| time <= now)
            && let Some((_, key)) = self.delayed.pop_first()
        {
            self.deadlines.remove(&key);
            self.add(key);
        }
        let key = self.ready.pop_front()?;
        let since = self.queued.remove(&key).unwrap_or(now);
        self.processing.insert(key.clone(), false);
        Some((key, now.saturating_duration_since(since)))
    }

    /// Makes all delayed keys ready.
    pub(crate) fn expire_delays(&mut self) {
        self.deadlines.clear();
        std::mem::take(&mut self.delayed).into_iter().for_each(|(_, key)| self.add(key));
    }

    /// How many keys are ready.
    pub fn depth(&self) -> usize {
        self.ready.len()
    }

    /// When the next delayed key becomes ready.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.delayed.first().map(|(time, _)| *time)
    }

    /// The back-off of a key.
    pub(super) fn backoff(&mut self, key: K) -> &mut Backoff {
        self.failures.entry(key).or_insert_with(|| self.backoff.clone())
    }

    /// Resets a key's back-off.
    pub fn forget(&mut self, key: &K) {
        self.failures.remove(key);
    }

    /// Ends the work on a key; returns whether it was added meanwhile, and so is queued again.
    pub fn done(&mut self, key: &K) -> bool {
        let dirty = self.processing.remove(key).unwrap_or(false);
        if dirty {
            self.add(key.clone());
        }
        dirty
    }

    /// Ends the work on a key, resets its back-off, and requeues it after a delay, if any.
    pub fn succeeded(&mut self, key: K, requeue_after: Option<Duration>, now: Instant) {
        self.forget(&key);
        self.done(&key);
        if let Some(delay) = requeue_after {
            self.add_at(key, now + delay.min(MAX_DELAY));
        }
    }

    /// Ends the work on a key and requeues it after its next back-off, which is returned.
    pub fn failed(&mut self, key: K, now: Instant) -> Duration {
        let delay = self.backoff(key.clone()).delay();
        self.defer(key, now + delay);
        delay
    }

    /// Ends the work on a key and requeues it at a time. Its back-off stays.
    pub fn defer(&mut self, key: K, until: Instant) {
        self.done(&key);
        self.add_at(key, until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Duration = Duration::from_millis(50);
    const LAST: Duration = Duration::from_secs(300);

    #[test]
    fn a_key_is_queued_once_and_again_if_it_was_added_meanwhile() {
        let (mut queue, now) = (Queue::new(Backoff::new(FIRST, LAST)), Instant::now());
        ["a", "b", "a"].into_iter().for_each(|key| queue.add(key));
        assert_eq!((queue.next(now), queue.next(now), queue.next(now)), (Some("a"), Some("b"), None));
        queue.add("a");
        assert_eq!(queue.next(now), None, "one worker at a time has a key");
        queue.succeeded("a", None, now);
        queue.succeeded("b", Some(Duration::MAX), now);
        assert_eq!(
            (queue.next(now), queue.next(now), queue.next_deadline()),
            (Some("a"), None, Some(now + MAX_DELAY))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_waits_from_its_first_add() {
        let mut queue = Queue::new(Backoff::new(FIRST, LAST));
        for _ in 0..2 {
            queue.add("a");
            tokio::time::advance(FIRST).await;
        }
        assert_eq!(queue.next_with_wait(Instant::now()), Some(("a", FIRST * 2)));
    }

    #[test]
    fn failures_back_off_and_success_resets_that() {
        let (mut queue, mut now) = (Queue::new(Backoff::new(FIRST, LAST)), Instant::now());
        queue.add("a");
        let mut delays = Vec::new();
        for _ in 0..20 {
            assert_eq!(queue.next(now), Some("a"));
            delays.push(queue.failed("a", now));
            assert_eq!(queue.next(now), None);
            now = queue.next_deadline().unwrap();
        }
        assert_eq!((delays[0], delays[1], delays[19]), (FIRST, FIRST * 2, LAST));
        assert_eq!(queue.next(now), Some("a"));
        queue.succeeded("a", Some(Duration::from_secs(9)), now);
        assert_eq!(queue.next_deadline(), Some(now + Duration::from_secs(9)));
        queue.add("a");
        assert_eq!(queue.next(now), Some("a"), "an event does not wait");
        assert_eq!(queue.failed("a", now), FIRST);
        assert_eq!(queue.next_deadline(), Some(now + FIRST), "the earlier time counts");
    }
}
