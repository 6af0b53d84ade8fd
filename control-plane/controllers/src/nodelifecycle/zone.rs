//! Slows or stops evictions when much of a zone is not ready, which is more often the network's fault than the nodes'.
//!
//! Upstream: `ComputeZoneState` and `ReducedQPSFunc` in `pkg/controller/nodelifecycle`.

use std::time::Duration;

use super::EVICTION_INTERVAL;

/// Nodes with the same values of these are in one zone.
pub(super) const LABELS: [&str; 2] = ["topology.kubernetes.io/region", "topology.kubernetes.io/zone"];
/// Upstream: `--unhealthy-zone-threshold`.
const UNHEALTHY_PERCENT: usize = 55;
/// Upstream: `--large-cluster-size-threshold`.
const LARGE_ZONE: usize = 50;
/// Upstream: `--secondary-node-eviction-rate`.
const SECONDARY_EVICTION_INTERVAL: Duration = Duration::from_secs(100);

/// The least time between two NoExecute taints in a zone of so many nodes; `None` if it gets none. The pods of a
/// zone that is down altogether move to the others as usual.
pub(super) fn eviction_interval(nodes: usize, not_ready: usize) -> Option<Duration> {
    let is_partial_disruption =
        (3..nodes).contains(&not_ready) && not_ready * 100 >= nodes * UNHEALTHY_PERCENT;
    match is_partial_disruption {
        true => (nodes > LARGE_ZONE).then_some(SECONDARY_EVICTION_INTERVAL),
        false => Some(EVICTION_INTERVAL),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_disruption_stops_evictions_in_a_small_zone_and_slows_them_in_a_large_one() {
        let seconds = |(nodes, not_ready)| eviction_interval(nodes, not_ready).map(|time| time.as_secs());
        assert_eq!([(3, 2), (4, 4), (20, 10)].map(seconds), [Some(10); 3]);
        assert_eq!([(4, 3), (20, 11), (50, 49), (51, 49)].map(seconds), [None, None, None, Some(100)]);
    }
}
