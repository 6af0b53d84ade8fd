//! Versions that were read lately, one by one: finding a row among the engine's blocks takes a fifth of a small read.
//!
//! Within one history a revision and sub-revision name one version for ever, so nothing here is ever out of date.
//! Whether a version may still be read is the index's matter.

use std::collections::{HashMap, VecDeque};

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::Result;

/// Parts, each with a lock of its own, and the most bytes of all.
const SHARDS: usize = 16;
const MAX_BYTES: usize = 8 << 20;
/// Larger rows are not kept: beside sending them, finding them costs little.
const ROW_BYTES: usize = 16 << 10;
/// About what a row takes beside its bytes.
const OVERHEAD: usize = 160;

/// A revision and a sub-revision.
type Place = (i64, u32);

/// Values of `kv` rows; those that came first go first.
pub(crate) struct RowCache {
    shards: [Mutex<Shard>; SHARDS],
    shard_bytes: usize,
}

#[derive(Default)]
struct Shard {
    rows: HashMap<Place, Bytes>,
    order: VecDeque<Place>,
    bytes: usize,
}

impl RowCache {
    pub(crate) fn new(bytes: usize) -> RowCache {
        RowCache { shards: Default::default(), shard_bytes: bytes.min(MAX_BYTES) / SHARDS }
    }

    /// The row of a change; `read` gives it where it is not here.
    pub(crate) fn get(
        &self,
        place: Place,
        read: impl FnOnce() -> Result<Option<Bytes>>,
    ) -> Result<Option<Bytes>> {
        let shard = &self.shards[(place.0 as usize ^ place.1 as usize) % SHARDS];
        if let Some(row) = shard.lock().rows.get(&place) {
            return Ok(Some(row.clone()));
        }
        let row = read()?;
        if let Some(row) = row.as_ref().filter(|row| row.len() <= ROW_BYTES) {
            shard.lock().add(place, row, self.shard_bytes);
        }
        Ok(row)
    }
}

impl Shard {
    fn add(&mut self, place: Place, row: &Bytes, limit: usize) {
        if self.rows.insert(place, row.clone()).is_none() {
            self.order.push_back(place);
            self.bytes += row.len() + OVERHEAD;
        }
        while self.bytes > limit
            && let Some(oldest) = self.order.pop_front().and_then(|place| self.rows.remove(&place))
        {
            self.bytes -= oldest.len() + OVERHEAD;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_the_latest_rows_within_its_bound() {
        let cache = RowCache::new(1 << 20);
        let row = |revision: i64| Bytes::from(revision.to_be_bytes().repeat(1000));
        for revision in 0..5000 {
            assert_eq!(cache.get((revision, 0), || Ok(Some(row(revision)))).unwrap(), Some(row(revision)));
        }
        let kept = |place| cache.get(place, || Ok(None)).unwrap();
        assert_eq!((kept((4999, 0)), kept((4999, 16)), kept((0, 0))), (Some(row(4999)), None, None));
        let bytes: usize = (0..5000).filter_map(|revision| kept((revision, 0))).map(|row| row.len()).sum();
        assert!(bytes <= 1 << 20, "{bytes}");
    }
}
