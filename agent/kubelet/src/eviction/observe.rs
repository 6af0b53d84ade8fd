//! From the node's levels to its pressure conditions, and to the threshold that calls for an eviction.
//!
//! Upstream: `pkg/kubelet/eviction/helpers.go`.

use std::collections::BTreeMap;

use skiff_cgroups::Limits;
use skiff_stats::{Level, NodeResources};
use tokio::time::Instant;

use crate::state::Pressure;
use crate::{Config, Signal, Threshold};

/// A threshold that is met.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Breach {
    pub(super) signal: Signal,
    pub(super) threshold: u64,
    pub(super) available: u64,
    pub(super) soft: bool,
}

#[derive(Default)]
pub(super) struct Observer {
    /// When a threshold of a signal was last met.
    last_met: BTreeMap<Signal, Instant>,
    /// Since when a soft threshold has been met without a break.
    soft_since: BTreeMap<Signal, Instant>,
    /// The thresholds that called for an eviction last time. They hold until the minimum is reclaimed.
    reclaiming: Vec<Breach>,
}

impl Observer {
    /// Of several thresholds that call for an eviction, that of memory comes first.
    pub(super) fn observe(
        &mut self,
        config: &Config,
        pods: &Limits,
        resources: &NodeResources,
        now: Instant,
    ) -> (Pressure, Option<Breach>) {
        let met = |thresholds: &BTreeMap<Signal, Threshold>, soft: bool| -> Vec<Breach> {
            let levels = thresholds.iter().filter_map(|(signal, threshold)| {
                let level = level(*signal, pods, resources);
                let threshold = if level.capacity == 0 { 0 } else { threshold.of(level.capacity) };
                let is_reclaiming =
                    self.reclaiming.iter().any(|last| last.signal == *signal && last.soft == soft);
                let reclaim = config.eviction_minimum_reclaim.get(signal).filter(|_| is_reclaiming);
                let target =
                    threshold.saturating_add(reclaim.map_or(0, |reclaim| reclaim.of(level.capacity)));
                (level.available < target).then_some(Breach {
                    signal: *signal,
                    threshold,
                    available: level.available,
                    soft,
                })
            });
            levels.collect()
        };
        let (hard, mut soft) = (met(&config.eviction_hard, false), met(&config.eviction_soft, true));
        self.last_met.retain(|_, at| now - *at < config.eviction_pressure_transition_period);
        self.last_met.extend(hard.iter().chain(&soft).map(|breach| (breach.signal, now)));
        self.soft_since.retain(|signal, _| soft.iter().any(|breach| breach.signal == *signal));
        soft.retain(|Breach { signal, .. }| {
            let since = *self.soft_since.entry(*signal).or_insert(now);
            config.eviction_soft_grace_period.get(signal).is_some_and(|grace| now - since >= *grace)
        });
        let mut pressure = Pressure::default();
        for signal in self.last_met.keys() {
            match signal {
                Signal::MemoryAvailable => pressure.memory = true,
                Signal::PidAvailable => pressure.pids = true,
                _ => pressure.disk = true,
            }
        }
        self.reclaiming = [hard, soft].concat();
        (pressure, self.reclaiming.iter().copied().min_by_key(|breach| (breach.signal, breach.soft)))
    }
}

fn level(signal: Signal, pods: &Limits, resources: &NodeResources) -> Level {
    match signal {
        Signal::MemoryAvailable => {
            // Pods run out of their own cgroup first where memory is reserved.
            let limit = pods.memory.map_or(u64::MAX, i64::cast_unsigned);
            let available =
                resources.memory.available.min(limit.saturating_sub(resources.allocatable_working_set));
            Level { available, ..resources.memory }
        }
        Signal::NodeFsAvailable => resources.node_fs.bytes,
        Signal::NodeFsInodesFree => resources.node_fs.inodes,
        Signal::ImageFsAvailable => resources.image_fs.bytes,
        Signal::ImageFsInodesFree => resources.image_fs.inodes,
        Signal::PidAvailable => resources.pids,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn by_default_eviction_begins_below_5_percent_of_the_disk_and_ends_at_15() {
        let (config, mut observer) = (Config::new("n".to_owned(), Vec::new()), Observer::default());
        let mut resources =
            NodeResources { memory: Level { capacity: 1 << 30, available: 1 }, ..Default::default() };
        let evicts = [12, 5, 4, 14, 15, 6].map(|available| {
            resources.node_fs.bytes = Level { capacity: 100, available };
            resources.image_fs.bytes = resources.node_fs.bytes;
            observer.observe(&config, &Limits::default(), &resources, Instant::now()).1.is_some()
        });
        assert_eq!(evicts, [false, false, true, true, false, false]);
    }

    #[test]
    fn a_soft_threshold_evicts_after_its_grace_period_and_pressure_outlasts_it() {
        let mut config = Config::new("n".to_owned(), Vec::new());
        for flag in [
            "eviction-hard=memory.available<100Mi",
            "eviction-soft=memory.available<1Gi",
            "eviction-soft-grace-period=memory.available=1m",
        ] {
            config.set_flag(flag).unwrap();
        }
        let (mut observer, start) = (Observer::default(), Instant::now());
        for (second, mib, under_pressure, soft) in [
            (0, 2000, false, None),
            (10, 500, true, None),
            (60, 2000, true, None),
            (80, 500, true, None),
            (140, 500, true, Some(true)),
            (150, 99, true, Some(false)),
            (449, 2000, true, None),
            (450, 2000, false, None),
        ] {
            let resources = NodeResources {
                memory: Level { capacity: 4 << 30, available: mib << 20 },
                ..Default::default()
            };
            let (pressure, breach) = observer.observe(
                &config,
                &Limits::default(),
                &resources,
                start + Duration::from_secs(second),
            );
            assert_eq!(pressure, Pressure { memory: under_pressure, ..Pressure::default() }, "{second}");
            assert_eq!(breach.map(|breach| breach.soft), soft, "{second}");
        }
    }
}
