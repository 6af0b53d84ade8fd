//! Heartbeats of a kubelet in the controller's own process, which need no write. Upstream has no counterpart.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::health::NodeHealthMap;

/// A channel to the node lifecycle controller, whenever that runs in this process.
#[derive(Clone, Default)]
pub struct LocalHeartbeats(Arc<Mutex<Weak<Mutex<NodeHealthMap>>>>);

impl LocalHeartbeats {
    /// Counts as a renewal of the node's Lease; returns false if the controller does not run here.
    pub fn send(&self, node: &str) -> bool {
        let Some(health) = self.0.lock().upgrade() else { return false };
        health.lock().observe_heartbeat(node, Instant::now());
        true
    }

    pub(super) fn connect(&self, health: &Arc<Mutex<NodeHealthMap>>) {
        *self.0.lock() = Arc::downgrade(health);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeLifecycleConfig;

    #[test]
    fn a_heartbeat_counts_only_while_the_controller_runs() {
        let (now, heartbeats) = (Instant::now(), LocalHeartbeats::default());
        let config =
            NodeLifecycleConfig { monitor_grace_period: std::time::Duration::ZERO, ..Default::default() };
        let health = Arc::new(Mutex::new(NodeHealthMap::new(config, now)));
        health.lock().observe_status("n", true, now);
        assert_eq!(health.lock().check(now), ["n"]);
        assert!(!heartbeats.send("n"));
        heartbeats.connect(&health);
        assert!(heartbeats.send("n") && !health.lock().is_expired("n"));
        drop(health);
        assert!(!heartbeats.send("n"));
    }
}
