//! Slows or stops evictions when much of a zone is not ready, which is more often the network's fault than the nodes'.
//!
//! Upstream: `ComputeZoneState` and `ReducedQPSFunc` in `pkg/controller/nodelifecycle`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use super::NodeLifecycleConfig;

/// A node with this label does not count towards the health of its zone or the cluster. Its pods are still evicted.
pub(super) const EXCLUDE_DISRUPTION: &str = "node.kubernetes.io/exclude-disruption";
/// The labels of region and zone. As upstream, the deprecated one of each comes first.
const LABELS: [[&str; 2]; 2] = [
    ["failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"],
    ["failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"],
];
/// How long a zone's last eviction is remembered, which bounds the interval between two.
const MAX_INTERVAL: Duration = Duration::from_secs(24 * 3600);

/// The region and zone of a node with these labels. Upstream: `GetZoneKey`.
pub(super) fn key<'a>(label: impl Fn(&'static str) -> Option<&'a str>) -> [&'a str; 2] {
    LABELS.map(|names| names.into_iter().find_map(&label).unwrap_or_default())
}

/// The least time between two NoExecute taints in a zone of so many nodes; `None` if it gets none. The pods of a
/// zone that is down altogether move to the others as usual.
pub(super) fn eviction_interval(
    config: &NodeLifecycleConfig,
    nodes: usize,
    not_ready: usize,
) -> Option<Duration> {
    let is_partial_disruption =
        (3..nodes).contains(&not_ready) && not_ready as f64 / nodes as f64 >= config.unhealthy_zone_threshold;
    let rate = match is_partial_disruption {
        true if nodes > config.large_cluster_size_threshold => config.secondary_eviction_rate,
        true => return None,
        false => config.eviction_rate,
    };
    Duration::try_from_secs_f64(rate.recip()).ok()
}

#[derive(Clone, Copy, Default)]
pub(super) struct NodeCount {
    pub(super) nodes: usize,
    pub(super) ready: usize,
}

/// The nodes that count towards the health of each zone and of the cluster.
#[derive(Default)]
pub(super) struct ZoneStates {
    /// The zone of each, and whether it is ready.
    nodes: HashMap<String, ([String; 2], bool)>,
    zones: HashMap<[String; 2], NodeCount>,
    ready: usize,
}

impl ZoneStates {
    pub(super) fn set(&mut self, node: &str, zone: [&str; 2], is_ready: bool) {
        self.remove(node);
        let zone = zone.map(str::to_owned);
        let count = self.zones.entry(zone.clone()).or_default();
        count.nodes += 1;
        count.ready += usize::from(is_ready);
        self.ready += usize::from(is_ready);
        self.nodes.insert(node.to_owned(), (zone, is_ready));
    }

    pub(super) fn remove(&mut self, node: &str) {
        let Some((zone, was_ready)) = self.nodes.remove(node) else { return };
        self.ready -= usize::from(was_ready);
        if let Some(NodeCount { nodes, ready }) = self.zones.remove(&zone).filter(|count| count.nodes > 1) {
            self.zones.insert(zone, NodeCount { nodes: nodes - 1, ready: ready - usize::from(was_ready) });
        }
    }

    /// The counts of the cluster and of a zone, given that one node is not ready.
    pub(super) fn counts(&self, zone: [&str; 2], not_ready: &str) -> (NodeCount, NodeCount) {
        let zone = zone.map(str::to_owned);
        let mut in_cluster = NodeCount { nodes: self.nodes.len(), ready: self.ready };
        let mut in_zone = self.zones.get(&zone).copied().unwrap_or_default();
        if let Some((its_zone, true)) = self.nodes.get(not_ready) {
            in_cluster.ready -= 1;
            in_zone.ready -= usize::from(*its_zone == zone);
        }
        (in_cluster, in_zone)
    }
}

/// When a node of each zone last got its NoExecute taint.
#[derive(Default)]
pub(super) struct EvictionLimiter(HashMap<[String; 2], Instant>);

impl EvictionLimiter {
    /// Takes a zone's turn, or returns the time until it comes.
    pub(super) fn delay(&mut self, zone: [&str; 2], interval: Duration, now: Instant) -> Option<Duration> {
        self.0.retain(|_, last| now - *last < MAX_INTERVAL);
        let zone = zone.map(str::to_owned);
        if let Some(elapsed) = self.0.get(&zone).map(|last| now - *last).filter(|elapsed| *elapsed < interval)
        {
            return Some(interval - elapsed);
        }
        self.0.insert(zone, now);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(config: NodeLifecycleConfig) -> impl Fn((usize, usize)) -> Option<u64> + Copy {
        move |(nodes, not_ready)| eviction_interval(&config, nodes, not_ready).map(|time| time.as_secs())
    }

    #[test]
    fn a_partial_disruption_stops_evictions_in_a_small_zone_and_slows_them_in_a_large_one() {
        let seconds = seconds(NodeLifecycleConfig::default());
        assert_eq!([(3, 2), (4, 4), (20, 10)].map(seconds), [Some(10); 3]);
        assert_eq!([(4, 3), (20, 11), (50, 49), (51, 49)].map(seconds), [None, None, None, Some(100)]);
    }

    #[test]
    fn rates_and_thresholds_are_configurable() {
        let config = NodeLifecycleConfig {
            eviction_rate: 0.5,
            secondary_eviction_rate: 0.25,
            large_cluster_size_threshold: 5,
            unhealthy_zone_threshold: 0.8,
            ..Default::default()
        };
        assert_eq!([(4, 3), (5, 4), (6, 5)].map(seconds(config)), [Some(2), None, Some(4)]);
        for eviction_rate in [0.0, -1.0, 1e-300] {
            assert_eq!(seconds(NodeLifecycleConfig { eviction_rate, ..config })((2, 1)), None);
        }
    }

    #[test]
    fn nodes_are_counted_as_they_fail_move_and_go() {
        let mut zones = ZoneStates::default();
        let counts = |zones: &ZoneStates, not_ready: &str| {
            let (cluster, zone) = zones.counts(["", "a"], not_ready);
            [cluster.nodes, cluster.ready, zone.nodes, zone.ready]
        };
        for (node, zone, is_ready) in
            [("1", "a", true), ("2", "a", true), ("2", "a", false), ("3", "b", true)]
        {
            zones.set(node, ["", zone], is_ready);
        }
        assert_eq!(
            ["1", "2", "3"].map(|node| counts(&zones, node)),
            [[3, 1, 2, 0], [3, 2, 2, 1], [3, 1, 2, 1]]
        );
        zones.set("1", ["", "b"], true);
        zones.remove("2");
        assert_eq!((counts(&zones, "2"), zones.zones.len()), ([2, 2, 0, 0], 1));
    }

    #[test]
    fn each_zone_has_a_rate_of_its_own() {
        let (mut limiter, now, interval) =
            (EvictionLimiter::default(), Instant::now(), Duration::from_secs(10));
        assert_eq!(limiter.delay(["", "a"], interval, now), None);
        assert_eq!(limiter.delay(["", "b"], interval, now), None);
        assert_eq!(limiter.delay(["", "a"], interval, now + interval / 2), Some(interval / 2));
        assert_eq!(limiter.delay(["", "a"], interval, now + interval), None);
    }
}
