//! Upstream servers' answers, kept for 30 seconds at most. CoreDNS: `plugin/cache`.

use std::sync::Arc;
use std::time::Duration;

use hashlink::LruCache;
use hickory_proto::op::{Message, ResponseCode};
use hickory_proto::rr::{RData, Record};
use tokio::time::Instant;

use crate::forward::Key;
use crate::wire::Answer;

pub(crate) const MAX_TTL: u32 = 30;
/// How long a failure is kept (RFC 9520). This also ends a query that comes back to us in a loop.
const FAILURE_TTL: Duration = Duration::from_secs(1);
pub(crate) const MAX_BYTES: usize = 2 << 20;
/// What an entry takes beside its packet and its name.
const OVERHEAD: usize = size_of::<(Key, Entry)>() + 64;

/// The outcome of forwarding one question.
#[derive(Clone)]
pub(crate) struct Entry {
    /// The response as it came, which is a tenth of its decoded size; empty for a failure.
    packet: Arc<[u8]>,
    expires: Instant,
}

impl Entry {
    pub(crate) fn new(packet: Vec<u8>, message: &Message) -> Entry {
        let minimum = |record: &Record| match &record.data {
            RData::SOA(soa) => Some(soa.minimum),
            _ => None,
        };
        let negative = message.metadata.response_code == ResponseCode::NXDomain || message.answers.is_empty();
        // A negative answer without a SOA has no lifetime (RFC 2308, 5).
        let limit =
            message.authorities.iter().find_map(minimum).unwrap_or(if negative { 0 } else { MAX_TTL });
        let ttl = message.all_sections().map(|record| record.ttl).fold(limit.min(MAX_TTL), u32::min);
        Entry { packet: packet.into(), expires: Instant::now() + Duration::from_secs(ttl.into()) }
    }

    pub(crate) fn failure() -> Entry {
        Entry { packet: Arc::default(), expires: Instant::now() + FAILURE_TTL }
    }

    /// Its records have the time that is left as their TTL.
    pub(crate) fn answer(&self) -> Answer {
        let Ok(message) = Message::from_vec(&self.packet) else {
            return Answer::error(ResponseCode::ServFail);
        };
        let Message { metadata, mut answers, mut authorities, mut additionals, .. } = message;
        let ttl = self.expires.saturating_duration_since(Instant::now()).as_secs_f32().round() as u32;
        answers
            .iter_mut()
            .chain(&mut authorities)
            .chain(&mut additionals)
            .for_each(|record| record.ttl = ttl);
        let (code, authentic) = (metadata.response_code, metadata.authentic_data);
        Answer { code, authoritative: false, authentic, answers, authorities, additionals }
    }

    fn is_fresh(&self) -> bool {
        Instant::now() < self.expires
    }

    fn bytes(&self, key: &Key) -> usize {
        OVERHEAD + key.name.len() + self.packet.len()
    }
}

pub(crate) struct Cache {
    entries: LruCache<Key, Entry>,
    bytes: usize,
}

impl Default for Cache {
    fn default() -> Cache {
        Cache { entries: LruCache::new_unbounded(), bytes: 0 }
    }
}

impl Cache {
    pub(crate) fn get(&mut self, key: &Key) -> Option<Entry> {
        self.entries.get(key).filter(|entry| entry.is_fresh()).cloned()
    }

    pub(crate) fn insert(&mut self, key: Key, entry: Entry) {
        self.bytes -= self.entries.remove(&key).map_or(0, |old| old.bytes(&key));
        if entry.is_fresh() {
            self.bytes += entry.bytes(&key);
            self.entries.insert(key, entry);
        }
        while self.bytes > MAX_BYTES
            || self.entries.iter().next().is_some_and(|(_, oldest)| !oldest.is_fresh())
        {
            let Some((key, entry)) = self.entries.remove_lru() else { break };
            self.bytes -= entry.bytes(&key);
        }
    }
}
