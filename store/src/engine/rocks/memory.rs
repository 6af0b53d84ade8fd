//! RocksDB's memory as a metric. Writes update it: a collector would keep a closed database open.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus::IntGaugeVec;
use rocksdb::{DB, properties};

use super::property;
use crate::engine::Cf;

const INTERVAL: Duration = Duration::from_secs(5);

static MEMORY: LazyLock<IntGaugeVec> = LazyLock::new(|| {
    skiff_metrics::gauges("skiff_rocksdb_memory_bytes", "Memory of RocksDB at a recent write.", &["type"])
});

/// When a database was last measured.
#[derive(Default)]
pub(super) struct MemoryReporter(Mutex<Option<Instant>>);

impl MemoryReporter {
    pub(super) fn report_if_due(&self, db: &DB) {
        let mut last = self.0.lock();
        if last.is_none_or(|last| last.elapsed() >= INTERVAL) {
            *last = Some(Instant::now());
            for (kind, bytes) in usage(db) {
                MEMORY.with_label_values(&[kind]).set(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
        }
    }
}

fn usage(db: &DB) -> [(&'static str, u64); 3] {
    let sum = |name: &properties::PropName| Cf::ALL.iter().map(|cf| property(db, *cf, name)).sum::<u64>();
    [
        ("memtables", sum(properties::SIZE_ALL_MEM_TABLES)),
        // The column families share it.
        ("block_cache", property(db, Cf::Kv, properties::BLOCK_CACHE_USAGE)),
        ("table_readers", sum(properties::ESTIMATE_TABLE_READERS_MEM)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::rocks::{RocksEngine, RocksOptions};
    use crate::engine::{Batch, Engine};

    #[test]
    fn a_write_shows_in_the_memtables() {
        let dir = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&dir.path().join("db"), &RocksOptions::default()).unwrap();
        let mut batch = Batch::default();
        batch.put(Cf::Kv, "k", vec![1_u8; 1 << 20]);
        engine.write(batch).unwrap();
        assert!(usage(&engine.db)[0].1 >= 1 << 20);
        assert!(MEMORY.with_label_values(&["memtables"]).get() > 0);
    }
}
