//! Pods that wait for a node: the most important first; those that found none again when
//! something has changed, and not too often.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::wish::Wish;
use crate::metrics;

/// Pauses after the first and after many failures.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Whoever found no node is looked at again after so long, whatever has changed.
const REST: Duration = Duration::from_secs(300);

type Place = (Reverse<i64>, u64);

/// Pods that wait.
#[derive(Debug, Default)]
pub(super) struct Pending {
    /// With how often each has found no node.
    ready: BTreeMap<Place, (Arc<Wish>, u32)>,
    places: HashMap<String, Place>,
    /// Those that found no node: how often, until when they rest, and whether anything changed.
    resting: HashMap<String, Rest>,
    /// When each of those may try again.
    timers: BTreeSet<(Instant, String)>,
    count: u64,
}

#[derive(Debug)]
struct Rest {
    pod: Arc<Wish>,
    until: Instant,
    failures: u32,
    /// It may try again when its pause is over.
    hopes: bool,
}

impl Rest {
    fn timer(&self) -> (Instant, String) {
        (if self.hopes { self.until } else { self.until + REST }, self.pod.uid.clone())
    }
}

impl Pending {
    /// Adds a pod that is new or has changed.
    pub(super) fn add(&mut self, pod: Arc<Wish>) {
        self.remove(&pod.uid);
        self.activate(pod, 0);
    }

    fn activate(&mut self, pod: Arc<Wish>, failures: u32) {
        self.count += 1;
        let place = (Reverse(pod.priority), self.count);
        self.places.insert(pod.uid.clone(), place);
        self.ready.insert(place, (pod, failures));
    }

    pub(super) fn remove(&mut self, uid: &str) {
        if let Some(place) = self.places.remove(uid) {
            self.ready.remove(&place);
        }
        if let Some(rest) = self.resting.remove(uid) {
            self.timers.remove(&rest.timer());
        }
    }

    /// The next pod, and how often it has found no node.
    pub(super) fn next(&mut self) -> Option<(Arc<Wish>, u32)> {
        let (_, (pod, failures)) = self.ready.pop_first()?;
        self.places.remove(&pod.uid);
        Some((pod, failures))
    }

    /// A pod has found no node, for the next time. One that was promised a place needs no pause.
    pub(super) fn rest(&mut self, pod: Arc<Wish>, failures: u32, promised: bool, now: Instant) {
        self.remove(&pod.uid);
        let pause = match promised {
            true => Duration::ZERO,
            false => PAUSES.0.saturating_mul(1 << failures.min(10)).min(PAUSES.1),
        };
        let rest = Rest { until: now + pause, failures: failures.saturating_add(1), hopes: false, pod };
        self.timers.insert(rest.timer());
        self.resting.insert(rest.pod.uid.clone(), rest);
    }

    /// Something has changed: those that found no node may try again, if that can help them.
    pub(super) fn hope(&mut self, helps: impl Fn(&Wish) -> bool) {
        for rest in self.resting.values_mut().filter(|rest| !rest.hopes && helps(&rest.pod)) {
            self.timers.remove(&rest.timer());
            rest.hopes = true;
            self.timers.insert(rest.timer());
        }
    }

    pub(super) fn contains(&self, uid: &str) -> bool {
        self.places.contains_key(uid) || self.resting.contains_key(uid)
    }

    /// When somebody may try again.
    pub(super) fn wakes(&self) -> Option<Instant> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// Makes those ready whose time has come.
    pub(super) fn wake(&mut self, now: Instant) {
        while self.wakes().is_some_and(|time| time <= now) {
            if let Some(rest) = self.timers.pop_first().and_then(|(_, uid)| self.resting.remove(&uid)) {
                self.activate(rest.pod, rest.failures);
            }
        }
    }

    /// Tells how many wait.
    pub(super) fn tell(&self) {
        metrics::pending(self.ready.len(), self.resting.len());
    }

    pub(super) fn is_idle(&self) -> bool {
        self.ready.is_empty()
    }
}
