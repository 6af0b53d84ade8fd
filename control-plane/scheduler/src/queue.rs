//! The pending pods, by priority. An unschedulable pod is retried after an event that may help it: at the end
//! of its back-off, or earlier if no other pod is active.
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
/// The least time between two attempts that come before the end of their back-offs.
const EARLY_INTERVAL: Duration = Duration::from_millis(10);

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

/// What keeps a pod from being scheduled, and so which events may help it. Upstream: `UnschedulablePlugins`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    /// The nodes themselves, whatever runs on them.
    Nodes,
    /// Other pods, or what they hold.
    Pods,
    /// The pods on its nominated node. It has no back-off after an event.
    Victims,
    /// No event shortens its wait.
    Error,
}

#[derive(Debug)]
struct Unschedulable {
    queued: QueuedPod,
    obstacle: Obstacle,
    position: Position,
    backoff_ends: Instant,
    /// Whether it only waits for its back-off.
    requeued: bool,
    /// Whether it may be tried before that ends.
    is_early: bool,
}

impl Unschedulable {
    fn requeue(&mut self, timers: &mut BTreeSet<(Instant, String)>) {
        if !self.requeued {
            timers.remove(&self.timer());
            self.requeued = true;
            timers.insert(self.timer());
        }
    }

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
    /// The UIDs of those that an event may have helped. Upstream: `backoffQ`.
    early: BTreeMap<Position, String>,
    /// None of them is tried before this.
    next_early: Option<Instant>,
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
        self.take_unschedulable(uid);
    }

    fn take_unschedulable(&mut self, uid: &str) -> Option<QueuedPod> {
        let entry = self.unschedulable.remove(uid)?;
        self.timers.remove(&entry.timer());
        self.early.remove(&entry.position);
        Some(entry.queued)
    }

    /// Takes the next active pod.
    pub(crate) fn pop(&mut self) -> Option<QueuedPod> {
        let (_, mut queued) = self.active.pop_first()?;
        queued.first_attempt.get_or_insert_with(Instant::now);
        self.positions.remove(&queued.pod.uid);
        Some(queued)
    }

    /// Adds a pod after a failed attempt.
    pub(crate) fn add_unschedulable(&mut self, mut queued: QueuedPod, obstacle: Obstacle, now: Instant) {
        self.remove(&queued.pod.uid);
        let backoff = self.backoff.initial.saturating_mul(1 << queued.attempts.min(30)).min(self.backoff.max);
        queued.attempts = queued.attempts.saturating_add(1);
        self.sequence += 1;
        self.next_early.get_or_insert(now);
        let position = (Reverse(queued.pod.priority), self.sequence);
        let entry = Unschedulable {
            queued,
            obstacle,
            position,
            backoff_ends: now + backoff,
            requeued: false,
            is_early: false,
        };
        self.timers.insert(entry.timer());
        self.unschedulable.insert(entry.queued.pod.uid.clone(), entry);
    }

    /// Retries the unschedulable pods that an event may help.
    pub(crate) fn requeue(&mut self, may_help: impl Fn(&PodInfo) -> bool) {
        self.requeue_entries(|entry| may_help(&entry.queued.pod));
    }

    /// Retries those that may fit now that another pod has gone or changed.
    pub(crate) fn requeue_for_room(&mut self) {
        self.requeue_entries(|entry| entry.obstacle != Obstacle::Nodes);
    }

    /// Upstream: `MoveAllToActiveOrBackoffQueue`.
    fn requeue_entries(&mut self, may_help: impl Fn(&Unschedulable) -> bool) {
        let mut nominated = Vec::new();
        for (uid, entry) in
            self.unschedulable.iter_mut().filter(|(_, entry)| !entry.is_early && may_help(entry))
        {
            match entry.obstacle {
                Obstacle::Error => {}
                Obstacle::Victims => nominated.push(uid.clone()),
                Obstacle::Nodes | Obstacle::Pods => {
                    entry.requeue(&mut self.timers);
                    entry.is_early = true;
                    self.early.insert(entry.position, uid.clone());
                }
            }
        }
        nominated.iter().for_each(|uid| self.skip_backoff(uid));
    }

    /// Retries an unschedulable pod at the end of its back-off, even without an event.
    pub(crate) fn retry(&mut self, uid: &str) {
        if let Some(entry) = self.unschedulable.get_mut(uid) {
            entry.requeue(&mut self.timers);
        }
    }

    /// Activates an unschedulable pod at once.
    pub(crate) fn skip_backoff(&mut self, uid: &str) {
        if let Some(queued) = self.take_unschedulable(uid) {
            self.activate(queued);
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
        self.timers.first().map(|(time, _)| *time).into_iter().chain(self.early_deadline()).min()
    }

    fn early_deadline(&self) -> Option<Instant> {
        self.next_early.filter(|_| !self.early.is_empty() && !self.has_active())
    }

    /// Activates the pods whose timers have expired, or else one that is in its back-off.
    pub(crate) fn flush(&mut self, now: Instant) {
        while self.timers.first().is_some_and(|(time, _)| *time <= now)
            && let Some((_, uid)) = self.timers.pop_first()
        {
            self.skip_backoff(&uid);
        }
        if self.early_deadline().is_some_and(|time| time <= now)
            && let Some((_, uid)) = self.early.pop_first()
        {
            self.next_early = Some(now + EARLY_INTERVAL);
            self.skip_backoff(&uid);
        }
    }

    pub(crate) fn update_metrics(&self) {
        metrics::pending(self.active.len(), self.unschedulable.len());
    }
}
