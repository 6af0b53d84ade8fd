//! A webhook's recent verdicts. Upstream: authentication/token/cache.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use sha2::{Digest, Sha256};
use tokio::time::Instant;

const MAX_ENTRIES: usize = 4096;

/// Identifies a token and the requested audiences.
pub(super) type Key = [u8; 32];

pub(super) fn key(token: &str, audiences: &[String]) -> Key {
    let mut hash = Sha256::new();
    for part in audiences.iter().map(String::as_str).chain([token]) {
        hash.update(part.len().to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// Entries expire after the TTL; the oldest is evicted when the cache is full.
pub(super) struct Cache<T> {
    ttl: Duration,
    entries: HashMap<Key, T>,
    by_age: VecDeque<(Instant, Key)>,
}

impl<T: Clone> Cache<T> {
    pub(super) fn new(ttl: Duration) -> Cache<T> {
        Cache { ttl, entries: HashMap::new(), by_age: VecDeque::new() }
    }

    pub(super) fn get(&mut self, key: &Key) -> Option<T> {
        self.evict();
        self.entries.get(key).cloned()
    }

    pub(super) fn insert(&mut self, key: Key, value: T) {
        if self.entries.insert(key, value).is_none() {
            self.by_age.push_back((Instant::now(), key));
        }
        self.evict();
    }

    fn evict(&mut self) {
        while let Some((inserted, key)) = self.by_age.front()
            && (self.by_age.len() > MAX_ENTRIES || inserted.elapsed() >= self.ttl)
        {
            self.entries.remove(key);
            self.by_age.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_entries_make_room() {
        let mut cache = Cache::new(Duration::from_secs(3600));
        let numbered = |number: usize| key(&number.to_string(), &[]);
        (0..=MAX_ENTRIES).for_each(|number| cache.insert(numbered(number), number));
        assert_eq!((cache.get(&numbered(0)), cache.get(&numbered(1))), (None, Some(1)));
        assert_eq!(cache.entries.len(), MAX_ENTRIES);
        assert_ne!(key("bc", &["a".to_owned()]), key("c", &["ab".to_owned()]));
    }
}
