//! Keys that wait to be reconciled: each is queued once, and worked on by one worker at a time.
//!
//! Upstream: `client-go/util/workqueue`.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::Backoff;

/// A queue of keys with delays and per-key back-off. It holds no more entries than there are keys.
#[derive(Debug)]
pub struct WorkQueue<K> {
    state: Mutex<State<K>>,
    changed: Notify,
    backoff: Backoff,
}

#[derive(Debug)]
struct State<K> {
    ready: VecDeque<K>,
    /// In `ready`, or to be put there when its worker is done.
    dirty: HashSet<K>,
    processing: HashSet<K>,
    delayed: HashMap<K, Instant>,
    failures: HashMap<K, Backoff>,
}

/// A key that is being worked on. Dropping it says that the work is done.
#[derive(Debug)]
pub struct Item<'a, K: Clone + Eq + Hash> {
    queue: &'a WorkQueue<K>,
    /// The key.
    pub key: K,
}

impl<K: Clone + Eq + Hash> State<K> {
    fn add(&mut self, key: K) {
        if self.dirty.insert(key.clone()) && !self.processing.contains(&key) {
            self.ready.push_back(key);
        }
    }
}

impl<K: Clone + Eq + Hash> WorkQueue<K> {
    /// An empty queue whose retries follow a back-off.
    pub fn new(backoff: Backoff) -> Self {
        let state = State {
            ready: VecDeque::new(),
            dirty: HashSet::new(),
            processing: HashSet::new(),
            delayed: HashMap::new(),
            failures: HashMap::new(),
        };
        WorkQueue { state: Mutex::new(state), changed: Notify::new(), backoff }
    }

    /// Queues a key.
    pub fn add(&self, key: K) {
        self.state.lock().add(key);
        self.changed.notify_waiters();
    }

    /// Queues a key after a delay; of two delays the shorter counts.
    pub fn add_after(&self, key: K, delay: Duration) {
        let at = Instant::now() + delay;
        self.state.lock().delayed.entry(key).and_modify(|known| *known = at.min(*known)).or_insert(at);
        self.changed.notify_waiters();
    }

    /// Queues a key after its next back-off.
    pub fn add_rate_limited(&self, key: K) {
        let delay = self.state.lock().failures.entry(key.clone()).or_insert(self.backoff.clone()).jittered();
        self.add_after(key, delay);
    }

    /// Resets a key's back-off.
    pub fn forget(&self, key: &K) {
        self.state.lock().failures.remove(key);
    }

    /// Waits for the next key.
    pub async fn get(&self) -> Item<'_, K> {
        loop {
            let changed = self.changed.notified();
            let next = {
                let (mut state, now) = (self.state.lock(), Instant::now());
                let due: Vec<_> = state.delayed.extract_if(|_, at| *at <= now).collect();
                due.into_iter().for_each(|(key, _)| state.add(key));
                if let Some(key) = state.ready.pop_front() {
                    state.dirty.remove(&key);
                    state.processing.insert(key.clone());
                    return Item { queue: self, key };
                }
                state.delayed.values().min().copied()
            };
            match next {
                Some(at) => drop(timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }
}

impl<K: Clone + Eq + Hash> Drop for Item<'_, K> {
    fn drop(&mut self) {
        let mut state = self.queue.state.lock();
        state.processing.remove(&self.key);
        if state.dirty.contains(&self.key) {
            state.ready.push_back(self.key.clone());
            self.queue.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_key_is_queued_once_and_never_given_to_two_workers() {
        let queue = WorkQueue::new(Backoff::new(SECOND, SECOND));
        queue.add("a");
        queue.add("a");
        let working = queue.get().await;
        queue.add("a");
        assert!(timeout(SECOND, queue.get()).await.is_err());
        drop(working);
        assert_eq!(queue.get().await.key, "a");
        assert!(timeout(SECOND, queue.get()).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn retries_back_off_until_the_key_is_forgotten() {
        let queue = WorkQueue::new(Backoff::new(SECOND, 8 * SECOND));
        for longest in [1, 2, 4, 8, 8, 1] {
            if longest == 1 {
                queue.forget(&"a");
            }
            let began = Instant::now();
            queue.add_rate_limited("a");
            queue.get().await;
            let waited = began.elapsed().as_secs_f64();
            assert!((f64::from(longest) / 2.0..=f64::from(longest) + 0.01).contains(&waited), "{waited}");
        }
    }
}
