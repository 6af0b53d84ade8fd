//! Noticing that RocksDB falls behind, long before writes have to wait for it.

use std::time::{Duration, Instant};

use rocksdb::DB;
use rocksdb::properties::{ESTIMATE_PENDING_COMPACTION_BYTES, NUM_IMMUTABLE_MEM_TABLE, num_files_at_level};

use super::priority::{BACKGROUND, PriorityGuard};
use super::property;
use crate::engine::Cf;

/// Time between two looks.
const PAUSE: Duration = Duration::from_millis(100);
/// Full write buffers of a column family from which it is behind: one more stops writes.
const BUFFERS: u64 = 2;
/// Flushed tables: twice what a compaction begins with.
const TABLES: u64 = 8;
/// Bytes that are to be rewritten.
const BYTES: u64 = 1 << 30;

/// Hurries the background while one database is behind.
#[derive(Default)]
pub(super) struct Backlog {
    looked: Option<Instant>,
    hurry: Option<PriorityGuard<'static>>,
}

impl Backlog {
    /// For every attempt to write: only writes add to it.
    pub(super) fn look(&mut self, db: &DB) {
        if self.looked.is_some_and(|looked| looked.elapsed() < PAUSE) {
            return;
        }
        self.looked = Some(Instant::now());
        match Cf::ALL.into_iter().any(|cf| is_behind(db, cf)) {
            true => self.hurry(),
            false => self.hurry = None,
        }
    }

    /// Until a look finds nothing behind, or this is dropped.
    pub(super) fn hurry(&mut self) {
        self.hurry.get_or_insert_with(|| BACKGROUND.hurry());
    }
}

fn is_behind(db: &DB, cf: Cf) -> bool {
    property(db, cf, NUM_IMMUTABLE_MEM_TABLE) >= BUFFERS
        || property(db, cf, &num_files_at_level(0)) >= TABLES
        || property(db, cf, ESTIMATE_PENDING_COMPACTION_BYTES) >= BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::rocks::{RocksEngine, RocksOptions};
    use crate::engine::{Batch, Engine};

    /// At a lower priority for good it starved beside a compiler, and writes stood still for 8 s.
    #[test]
    fn writes_hurry_the_background_until_it_has_caught_up() {
        let dir = tempfile::tempdir().unwrap();
        let options = RocksOptions { compact: false, ..RocksOptions::default() };
        let engine = RocksEngine::open(&dir.path().join("db"), &options).unwrap();
        let write_hurries = || {
            engine.backlog.lock().looked = None;
            let mut batch = Batch::default();
            batch.put(Cf::Leases, "key", "value");
            engine.write(batch).unwrap();
            engine.backlog.lock().hurry.is_some()
        };
        for _ in 0..TABLES {
            assert!(!write_hurries());
            engine.flush().unwrap();
        }
        assert!(write_hurries());
        let nice = |thread| rustix::process::getpriority_process(thread).unwrap();
        let nices: Vec<_> = BACKGROUND.threads().take(2).map(|thread| nice(Some(thread))).collect();
        assert_eq!(nices, [nice(None); 2], "those of flushes and of compactions");
        engine.reclaim().unwrap();
        assert!(!write_hurries());
    }
}
