//! What came of a job's pods, each counted once: a pod is noted in the status before it may go,
//! and counted for good when it has gone.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use skiff_apiserver::object;

use super::backoff;
use super::indexes::Indexes;
use super::pod_failure_policy::{self, Verdict};
use crate::pod::Pod;

/// Keeps a pod until it is noted.
pub(super) const TRACKING: &str = "batch.kubernetes.io/job-tracking";
/// The place of a pod among those of its job.
pub(super) const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// A pod of a job.
#[derive(Debug, Clone)]
pub(super) struct Worker {
    pub(super) pod: Pod,
    pub(super) object: Value,
    /// The job has not let it go yet.
    pub(super) tracked: bool,
    pub(super) index: Option<u64>,
}

/// How a pod has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Succeeded,
    Failed,
}

impl Worker {
    pub(super) fn new(pod: Pod, object: Value) -> Worker {
        let tracked = object::finalizers(&object).iter().any(|finalizer| finalizer == TRACKING);
        let index = pod.annotation(INDEX).and_then(|index| index.parse().ok());
        Worker { pod, object, tracked, index }
    }

    /// `late` says that one that is being deleted counts only when it has failed.
    pub(super) fn end(&self, late: bool) -> Option<End> {
        match self.pod.phase() {
            "Succeeded" => Some(End::Succeeded),
            "Failed" => Some(End::Failed),
            _ if self.pod.is_deleting() && !late => Some(End::Failed),
            _ => None,
        }
    }

    pub(super) fn has_failed(&self, late: bool) -> bool {
        self.end(late) == Some(End::Failed)
    }

    /// When its last container ended, in seconds since 1970.
    pub(super) fn ended_at(&self) -> i64 {
        let containers = self.object["status"]["containerStatuses"].as_array().into_iter().flatten();
        let times = containers.filter_map(|one| object::time(one, "state.terminated.finishedAt"));
        let deleted = || object::time(&self.object, "metadata.deletionTimestamp");
        times.max().or_else(deleted).unwrap_or_else(|| self.pod.created())
    }
}

/// What came of all pods so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub(super) succeeded: i64,
    pub(super) failed: i64,
    /// Noted, and not counted for good.
    succeeding: BTreeSet<String>,
    failing: BTreeSet<String>,
    /// The places that are done, where places count.
    pub(super) done: Option<Indexes>,
    /// The places that have failed for good, where failures count by place.
    pub(super) lost: Option<Indexes>,
}

fn uids(list: &Value) -> BTreeSet<String> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn completions(job: &Value) -> u64 {
    job["spec"]["completions"].as_u64().unwrap_or(0)
}

impl Tally {
    pub(super) fn read(job: &Value) -> Tally {
        let status = &job["status"];
        let count = |field: &str| status[field].as_i64().unwrap_or(0);
        let indexed = job["spec"]["completionMode"] == "Indexed";
        let indexes = |field| Indexes::parse(object::text(status, field), completions(job));
        Tally {
            succeeded: count("succeeded"),
            failed: count("failed"),
            succeeding: uids(&status["uncountedTerminatedPods"]["succeeded"]),
            failing: uids(&status["uncountedTerminatedPods"]["failed"]),
            done: indexed.then(|| indexes("completedIndexes")),
            lost: job["spec"]["backoffLimitPerIndex"].is_i64().then(|| indexes("failedIndexes")),
        }
    }

    /// Takes over what has become of a job's pods.
    pub(super) fn update(&mut self, job: &Value, workers: &[Worker], late: bool) {
        let ignored = |worker: &Worker| pod_failure_policy::judge(job, &worker.object) == Verdict::Ignored;
        let held: BTreeSet<&str> =
            workers.iter().filter(|worker| worker.tracked).map(|worker| worker.pod.uid()).collect();
        let is_held = |uid: &String| held.contains(uid.as_str());
        let (succeeded, failed) = (self.succeeding.len(), self.failing.len());
        self.succeeding.retain(is_held);
        self.failing.retain(is_held);
        self.succeeded += (succeeded - self.succeeding.len()) as i64;
        self.failed += (failed - self.failing.len()) as i64;
        let index = |worker: &Worker| worker.index.filter(|index| *index < completions(job));
        let mut completed = Vec::new();
        for worker in workers.iter().filter(|worker| worker.tracked) {
            let uid = worker.pod.uid().to_owned();
            match worker.end(late) {
                Some(End::Succeeded) if self.done.is_some() => completed.extend(index(worker)),
                Some(End::Succeeded) => drop(self.succeeding.insert(uid)),
                Some(End::Failed) if !ignored(worker) => drop(self.failing.insert(uid)),
                _ => {}
            }
        }
        let Some(done) = &mut self.done else { return };
        *done = done.union(&completed.into_iter().collect());
        self.succeeded = done.len() as i64;
        if let Some(lost) = &mut self.lost {
            let failed =
                workers.iter().filter(|worker| worker.has_failed(late) && backoff::is_lost(job, worker));
            *lost = lost.union(&failed.filter_map(index).collect()).difference(done);
        }
    }

    /// The indexes that are neither settled nor `taken`; `None` for a Job without indexes.
    pub(super) fn pending(&self, job: &Value, taken: &Indexes) -> Option<Indexes> {
        let unavailable =
            self.lost.iter().fold(self.done.as_ref()?.union(taken), |all, lost| all.union(lost));
        Some(unavailable.complement(completions(job)))
    }

    /// Whether a place is done, or has failed for good.
    pub(super) fn is_settled_at(&self, place: u64) -> bool {
        [&self.done, &self.lost].into_iter().flatten().any(|places| places.contains(place))
    }

    /// Places that have failed for good.
    pub(super) fn all_lost(&self) -> i64 {
        self.lost.as_ref().map_or(0, |lost| lost.len() as i64)
    }

    pub(super) fn all_succeeded(&self) -> i64 {
        self.succeeded + self.succeeding.len() as i64
    }

    pub(super) fn all_failed(&self) -> i64 {
        self.failed + self.failing.len() as i64
    }

    /// Everything is counted for good.
    pub(super) fn is_settled(&self) -> bool {
        self.succeeding.is_empty() && self.failing.is_empty()
    }

    pub(super) fn write(&self, status: &mut Value) {
        status["succeeded"] = self.succeeded.into();
        status["failed"] = self.failed.into();
        let mut uncounted = json!({});
        for (field, uids) in [("succeeded", &self.succeeding), ("failed", &self.failing)] {
            if !uids.is_empty() {
                uncounted[field] = json!(uids);
            }
        }
        status["uncountedTerminatedPods"] = uncounted;
        if let Some(done) = self.done.as_ref().filter(|done| !done.is_empty()) {
            status["completedIndexes"] = done.to_string().into();
        }
        if let Some(lost) = &self.lost {
            status["failedIndexes"] = lost.to_string().into();
        }
    }
}
