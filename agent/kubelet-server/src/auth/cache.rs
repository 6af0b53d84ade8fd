//! A bounded cache whose entries expire.
//!
//! Upstream: `k8s.io/apimachinery/pkg/util/cache`.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use tokio::time::Instant;

const MAX_ENTRIES: usize = 1024;

/// A digest, so that no token is kept and every key has one size.
pub(super) type Key = [u8; 32];

pub(super) fn key(bytes: &[u8]) -> Key {
    Sha256::digest(bytes).into()
}

pub(super) struct Cache<V> {
    lifetime: Duration,
    entries: Mutex<HashMap<Key, (Instant, V)>>,
}

impl<V: Clone> Cache<V> {
    pub(super) fn new(lifetime: Duration) -> Cache<V> {
        Cache { lifetime, entries: Mutex::default() }
    }

    pub(super) fn get(&self, key: &Key) -> Option<V> {
        let entries = self.entries.lock();
        entries.get(key).filter(|(since, _)| since.elapsed() < self.lifetime).map(|(_, value)| value.clone())
    }

    /// Where the cache is full, the oldest entry goes.
    pub(super) fn insert(&self, key: Key, value: V) {
        let (mut entries, now) = (self.entries.lock(), Instant::now());
        entries.retain(|_, (since, _)| now - *since < self.lifetime);
        if entries.len() >= MAX_ENTRIES
            && let Some(oldest) = entries.iter().min_by_key(|(_, (since, _))| *since).map(|(key, _)| *key)
        {
            entries.remove(&oldest);
        }
        entries.insert(key, (now, value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_expire_and_the_oldest_makes_room() {
        let expired = Cache::new(Duration::ZERO);
        expired.insert(key(b"a"), ());
        assert_eq!(expired.get(&key(b"a")), None);

        let cache = Cache::new(Duration::from_secs(3600));
        for n in 0..MAX_ENTRIES + 100 {
            cache.insert(key(&n.to_le_bytes()), n);
        }
        assert_eq!(cache.entries.lock().len(), MAX_ENTRIES);
        assert_eq!(cache.get(&key(&0_usize.to_le_bytes())), None);
        assert_eq!(cache.get(&key(&MAX_ENTRIES.to_le_bytes())), Some(MAX_ENTRIES));
    }
}
