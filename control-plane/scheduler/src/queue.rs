//! The pending pods, by priority. An unschedulable pod is retried after an event that may help it, with back-off.
//!
//! Upstream: `pkg/scheduler/backend/queue`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::framework::PodInfo;
use crate::metrics;

/// After this long an unschedulable pod is retried even without an event.
const MAX_UNSCHEDULABLE: Duration = Duration::from_secs(300);

/// Priority, then order of arrival. Upstream: the PrioritySort plugin.
type Position = (Reverse<i32>, u64);

/// The delay after a pod's first failed attempt, and up to which it doubles.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodBackoff {
    pub(crate) initial: Duration,
    pub(crate) max: Duration,
}

impl Default for PodBackoff {
    fn default() -> Self {
        PodBackoff { initial: Duration::from_secs(1), max: Duration::from_secs(10) }
    }
}

/// A pending pod. Upstream: `QueuedPodInfo`.
#[derive(Debug, Clone)]
pub(crate) struct QueuedPod {
    pub(crate) pod: Arc<PodInfo>,
    /// Its failed scheduling attempts.
    attempts: u32,
    first_attempt: Option<Instant>,
}

impl QueuedPod {
    pub(crate) fn record_bound(&self) {
        metrics::bound(
            self.attempts.saturating_add(1),
            self.first_attempt.map(|at| at.elapsed()).unwrap_or_default(),
        );
    }
}

#[derive(Debug)]
struct Unschedulable {
    queued: QueuedPod,
    backoff_ends: Instant,
    /// Whether an event may have made it schedulable, so that it only waits for its back-off.
    requeued: bool,
}

impl Unschedulable {
    fn timer(&self) -> (Instant, String) {
        let delay = if self.requeued { Duration::ZERO } else { MAX_UNSCHEDULABLE };
        (self.backoff_ends + delay, self.queued.pod.uid.clone())
    }
}

/// Upstream: `PriorityQueue`.
#[derive(Debug, Default)]
pub(crate) struct SchedulingQueue {
    active: BTreeMap<Position, QueuedPod>,
    /// The positions in `active`, by UID.
    positions: HashMap<String, Position>,
    /// By UID.
    unschedulable: HashMap<String, Unschedulable>,
    /// When each unschedulable pod becomes active.
    timers: BTreeSet<(Instant, String)>,
    sequence: u64,
    backoff: PodBackoff,
}

impl SchedulingQueue {
    pub(crate) fn new(backoff: PodBackoff) -> Self {
        SchedulingQueue { backoff, ..Self::default() }
    }

    /// Adds a pod that is new or has changed.
    pub(crate) fn add(&mut self, pod: Arc<PodInfo>) {
        self.remove(&pod.uid);
        self.activate(QueuedPod { pod, attempts: 0, first_attempt: None });
    }

    fn activate(&mut self, queued: QueuedPod) {
        self.sequence += 1;
        let position = (Reverse(queued.pod.priority), self.sequence);
        self.positions.insert(queued.pod.uid.clone(), position);
        self.active.insert(position, queued);
    }

    pub(crate) fn remove(&mut self, uid: &str) {
        if let Some(position) = self.positions.remove(uid) {
            self.active.remove(&position);
        }
        if let Some(entry) = self.unschedulable.remove(uid) {
            self.timers.remove(&entry.timer());
        }
    }

    /// Takes the next active pod.
    pub(crate) fn pop(&mut self) -> Option<QueuedPod> {
        let (_, mut queued) = self.active.pop_first()?;
        queued.first_attempt.get_or_insert_with(Instant::now);
        self.positions.remove(&queued.pod.uid);
        Some(queued)
    }

    /// Adds a pod after a failed attempt. A nominated pod has no back-off.
    pub(crate) fn add_unschedulable(&mut self, mut queued: QueuedPod, nominated: bool, now: Instant) {
        self.remove(&queued.pod.uid);
        let backoff = match nominated {
            true => Duration::ZERO,
            false => self.backoff.initial.saturating_mul(1 << queued.attempts.min(30)).min(self.backoff.max),
        };
        queued.attempts = queued.attempts.saturating_add(1);
        let entry = Unschedulable { queued, backoff_ends: now + backoff, requeued: false };
        self.timers.insert(entry.timer());
        self.unschedulable.insert(entry.queued.pod.uid.clone(), entry);
    }

    /// Retries, after their back-off, the unschedulable pods that an event may help.
    /// Upstream: `MoveAllToActiveOrBackoffQueue`.
    pub(crate) fn requeue(&mut self, may_help: impl Fn(&PodInfo) -> bool) {
        let entries = self.unschedulable.values_mut().filter(|entry| entry.queued.pod.exceeded.is_none());
        for entry in entries.filter(|entry| !entry.requeued && may_help(&entry.queued.pod)) {
            self.timers.remove(&entry.timer());
            entry.requeued = true;
            self.timers.insert(entry.timer());
        }
    }

    /// Activates an unschedulable pod at once.
    pub(crate) fn skip_backoff(&mut self, uid: &str) {
        if let Some(entry) = self.unschedulable.remove(uid) {
            self.timers.remove(&entry.timer());
            self.activate(entry.queued);
        }
    }

    pub(crate) fn contains(&self, uid: &str) -> bool {
        self.positions.contains_key(uid) || self.unschedulable.contains_key(uid)
    }

    pub(crate) fn has_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// When the next unschedulable pod becomes active.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.timers.first().map(|(time, _)| *time)
    }

    /// Activates the pods whose timers have expired.
    pub(crate) fn flush(&mut self, now: Instant) {
        while self.next_deadline().is_some_and(|time| time <= now) {
            if let Some(entry) = self.timers.pop_first().and_then(|(_, uid)| self.unschedulable.remove(&uid))
            {
                self.activate(entry.queued);
            }
        }
    }

    pub(crate) fn update_metrics(&self) {
        metrics::pending(self.active.len(), self.unschedulable.len());
    }
}
