//! Keys that wait to be reconciled: each is queued once, and worked on by one worker at a time.
//!
//! Upstream: `client-go/util/workqueue`.

mod queue;

use std::hash::Hash;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

pub use self::queue::Queue;
use crate::Backoff;

/// A [`Queue`] that tasks share and wait on.
#[derive(Debug)]
pub struct WorkQueue<K> {
    queue: Mutex<Queue<K>>,
    changed: Notify,
}

/// A key that is being worked on. Dropping it says that the work is done.
#[derive(Debug)]
pub struct Item<'a, K: Clone + Hash + Ord> {
    queue: &'a WorkQueue<K>,
    /// The key.
    pub key: K,
}

impl<K: Clone + Hash + Ord> WorkQueue<K> {
    /// An empty queue whose retries follow a back-off.
    pub fn new(backoff: Backoff) -> Self {
        WorkQueue { queue: Mutex::new(Queue::new(backoff)), changed: Notify::new() }
    }

    /// Queues a key.
    pub fn add(&self, key: K) {
        self.queue.lock().add(key);
        self.changed.notify_waiters();
    }

    /// Queues a key after a delay; of two delays the shorter counts.
    pub fn add_after(&self, key: K, delay: Duration) {
        self.queue.lock().add_at(key, Instant::now() + delay);
        self.changed.notify_waiters();
    }

    /// Queues a key after its next back-off.
    pub fn add_rate_limited(&self, key: K) {
        let delay = self.queue.lock().backoff(key.clone()).jittered();
        self.add_after(key, delay);
    }

    /// Resets a key's back-off.
    pub fn forget(&self, key: &K) {
        self.queue.lock().forget(key);
    }

    /// Waits for the next key.
    pub async fn get(&self) -> Item<'_, K> {
        loop {
            let changed = self.changed.notified();
            let deadline = {
                let mut queue = self.queue.lock();
                if let Some(key) = queue.next(Instant::now()) {
                    return Item { queue: self, key };
                }
                queue.next_deadline()
            };
            match deadline {
                Some(at) => drop(timeout_at(at, changed).await),
                None => changed.await,
            }
        }
    }
}

impl<K: Clone + Hash + Ord> Drop for Item<'_, K> {
    fn drop(&mut self) {
        if self.queue.queue.lock().done(&self.key) {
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
