//! How much a member keeps in memory of what is on its disk.

use skiff_raft::node::NodeConfig;
use skiff_store::engine::rocks::RocksOptions;
use skiff_store::mvcc::MvccConfig;

/// The sizes of a member's caches and write buffers, in bytes. Any steady write load fills them all.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CacheSizes {
    /// RocksDB's memtables, together.
    pub(crate) memtables: usize,
    /// RocksDB's block cache.
    pub(crate) block_cache: usize,
    /// The newest entries of the Raft log, for followers that lag.
    pub(crate) raft_log: usize,
    /// The newest events, for watchers that lag or start in the past.
    pub(crate) watch_history: usize,
}

impl CacheSizes {
    /// For the embedded datastore of `skiff server`. Its clients are API servers, whose watch caches hold the
    /// objects and their recent events already.
    pub(crate) const EMBEDDED: CacheSizes =
        CacheSizes { memtables: 32 << 20, block_cache: 16 << 20, raft_log: 4 << 20, watch_history: 4 << 20 };
}

impl Default for CacheSizes {
    fn default() -> Self {
        let rocks = RocksOptions::default();
        CacheSizes {
            memtables: rocks.memtable_bytes,
            block_cache: rocks.block_cache_bytes,
            raft_log: NodeConfig::default().log_cache_bytes,
            watch_history: MvccConfig::default().watch_history_bytes,
        }
    }
}
