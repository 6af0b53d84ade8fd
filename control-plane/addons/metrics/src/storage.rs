//! Keeps the recent points of one node and its containers, and computes CPU rates from them.
//!
//! Upstream: `pkg/storage` of metrics-server, which has two points of each, a fixed interval apart.

use std::collections::{BTreeMap, VecDeque};

use skiff_kube::ObjectKey;
use skiff_kube::jiff::Timestamp;

use crate::decode::{Batch, Point};

/// The window of a rate where scrapes are frequent enough: the resolution that metrics-server is deployed with.
const WINDOW_MILLIS: i64 = 15_000;
/// A rate over less time is mostly noise, and one over more says little about the present.
const MIN_WINDOW_MILLIS: i64 = 500;
const MAX_WINDOW_MILLIS: i64 = 75_000;
/// More points than this fit into a window only if a node's clock is slow.
const MAX_POINTS: usize = 16;

/// What a node or a container uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Usage {
    /// The end of the window.
    pub(crate) timestamp: Timestamp,
    pub(crate) window_millis: i64,
    pub(crate) nano_cores: u64,
    pub(crate) memory_bytes: u64,
}

/// Points of one run of a counter, oldest first.
#[derive(Debug, Default)]
struct Series(VecDeque<Point>);

impl Series {
    fn push(&mut self, point: Point) {
        let age = |older: &Point| point.time.saturating_sub(older.time);
        if let Some(last) = self.0.back() {
            let has_restarted = last.start != point.start || last.cpu_nanos > point.cpu_nanos;
            if has_restarted || age(last) < 0 {
                self.0.clear();
            } else if age(last) == 0 {
                // Upstream's kubelet repeats a sample until cAdvisor has taken the next.
                self.0.pop_back();
            }
        }
        self.0.retain(|older| age(older) <= MAX_WINDOW_MILLIS);
        while self.0.len() >= MAX_POINTS || self.0.get(1).is_some_and(|second| age(second) >= WINDOW_MILLIS) {
            self.0.pop_front();
        }
        self.0.push_back(point);
    }

    fn usage(&self) -> Option<Usage> {
        let (first, last) = (self.0.front()?, self.0.back()?);
        let window_millis =
            last.time.checked_sub(first.time).filter(|window| *window >= MIN_WINDOW_MILLIS)?;
        let rate =
            i128::from(last.cpu_nanos.checked_sub(first.cpu_nanos)?) * 1000 / i128::from(window_millis);
        Some(Usage {
            timestamp: Timestamp::from_millisecond(last.time).ok()?,
            window_millis,
            nano_cores: rate.try_into().ok()?,
            memory_bytes: last.memory_bytes,
        })
    }
}

/// The series of a node, and of the containers in its last scrape.
#[derive(Debug, Default)]
pub(crate) struct Storage {
    node: Series,
    pods: BTreeMap<ObjectKey, BTreeMap<String, Series>>,
}

impl Storage {
    pub(crate) fn store(&mut self, batch: Batch) {
        self.node.push(batch.node);
        let mut previous = std::mem::take(&mut self.pods);
        for (key, points) in batch.pods {
            let mut previous = previous.remove(&key).unwrap_or_default();
            let containers = points.into_iter().map(|(name, point)| {
                let mut series = previous.remove(&name).unwrap_or_default();
                series.push(point);
                (name, series)
            });
            self.pods.insert(key, containers.collect());
        }
    }

    /// Whether the node and each container have a rate; otherwise another scrape is needed.
    pub(crate) fn is_complete(&self) -> bool {
        let containers = self.pods.values().flat_map(BTreeMap::values);
        containers.chain([&self.node]).all(|series| series.usage().is_some())
    }

    pub(crate) fn node(&self) -> Option<Usage> {
        self.node.usage()
    }

    /// A pod's containers by name; `None` unless all have a rate, since a partial sum would mislead an autoscaler.
    pub(crate) fn pod(&self, key: &ObjectKey) -> Option<Vec<(String, Usage)>> {
        self.pods.get(key)?.iter().map(|(name, series)| Some((name.clone(), series.usage()?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn point(seconds: i64, start: i64, cpu_seconds: u64) -> Point {
        Point {
            time: seconds * 1000,
            start: Some(start),
            cpu_nanos: cpu_seconds * 1_000_000_000,
            memory_bytes: 1,
        }
    }

    #[test]
    fn a_rate_spans_one_run_of_a_counter_and_about_one_window() {
        let mut series = Series::default();
        let mut push = |seconds, start, cpu_seconds| {
            series.push(point(seconds, start, cpu_seconds));
            series.usage().map(|usage| (usage.window_millis / 1000, usage.nano_cores / 1_000_000))
        };
        assert_eq!(push(100, 0, 50), None);
        assert_eq!(push(101, 0, 52), Some((1, 2000)));
        assert_eq!(push(110, 0, 55), Some((10, 500)));
        assert_eq!(push(110, 0, 55), Some((10, 500)), "a repeated sample");
        assert_eq!(push(116, 0, 55), Some((15, 200)));
        assert_eq!(push(176, 0, 61), Some((60, 100)));
        assert_eq!(push(300, 0, 62), None, "the last point is too old");
        assert_eq!(push(305, 1, 90), None, "a restart, though the counter is higher");
        assert_eq!(push(310, 1, 95), Some((5, 1000)));
        assert_eq!(push(315, 1, 1), None, "the counter was reset");
        assert_eq!(push(200, 1, 2), None, "the clock was set back");
        assert_eq!(push(202, 1, 3), Some((2, 500)));
    }

    #[test]
    fn extreme_points_give_no_rate_and_take_bounded_memory() {
        let mut series = Series::default();
        for time in [i64::MIN, i64::MAX - 1000, i64::MAX].into_iter().chain(0..100) {
            series.push(Point { time, start: None, cpu_nanos: u64::MAX, memory_bytes: u64::MAX });
            assert_eq!(series.usage(), None);
        }
        assert_eq!(series.0.len(), MAX_POINTS);
    }

    #[test]
    fn a_pod_has_metrics_only_while_all_its_containers_have() {
        let (mut storage, key) = (Storage::default(), ObjectKey::new("n", "p"));
        let mut store = |seconds, names: &[&str]| {
            let containers = names.iter().map(|name| ((*name).to_owned(), point(seconds, 0, 1)));
            let pods = (!names.is_empty()).then(|| (key.clone(), containers.collect()));
            storage.store(Batch { node: point(seconds, 0, 1), pods: pods.into_iter().collect() });
            (storage.pod(&key).map(|containers| containers.len()), storage.is_complete())
        };
        assert_eq!(store(1, &["a"]), (None, false));
        assert_eq!(store(2, &["a"]), (Some(1), true));
        assert_eq!(store(3, &["a", "b"]), (None, false));
        assert_eq!(store(4, &["a", "b"]), (Some(2), true));
        assert_eq!(store(5, &[]), (None, true));
    }
}
