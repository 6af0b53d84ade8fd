//! Failures that count for their places alone: `spec.backoffLimitPerIndex`.
//!
//! How often a place has failed before stands at its pod. So the last failed one of a place is kept until
//! the next is there.

use std::collections::BTreeMap;

use serde_json::Value;

use super::pause;
use super::pod_failure_policy::{self, Verdict};
use super::tracking::{Tally, Worker};

/// How often the pods before this one have failed.
const FAILURES: &str = "batch.kubernetes.io/job-index-failure-count";
/// How often they have failed without counting.
const IGNORED: &str = "batch.kubernetes.io/job-index-ignored-failure-count";

/// The last failed pod of each place that is to be tried again.
pub(super) struct Places<'a> {
    job: &'a Value,
    last: BTreeMap<u64, &'a Worker>,
}

/// How many failures a place may have; nothing where only all together count.
fn limit(job: &Value) -> Option<i64> {
    job["spec"]["backoffLimitPerIndex"].as_i64()
}

fn number(worker: &Worker, annotation: &str) -> i64 {
    worker.pod.annotation(annotation).and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// All failures before a pod.
fn before(worker: &Worker) -> i64 {
    number(worker, FAILURES).saturating_add(number(worker, IGNORED))
}

/// Whether nothing more is tried at the place of a failed pod.
pub(super) fn is_lost(job: &Value, worker: &Worker) -> bool {
    let Some(limit) = limit(job) else { return false };
    match pod_failure_policy::judge(job, &worker.object) {
        Verdict::FailsPlace => true,
        Verdict::Counts => number(worker, FAILURES) >= limit,
        Verdict::Ignored | Verdict::Fatal(_) => false,
    }
}

impl<'a> Places<'a> {
    /// Nothing where failures do not count by place.
    pub(super) fn of(job: &'a Value, workers: &'a [Worker], tally: &Tally, late: bool) -> Option<Self> {
        limit(job)?;
        let mut last: BTreeMap<u64, &Worker> = BTreeMap::new();
        for worker in workers.iter().filter(|worker| worker.has_failed(late)) {
            let Some(place) = worker.index.filter(|place| !tally.is_settled_at(*place)) else { continue };
            let newest = last.entry(place).or_insert(worker);
            if before(newest) < before(worker) {
                *newest = worker;
            }
        }
        for worker in workers.iter().filter(|worker| worker.pod.is_active()) {
            worker.index.map(|place| last.remove(&place));
        }
        Some(Self { job, last })
    }

    /// Whether a pod still tells what the next one has to know.
    pub(super) fn needs(&self, worker: &Worker) -> bool {
        let last = worker.index.and_then(|index| self.last.get(&index));
        last.is_some_and(|last| last.pod.uid() == worker.pod.uid())
    }

    /// When the next pod of a place may begin.
    pub(super) fn due(&self, place: u64) -> Option<i64> {
        let last = self.last.get(&place)?;
        Some(last.ended_at() + pause(before(last).saturating_add(1)))
    }

    /// Tells the next pod of a place how often those before it have failed.
    pub(super) fn mark(&self, place: u64, annotations: &mut Value) {
        let (mut failures, mut ignored) = (0_i64, 0_i64);
        if let Some(last) = self.last.get(&place) {
            (failures, ignored) = (number(last, FAILURES), number(last, IGNORED));
            match pod_failure_policy::judge(self.job, &last.object) {
                Verdict::Ignored => ignored = ignored.saturating_add(1),
                _ => failures = failures.saturating_add(1),
            }
        }
        annotations[FAILURES] = failures.to_string().into();
        if ignored > 0 {
            annotations[IGNORED] = ignored.to_string().into();
        }
    }
}
