//! The delay before a failed pod is replaced, for a whole Job or, with `spec.backoffLimitPerIndex`, for each index.
//!
//! Upstream: `backoff_utils.go` and `indexed_job_utils.go` of `pkg/controller/job`.

use std::collections::{BTreeMap, HashMap};

use parking_lot::Mutex;
use skiff_kube::api::batch::v1::JobSpec;
use skiff_kube::{Object, ObjectKey, now_seconds};

use super::JobState;
use super::pod::JobPod;
use super::pod_failure_policy::Action;
use crate::util::pod::{FAILURE_COUNT, IGNORED_FAILURE_COUNT};

/// The delay after the first failure, which doubles with each further one.
const INITIAL_BACKOFF_SECONDS: i64 = 10;
const MAX_BACKOFF_SECONDS: i64 = 600;
/// So many failures reach the longest delay.
const MAX_REMEMBERED: usize = 7;

fn delay_seconds(failures: i64) -> i64 {
    (INITIAL_BACKOFF_SECONDS << (failures.clamp(1, 21) - 1)).min(MAX_BACKOFF_SECONDS)
}

/// The failures of each Job since its last success, which outlast their pods. A new leader begins with the pods that
/// are left.
#[derive(Default)]
pub(super) struct BackoffStore(Mutex<HashMap<ObjectKey, BackoffRecord>>);

struct BackoffRecord {
    job_uid: String,
    /// The UID and finish time of each pod, the latest first.
    failures: Vec<(String, i64)>,
}

impl BackoffStore {
    /// Notes a Job's finished pods, each only once. Returns the Unix time from which it may create pods, or `None` if
    /// none has failed since the last success.
    pub(super) fn observe(&self, state: &JobState<'_>) -> Option<i64> {
        let (key, now) = (state.job.key(), now_seconds());
        let known = self.0.lock().remove(&key).filter(|record| record.job_uid == state.job.uid());
        let mut times: HashMap<String, i64> = known.into_iter().flat_map(|record| record.failures).collect();
        let mut last_success = None;
        // The others were noted before, or stopped by the controller.
        for pod in state.pods.iter().filter(|pod| pod.is_tracked() || !pod.is_deleting()) {
            if pod.has_succeeded() {
                last_success = last_success.max(Some(pod.finish_time()));
            } else if pod.is_terminal() || pod.has_failed(state.spec) {
                times.entry(pod.uid().to_owned()).or_insert_with(|| pod.finish_time());
            }
        }
        times.retain(|_, time| Some(*time) > last_success);
        // A node's clock may be ahead.
        let mut failures: Vec<_> = times.into_iter().map(|(uid, time)| (uid, time.min(now))).collect();
        failures.sort_by_key(|(_, time)| std::cmp::Reverse(*time));
        failures.truncate(MAX_REMEMBERED);
        failures.shrink_to_fit();
        let retry_time = failures.first()?.1 + delay_seconds(failures.len() as i64);
        self.0.lock().insert(key, BackoffRecord { job_uid: state.job.uid().to_owned(), failures });
        Some(retry_time)
    }

    pub(super) fn forget(&self, job: &ObjectKey) {
        self.0.lock().remove(job);
    }
}

fn annotated_count(pod: &JobPod, annotation: &str) -> i64 {
    pod.annotation(annotation)
        .and_then(|count| count.parse::<i32>().ok())
        .map_or(0, |count| count.max(0).into())
}

/// The failures of a pod's index before it, the ignored included.
fn earlier_failures(pod: &JobPod) -> i64 {
    annotated_count(pod, FAILURE_COUNT).saturating_add(annotated_count(pod, IGNORED_FAILURE_COUNT))
}

/// Whether the index of a failed pod gets no further retry.
pub(super) fn is_index_failed(spec: &JobSpec, pod: &JobPod) -> bool {
    let Some(limit) = spec.backoff_limit_per_index else { return false };
    match pod.failure_action(spec) {
        Action::FailIndex => true,
        Action::Count => annotated_count(pod, FAILURE_COUNT) >= i64::from(limit),
        Action::Ignore | Action::FailJob(_) => false,
    }
}

/// The last failed pod of each index that awaits a retry. The failure counts of an index exist only in its pods'
/// annotations, so that pod keeps its finalizer until its replacement exists.
pub(super) struct IndexBackoff<'a> {
    spec: &'a JobSpec,
    last_failed: BTreeMap<u64, &'a JobPod>,
}

impl<'a> IndexBackoff<'a> {
    /// `None` without a `backoffLimitPerIndex`.
    pub(super) fn of(state: &JobState<'a>) -> Option<Self> {
        state.spec.backoff_limit_per_index?;
        let mut last_failed: BTreeMap<u64, &JobPod> = BTreeMap::new();
        for pod in state
            .pods
            .iter()
            .filter(|pod| pod.has_failed(state.spec) && state.counts.is_in_range(state.spec, pod))
        {
            let Some(index) = pod.index.filter(|index| !state.counts.is_index_finished(*index)) else {
                continue;
            };
            let last = last_failed.entry(index).or_insert(pod);
            if (earlier_failures(last), last.finish_time()) < (earlier_failures(pod), pod.finish_time()) {
                *last = pod;
            }
        }
        for index in state.active.iter().filter_map(|pod| pod.index) {
            last_failed.remove(&index);
        }
        Some(IndexBackoff { spec: state.spec, last_failed })
    }

    /// Whether a pod holds the counts for a replacement that does not exist yet.
    pub(super) fn needs(&self, pod: &JobPod) -> bool {
        pod.index.and_then(|index| self.last_failed.get(&index)).is_some_and(|last| last.uid() == pod.uid())
    }

    /// The Unix time from which an index may be retried.
    pub(super) fn retry_time(&self, index: u64) -> Option<i64> {
        let last = self.last_failed.get(&index)?;
        Some(last.finish_time() + delay_seconds(earlier_failures(last).saturating_add(1)))
    }

    /// Adds the failure counts of an index to the annotations of its next pod.
    pub(super) fn annotate(&self, index: u64, annotations: &mut BTreeMap<String, String>) {
        let (mut failures, mut ignored) = (0_i64, 0_i64);
        if let Some(last) = self.last_failed.get(&index) {
            (failures, ignored) =
                (annotated_count(last, FAILURE_COUNT), annotated_count(last, IGNORED_FAILURE_COUNT));
            match last.failure_action(self.spec) {
                Action::Ignore => ignored = ignored.saturating_add(1),
                _ => failures = failures.saturating_add(1),
            }
        }
        annotations.insert(FAILURE_COUNT.to_owned(), failures.to_string());
        if ignored > 0 {
            annotations.insert(IGNORED_FAILURE_COUNT.to_owned(), ignored.to_string());
        }
    }
}
