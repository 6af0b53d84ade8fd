//! Counts each finished pod exactly once: its UID goes to `status.uncountedTerminatedPods`, then its finalizer is
//! removed, and then the UID is exchanged for an increment of the counter.
//!
//! Upstream: `trackJobStatusAndRemoveFinalizers` of `pkg/controller/job`.

use std::collections::BTreeSet;

use skiff_kube::api::batch::v1::{JobSpec, JobStatus, UncountedTerminatedPods};
use skiff_kube::core::Pod;

use super::backoff::is_index_failed;
use super::indexes::Indexes;
use super::pod::JobPod;
use super::pod_failure_policy::Action;
use crate::util::nonzero;

/// Keeps a pod until its Job's status lists it.
pub(super) const TRACKING_FINALIZER: &str = "batch.kubernetes.io/job-tracking";
/// The UIDs that a status lists at a time, which keeps it below 20 kB.
const MAX_UNCOUNTED_PODS: usize = 500;

pub(super) fn remove_finalizer(pod: &mut Pod) {
    if let Some(finalizers) = &mut pod.metadata.finalizers {
        finalizers.retain(|finalizer| finalizer != TRACKING_FINALIZER);
    }
}

/// The pods that have succeeded, or those that have failed.
#[derive(Debug)]
struct Counter {
    counted: i64,
    uncounted: BTreeSet<String>,
    /// Those that the status does not list yet.
    unlisted: BTreeSet<String>,
}

impl Counter {
    fn new(counted: Option<i32>, uncounted: Option<Vec<String>>) -> Counter {
        Counter {
            counted: counted.unwrap_or(0).into(),
            uncounted: uncounted.into_iter().flatten().collect(),
            unlisted: BTreeSet::new(),
        }
    }

    fn add(&mut self, pod: &JobPod) {
        if !self.uncounted.contains(pod.uid()) {
            self.unlisted.insert(pod.uid().to_owned());
        }
    }

    /// Counts the listed pods whose finalizer is gone.
    fn count_untracked(&mut self, tracked: &BTreeSet<&str>) {
        let listed = self.uncounted.len();
        self.uncounted.retain(|uid| tracked.contains(uid.as_str()));
        self.counted += (listed - self.uncounted.len()) as i64;
    }

    fn total(&self) -> i64 {
        self.counted + (self.uncounted.len() + self.unlisted.len()) as i64
    }

    fn to_status(&self) -> (Option<i32>, Option<Vec<String>>) {
        let uncounted = (!self.uncounted.is_empty()).then(|| self.uncounted.iter().cloned().collect());
        (nonzero(self.counted.try_into().unwrap_or(i32::MAX)), uncounted)
    }
}

/// The finished pods of a Job.
#[derive(Debug)]
pub(super) struct PodCounts {
    succeeded: Counter,
    failed: Counter,
    /// `None` unless the Job is Indexed.
    pub(super) completed_indexes: Option<Indexes>,
    /// `None` without a `backoffLimitPerIndex`.
    failed_indexes: Option<Indexes>,
}

fn completions(spec: &JobSpec) -> u64 {
    spec.completions.and_then(|completions| completions.try_into().ok()).unwrap_or(0)
}

impl PodCounts {
    pub(super) fn from_status(spec: &JobSpec, status: &JobStatus) -> PodCounts {
        let uncounted = status.uncounted_terminated_pods.clone().unwrap_or_default();
        let is_indexed = spec.completion_mode.as_deref() == Some("Indexed");
        let parse =
            |text: &Option<String>| Indexes::parse(text.as_deref().unwrap_or_default(), completions(spec));
        PodCounts {
            succeeded: Counter::new(status.succeeded, uncounted.succeeded),
            failed: Counter::new(status.failed, uncounted.failed),
            completed_indexes: is_indexed.then(|| parse(&status.completed_indexes)),
            failed_indexes: spec.backoff_limit_per_index.map(|_| parse(&status.failed_indexes)),
        }
    }

    /// Counts the pods that have lost their finalizer, and adds those that have finished.
    pub(super) fn update(&mut self, spec: &JobSpec, pods: &[JobPod]) {
        let tracked = || pods.iter().filter(|pod| pod.is_tracked());
        let uids = tracked().map(|pod| pod.uid()).collect();
        self.succeeded.count_untracked(&uids);
        self.failed.count_untracked(&uids);
        for pod in tracked() {
            if pod.has_failed(spec) {
                self.add_failed(spec, pod);
            // A pod that was listed as failed when its deletion began may still succeed.
            } else if pod.has_succeeded()
                && self.completed_indexes.is_none()
                && !self.failed.uncounted.contains(pod.uid())
            {
                self.succeeded.add(pod);
            }
        }
        let Some(completed) = &mut self.completed_indexes else { return };
        let index = |pod: &JobPod| pod.index.filter(|index| *index < completions(spec));
        *completed =
            completed.union(&tracked().filter(|pod| pod.has_succeeded()).filter_map(index).collect());
        self.succeeded.counted = completed.len() as i64;
        if let Some(failed) = &mut self.failed_indexes {
            let exhausted = pods.iter().filter(|pod| pod.has_failed(spec) && is_index_failed(spec, pod));
            *failed = failed.union(&exhausted.filter_map(index).collect()).difference(completed);
        }
    }

    /// Adds as failed the pods that a failing Job stops.
    pub(super) fn fail_remaining(&mut self, spec: &JobSpec, pods: &[JobPod]) {
        for pod in pods.iter().filter(|pod| pod.is_tracked() && !pod.has_succeeded()) {
            self.add_failed(spec, pod);
        }
    }

    fn add_failed(&mut self, spec: &JobSpec, pod: &JobPod) {
        if self.is_in_range(spec, pod) && pod.failure_action(spec) != Action::Ignore {
            self.failed.add(pod);
        }
    }

    /// Lists in the status those of these pods that were added, as far as it has room.
    pub(super) fn list(&mut self, pods: &[&JobPod]) {
        for pod in pods {
            if self.succeeded.uncounted.len() + self.failed.uncounted.len() >= MAX_UNCOUNTED_PODS {
                return;
            }
            for counter in [&mut self.succeeded, &mut self.failed] {
                counter.uncounted.extend(counter.unlisted.take(pod.uid()));
            }
        }
    }

    /// Whether a pod must keep its finalizer until a later status lists it.
    pub(super) fn is_unlisted(&self, pod: &JobPod) -> bool {
        self.succeeded.unlisted.contains(pod.uid()) || self.failed.unlisted.contains(pod.uid())
    }

    /// False for a pod of an Indexed Job whose index is missing or not below `completions`.
    pub(super) fn is_in_range(&self, spec: &JobSpec, pod: &JobPod) -> bool {
        self.completed_indexes.is_none() || pod.index.is_some_and(|index| index < completions(spec))
    }

    /// The indexes that are neither finished nor `running`; `None` unless the Job is Indexed.
    pub(super) fn pending_indexes(&self, spec: &JobSpec, running: &Indexes) -> Option<Indexes> {
        let taken = self.completed_indexes.as_ref()?.union(running);
        let taken = self.failed_indexes.iter().fold(taken, |taken, failed| taken.union(failed));
        Some(taken.complement(completions(spec)))
    }

    /// Whether an index has completed, or failed for good.
    pub(super) fn is_index_finished(&self, index: u64) -> bool {
        self.completed_indexes.iter().chain(&self.failed_indexes).any(|indexes| indexes.contains(index))
    }

    pub(super) fn failed_index_count(&self) -> i64 {
        self.failed_indexes.as_ref().map_or(0, |failed| failed.len() as i64)
    }

    /// Succeeded pods, the uncounted included.
    pub(super) fn succeeded(&self) -> i64 {
        self.succeeded.total()
    }

    /// Failed pods, the uncounted included.
    pub(super) fn failed(&self) -> i64 {
        self.failed.total()
    }

    pub(super) fn has_uncounted(&self) -> bool {
        self.succeeded() > self.succeeded.counted || self.failed() > self.failed.counted
    }

    /// A status with these counts and nothing else.
    pub(super) fn to_status(&self) -> JobStatus {
        let (succeeded, uncounted_succeeded) = self.succeeded.to_status();
        let (failed, uncounted_failed) = self.failed.to_status();
        let completed = self.completed_indexes.as_ref().filter(|completed| !completed.is_empty());
        JobStatus {
            succeeded,
            failed,
            uncounted_terminated_pods: Some(UncountedTerminatedPods {
                succeeded: uncounted_succeeded,
                failed: uncounted_failed,
            }),
            completed_indexes: completed.map(Indexes::to_string),
            failed_indexes: self.failed_indexes.as_ref().map(Indexes::to_string),
            ..JobStatus::default()
        }
    }
}
