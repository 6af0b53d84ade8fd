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
    fn each_zone_has_a_rate_of_its_own() {
        let (mut limiter, now, interval) =
            (EvictionLimiter::default(), Instant::now(), Duration::from_secs(10));
        assert_eq!(limiter.delay(["", "a"], interval, now), None);
        assert_eq!(limiter.delay(["", "b"], interval, now), None);
        assert_eq!(limiter.delay(["", "a"], interval, now + interval / 2), Some(interval / 2));
        assert_eq!(limiter.delay(["", "a"], interval, now + interval), None);
    }
}
