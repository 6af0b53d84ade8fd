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
    /// The newest events, for watchers that lag or start in the past. The row cache takes half as much.
    pub(crate) watch_history: usize,
}

impl CacheSizes {
    /// For the member or SQL replica of `skiff server`, on a machine with this much memory. Its clients are API
    /// servers, whose watch caches hold the objects and their recent events already. Below 2 GiB the caches shrink
    /// with the machine.
    pub(crate) fn embedded(memory_bytes: u64) -> CacheSizes {
        let unit = (memory_bytes >> 9).clamp(1 << 20, 4 << 20) as usize;
        CacheSizes {
            memtables: (8 * unit).min(16 << 20),
            // A miss in these two is usually served by the kernel's page cache.
            block_cache: (4 * unit).min(8 << 20),
            raft_log: unit.min(2 << 20),
            watch_history: unit,
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_caches_shrink_with_a_small_machine() {
        let total_mib = |memory_bytes| {
            let sizes = CacheSizes::embedded(memory_bytes);
            (sizes.memtables + sizes.block_cache + sizes.raft_log + sizes.watch_history) >> 20
        };
        assert_eq!([0, 512 << 20, 1 << 30, 2 << 30, u64::MAX].map(total_mib), [14, 14, 28, 30, 30]);
    }
}
