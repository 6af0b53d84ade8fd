//! The settings of the node lifecycle controller.
//!
//! Upstream: `NodeLifecycleControllerConfiguration`.

use std::time::Duration;

/// When a node counts as lost, and how fast pods leave lost nodes; the defaults are upstream's.
#[derive(Debug, Clone, Copy, PartialEq)]
#[non_exhaustive]
pub struct NodeLifecycleConfig {
    /// The interval between checks of the heartbeats. At least 100 ms counts.
    pub monitor_period: Duration,
    /// How long a node may be without a heartbeat before it becomes Unknown.
    pub monitor_grace_period: Duration,
    /// The same for a node that has never posted its status.
    pub startup_grace_period: Duration,
    /// Nodes a second that get a NoExecute taint, in each zone; none at 0.
    pub eviction_rate: f64,
    /// The same in a large zone that is unhealthy.
    pub secondary_eviction_rate: f64,
    /// A zone with more nodes is large.
    pub large_cluster_size_threshold: usize,
    /// A zone is unhealthy when this fraction of its nodes, and at least three, are not ready.
    pub unhealthy_zone_threshold: f64,
}

impl Default for NodeLifecycleConfig {
    fn default() -> NodeLifecycleConfig {
        NodeLifecycleConfig {
            monitor_period: Duration::from_secs(5),
            monitor_grace_period: Duration::from_secs(50),
            startup_grace_period: Duration::from_secs(60),
            eviction_rate: 0.1,
            secondary_eviction_rate: 0.01,
            large_cluster_size_threshold: 50,
            unhealthy_zone_threshold: 0.55,
        }
    }
}
