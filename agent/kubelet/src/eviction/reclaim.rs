//! Lets the node give up expendable data before images are removed and pods evicted.
//!
//! Upstream: `nodeReclaimFunc` of `pkg/kubelet/eviction`.

use std::sync::Arc;

use futures::future::BoxFuture;

use crate::{Config, Signal};

/// Frees disk space.
pub(crate) type DiskReclaimer = Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

impl Config {
    /// For a filesystem with these totals, the free bytes and inodes at which eviction ends.
    pub fn disk_eviction_targets(&self, bytes: u64, inodes: u64) -> (u64, u64) {
        let target = |signal: Signal, capacity: u64| {
            let [hard, soft, reclaim] =
                [&self.eviction_hard, &self.eviction_soft, &self.eviction_minimum_reclaim]
                    .map(|all| all.get(&signal).map_or(0, |threshold| threshold.of(capacity)));
            match hard.max(soft) {
                0 => 0,
                threshold => threshold.saturating_add(reclaim),
            }
        };
        (
            target(Signal::NodeFsAvailable, bytes).max(target(Signal::ImageFsAvailable, bytes)),
            target(Signal::NodeFsInodesFree, inodes).max(target(Signal::ImageFsInodesFree, inodes)),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_target_is_15_percent_by_default_and_nothing_without_eviction() {
        let mut config = Config::new("n".to_owned(), Vec::new());
        assert_eq!(config.disk_eviction_targets(1000, 0), (150, 0));
        config.eviction_hard.clear();
        assert_eq!(config.disk_eviction_targets(1000, 1000), (0, 0));
    }
}
