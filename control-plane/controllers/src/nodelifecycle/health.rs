//! Decides which nodes have missed their heartbeats. Time counts against a node only while this controller could have
//! seen one: not while its process was frozen or the datastore was unavailable.
//!
//! Upstream: `nodeHealthMap` and `tryUpdateNodeHealth` in `pkg/controller/nodelifecycle`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::NodeLifecycleConfig;

const MIN_MONITOR_PERIOD: Duration = Duration::from_millis(100);
/// A check that is this late shows an outage of the control plane.
const OUTAGE: Duration = Duration::from_secs(1);

/// The heartbeats of all nodes, by their names.
pub(super) struct NodeHealthMap {
    config: NodeLifecycleConfig,
    nodes: HashMap<String, NodeHealth>,
    last_check: Instant,
}

struct NodeHealth {
    /// The start of its grace period.
    since: Instant,
    state: State,
    has_status: bool,
    /// The newest resourceVersion of its Lease that was seen.
    lease_revision: i64,
}

#[derive(PartialEq, Eq)]
enum State {
    Alive,
    /// An outage has restarted its grace period. Further ones only pause it, or they could hide a dead node forever.
    Restarted,
    Expired,
}

impl NodeHealthMap {
    pub(super) fn new(config: NodeLifecycleConfig, now: Instant) -> NodeHealthMap {
        NodeHealthMap { config, nodes: HashMap::new(), last_check: now }
    }

    pub(super) fn monitor_period(&self) -> Duration {
        self.config.monitor_period.max(MIN_MONITOR_PERIOD)
    }

    fn restart(&mut self, node: &str, now: Instant) -> &mut NodeHealth {
        let new = NodeHealth { since: now, state: State::Alive, has_status: false, lease_revision: 0 };
        let health = self.nodes.entry(node.to_owned()).or_insert(new);
        (health.since, health.state) = (now, State::Alive);
        health
    }

    /// Records a new node, or a heartbeat in its status.
    pub(super) fn observe_status(&mut self, node: &str, has_status: bool, now: Instant) {
        self.restart(node, now).has_status = has_status;
    }

    /// Records a node's Lease, which is a heartbeat unless it was seen before.
    pub(super) fn observe_lease(&mut self, node: &str, revision: i64, now: Instant) {
        if self.nodes.get(node).is_none_or(|health| health.lease_revision < revision) {
            self.restart(node, now).lease_revision = revision;
        }
    }

    pub(super) fn observe_heartbeat(&mut self, node: &str, now: Instant) {
        self.restart(node, now);
    }

    pub(super) fn remove(&mut self, node: &str) {
        self.nodes.remove(node);
    }

    pub(super) fn is_expired(&self, node: &str) -> bool {
        self.nodes.get(node).is_some_and(|health| health.state == State::Expired)
    }

    /// Returns the nodes whose grace period has just ended. It is due each monitor period, once the datastore has
    /// answered a read.
    pub(super) fn check(&mut self, now: Instant) -> Vec<String> {
        let late = now.duration_since(self.last_check).saturating_sub(self.monitor_period());
        self.last_check = now;
        let mut expired = Vec::new();
        for (name, health) in &mut self.nodes {
            match health.state {
                State::Expired => continue,
                _ if late < OUTAGE => {}
                // Its kubelet needs time to reconnect and retry.
                State::Alive => (health.since, health.state) = (now, State::Restarted),
                State::Restarted => health.since += late,
            }
            let grace_period = match health.has_status {
                true => self.config.monitor_grace_period,
                false => self.config.startup_grace_period,
            };
            if now.duration_since(health.since) >= grace_period {
                health.state = State::Expired;
                expired.push(name.clone());
            }
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second at which a silent node expires, with checks at these seconds.
    fn expiry(has_status: bool, mut checks: impl Iterator<Item = u64>) -> Option<u64> {
        let start = Instant::now();
        let mut map = NodeHealthMap::new(NodeLifecycleConfig::default(), start);
        map.observe_status("n", has_status, start);
        checks.find(|second| map.check(start + Duration::from_secs(*second)) == ["n"])
    }

    #[test]
    fn a_node_without_a_status_has_the_startup_grace_period() {
        assert_eq!(expiry(true, (5..999).step_by(5)), Some(50));
        assert_eq!(expiry(false, (5..999).step_by(5)), Some(60));
    }

    #[test]
    fn an_outage_restarts_the_grace_period_and_repeated_ones_hide_no_dead_node() {
        assert_eq!(expiry(true, (5..=45).step_by(5).chain((58..999).step_by(5))), Some(108));
        assert_eq!(expiry(true, (10..999).step_by(10)), Some(110));
    }

    #[test]
    fn only_a_newer_lease_revives_a_node() {
        let now = Instant::now();
        let config = NodeLifecycleConfig { startup_grace_period: Duration::ZERO, ..Default::default() };
        let mut map = NodeHealthMap::new(config, now);
        map.observe_lease("n", 7, now);
        assert_eq!(map.check(now), ["n"]);
        map.observe_lease("n", 7, now);
        assert!(map.is_expired("n") && map.check(now).is_empty());
        map.observe_lease("n", 8, now);
        assert!(!map.is_expired("n"));
    }
}
