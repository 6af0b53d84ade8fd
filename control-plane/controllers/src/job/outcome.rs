//! Whether a Job succeeds or fails, and the conditions that say so.
//!
//! Upstream: the `finishedCondition` of `syncJob` in `pkg/controller/job`.

use skiff_kube::api::batch::v1::{JobCondition, JobStatus};
use skiff_kube::controller::ReconcileContext;
use skiff_kube::{conditions, now};

use super::pod_failure_policy::Action;
use super::{COMPLETE, FAILED, JobState, success_policy};

const FAILURE_TARGET: &str = "FailureTarget";
const SUCCESS_CRITERIA_MET: &str = "SuccessCriteriaMet";
const DEFAULT_BACKOFF_LIMIT: i32 = 6;

/// How a Job finishes.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) succeeded: bool,
    reason: String,
    message: String,
}

impl Outcome {
    fn success(reason: &str, message: &str) -> Outcome {
        Outcome { succeeded: true, reason: reason.to_owned(), message: message.to_owned() }
    }

    fn failure(reason: &str, message: &str) -> Outcome {
        Outcome { succeeded: false, reason: reason.to_owned(), message: message.to_owned() }
    }

    fn from_condition(succeeded: bool, condition: &JobCondition) -> Outcome {
        let JobCondition { reason, message, .. } = condition.clone();
        Outcome { succeeded, reason: reason.unwrap_or_default(), message: message.unwrap_or_default() }
    }

    /// `None` while it is undecided.
    pub(super) fn of(state: &JobState<'_>) -> Option<Outcome> {
        Outcome::recorded(state.status)
            .or_else(|| Outcome::failed(state))
            .or_else(|| Outcome::succeeded(state))
    }

    /// An outcome in the status is final while the last pods terminate.
    fn recorded(status: &JobStatus) -> Option<Outcome> {
        [(true, SUCCESS_CRITERIA_MET), (false, FAILURE_TARGET)].into_iter().find_map(|(succeeded, type_)| {
            let condition =
                conditions::find(&status.conditions, type_).filter(|found| found.status == "True")?;
            Some(Outcome::from_condition(succeeded, condition))
        })
    }

    fn failed(state: &JobState<'_>) -> Option<Outcome> {
        let (spec, counts) = (state.spec, &state.counts);
        for pod in state.pods.iter().filter(|pod| pod.has_failed(spec)) {
            if let Action::FailJob(message) = pod.failure_action(spec) {
                return Some(Outcome::failure("PodFailurePolicy", &message));
            }
        }
        let limit = i64::from(spec.backoff_limit.unwrap_or(DEFAULT_BACKOFF_LIMIT));
        let restarts: i64 = match spec.template.spec.as_ref().and_then(|pod| pod.restart_policy.as_deref()) {
            Some("OnFailure") => state.active.iter().map(|pod| pod.restarts()).sum(),
            _ => 0,
        };
        let failed_indexes = counts.failed_index_count();
        let finished = failed_indexes + counts.succeeded();
        let (reason, message) = if counts.failed() > limit || restarts > 0 && restarts >= limit {
            ("BackoffLimitExceeded", "Job has reached the specified backoff limit")
        } else if state.until_deadline().is_some_and(|seconds| seconds <= 0) {
            ("DeadlineExceeded", "Job was active longer than specified deadline")
        } else if spec.max_failed_indexes.is_some_and(|max| failed_indexes > i64::from(max)) {
            ("MaxFailedIndexesExceeded", "Job has exceeded the specified maximal number of failed indexes")
        } else if failed_indexes > 0 && spec.completions.is_some_and(|all| finished >= i64::from(all)) {
            ("FailedIndexes", "Job has failed indexes")
        } else {
            return None;
        };
        Some(Outcome::failure(reason, message))
    }

    fn succeeded(state: &JobState<'_>) -> Option<Outcome> {
        let completed = state.counts.completed_indexes.as_ref();
        if let Some(rule) =
            completed.and_then(|completed| success_policy::matching_rule(state.spec, completed))
        {
            return Some(Outcome::success("SuccessPolicy", &format!("Matched rules at index {rule}")));
        }
        let is_complete = match state.spec.completions {
            Some(completions) => state.counts.succeeded() >= i64::from(completions),
            None => state.counts.succeeded() > 0 && state.active.is_empty(),
        };
        is_complete
            .then(|| Outcome::success("CompletionsReached", "Reached expected number of succeeded pods"))
    }

    /// Sets the interim condition, and the terminal one too if no pod runs and all are counted.
    pub(super) fn set_conditions(&self, status: &mut JobStatus, is_drained: bool) {
        let (interim, terminal) =
            if self.succeeded { (SUCCESS_CRITERIA_MET, COMPLETE) } else { (FAILURE_TARGET, FAILED) };
        conditions::set(&mut status.conditions, interim, "True", &self.reason, &self.message);
        if is_drained {
            conditions::set(&mut status.conditions, terminal, "True", &self.reason, &self.message);
            // A finished Job has a `startTime`, which another server's clock may have set.
            let started = status.start_time.get_or_insert_with(now).clone();
            status.completion_time = self.succeeded.then(|| now().max(started));
        }
    }

    pub(super) fn record_events(&self, context: &ReconcileContext, state: &JobState<'_>) {
        let job = state.job;
        if self.succeeded
            && state.spec.completions.is_some_and(|all| state.counts.succeeded() > i64::from(all))
        {
            let message = "Too many succeeded pods running after completion count reached";
            context.warning(job, "TooManySucceededPods", message);
        }
        match self.succeeded {
            true => context.normal(job, "Completed", "Job completed"),
            false => context.warning(job, &self.reason, &self.message),
        }
    }
}
