//! Runs the pods of each Job until enough have succeeded or too many have failed, and deletes a finished Job after
//! its `ttlSecondsAfterFinished`.
//!
//! Upstream: `pkg/controller/job` and `pkg/controller/ttlafterfinished`.

mod backoff;
mod indexes;
mod manage;
mod orphan;
mod outcome;
mod pod;
mod pod_failure_policy;
mod success_policy;
mod tracking;
mod ttl;

use async_trait::async_trait;
use skiff_kube::api::batch::v1::{Job, JobSpec, JobStatus};
use skiff_kube::controller::{Controller, ReconcileContext, ReconcileResult, Watch};
use skiff_kube::core::Pod;
use skiff_kube::{Error, Lister, Object, ObjectKey, WatchEvent, conditions, now, now_seconds, time};

use self::backoff::{BackoffStore, IndexBackoff};
use self::orphan::OrphanPodController;
use self::outcome::Outcome;
use self::pod::JobPod;
use self::tracking::{PodCounts, TRACKING_FINALIZER};
use self::ttl::TtlAfterFinishedController;
use crate::manager::{ControllerContext, ControllerName};
use crate::util::controller_ref::{ControllerRefManager, owner_keys, selector_of};
use crate::util::pod::PodSummary;
use crate::util::pod_control::is_refusal;
use crate::util::requeue::requeue_within;
use crate::util::{count, nonzero};

/// The `spec.managedBy` of this controller.
const CONTROLLER_NAME: &str = "kubernetes.io/job-controller";
pub(crate) const COMPLETE: &str = "Complete";
pub(crate) const FAILED: &str = "Failed";
const SUSPENDED: &str = "Suspended";

pub(crate) fn start(context: &mut ControllerContext) -> Result<(), Error> {
    context
        .spawn(ControllerName::Job, OrphanPodController { jobs: context.lister()?, pods: context.lister()? });
    let controller =
        JobController { jobs: context.lister()?, pods: context.lister()?, backoffs: BackoffStore::default() };
    context.spawn(ControllerName::Job, controller);
    context.spawn(ControllerName::TtlAfterFinished, TtlAfterFinishedController { jobs: context.lister()? });
    Ok(())
}

/// Whether a Job's condition of a type is `True`.
pub(crate) fn has_condition(job: &Job, type_: &str) -> bool {
    job.status.as_ref().is_some_and(|status| conditions::is_true(&status.conditions, type_))
}

/// Whether a Job is Complete or Failed.
pub(crate) fn is_finished(job: &Job) -> bool {
    has_condition(job, COMPLETE) || has_condition(job, FAILED)
}

fn is_managed_externally(spec: &JobSpec) -> bool {
    spec.managed_by.as_deref().is_some_and(|manager| manager != CONTROLLER_NAME)
}

/// Whether a terminating pod is counted and replaced only once its phase is terminal.
fn only_replace_failed_pods(spec: &JobSpec) -> bool {
    spec.pod_replacement_policy.as_deref() == Some("Failed") || spec.pod_failure_policy.is_some()
}

struct JobController {
    jobs: Lister<Job>,
    pods: Lister<Pod>,
    backoffs: BackoffStore,
}

/// A Job that is not finished, as one reconcile sees it.
struct JobState<'a> {
    job: &'a Job,
    spec: &'a JobSpec,
    status: &'a JobStatus,
    pods: &'a [JobPod],
    active: Vec<&'a JobPod>,
    /// Pods that are being deleted and are not terminal yet.
    terminating: usize,
    counts: PodCounts,
    /// The Unix time from which `activeDeadlineSeconds` counts.
    start_time: i64,
}

impl<'a> JobState<'a> {
    fn new(job: &'a Job, spec: &'a JobSpec, status: &'a JobStatus, pods: &'a [JobPod]) -> Self {
        let mut counts = PodCounts::from_status(spec, status);
        counts.update(spec, pods);
        JobState {
            job,
            spec,
            status,
            pods,
            active: pods.iter().filter(|pod| pod.is_active()).collect(),
            terminating: pods.iter().filter(|pod| pod.is_terminating()).count(),
            counts,
            start_time: status.start_time.as_ref().map_or_else(now_seconds, |time| time.0.as_second()),
        }
    }

    fn is_suspended(&self) -> bool {
        self.spec.suspend == Some(true)
    }

    /// Seconds until `activeDeadlineSeconds` is reached; a suspended Job has no deadline.
    fn until_deadline(&self) -> Option<i64> {
        let deadline = self.spec.active_deadline_seconds.filter(|_| !self.is_suspended())?;
        Some(self.start_time.saturating_add(deadline).saturating_sub(now_seconds()))
    }

    /// Whether no pod runs and all are counted, so that a Job with an outcome can finish.
    fn is_drained(&self) -> bool {
        self.active.is_empty() && self.terminating == 0 && !self.counts.has_uncounted()
    }

    fn new_status(&self, outcome: Option<&Outcome>) -> JobStatus {
        let mut status = JobStatus {
            conditions: self.status.conditions.clone(),
            active: nonzero(count(self.active.len())),
            // Upstream writes these two even where they are zero.
            ready: Some(count(self.active.iter().filter(|pod| pod.is_ready()).count())),
            terminating: Some(count(self.terminating)),
            start_time: self
                .status
                .start_time
                .clone()
                .or((!self.is_suspended()).then(|| time(self.start_time))),
            ..self.counts.to_status()
        };
        if let Some(outcome) = outcome {
            outcome.set_conditions(&mut status, self.is_drained());
        } else if self.job.is_deleting() {
            // It is neither suspended nor resumed any more.
        } else if self.is_suspended() {
            conditions::set(&mut status.conditions, SUSPENDED, "True", "JobSuspended", "Job suspended");
            status.start_time = None;
        } else if has_condition(self.job, SUSPENDED) {
            conditions::set(&mut status.conditions, SUSPENDED, "False", "JobResumed", "Job resumed");
            status.start_time = Some(now());
        }
        status
    }
}

#[async_trait]
impl Controller for JobController {
    fn name(&self) -> &'static str {
        "job-controller"
    }

    fn watches(&self) -> Vec<Watch<'_>> {
        vec![self.jobs.watch(WatchEvent::keys), self.pods.watch(|event| owner_keys(&self.jobs, event))]
    }

    async fn reconcile(&self, context: &ReconcileContext, key: &ObjectKey) -> ReconcileResult {
        let job = self.jobs.get_decoded(key)?;
        let is_running = job.as_ref().is_some_and(|job| !is_finished(job));
        if !is_running {
            self.backoffs.forget(key);
        }
        let Some(job) = job else { return Ok(None) };
        let Some(spec) = &job.spec else { return Ok(None) };
        let status = job.status.clone().unwrap_or_default();
        if !is_running {
            return self.untrack_all(context, &job, spec).await.map(|()| None);
        }
        if is_managed_externally(spec) {
            return Ok(None);
        }
        let manager =
            ControllerRefManager::new(context, &self.jobs, &job, selector_of(spec.selector.as_ref())?)?;
        let mut claimed = manager.with_finalizer(TRACKING_FINALIZER).claim(&self.pods).await?;
        if job.is_deleting() {
            // It releases no pod, so also those that no longer match must lose their finalizer here.
            claimed = self.pods.controlled_by(job.uid());
        }
        // The cached copy of a pod that was just adopted lacks its finalizer; its event requeues the Job.
        if claimed.iter().any(|pod| pod.controller().is_none()) {
            return Ok(None);
        }
        let pods = claimed.iter().map(JobPod::new).collect::<Result<Vec<_>, _>>()?;
        self.sync_job(context, JobState::new(&job, spec, &status, &pods)).await
    }
}

impl JobController {
    async fn sync_job(&self, context: &ReconcileContext, mut state: JobState<'_>) -> ReconcileResult {
        let outcome = Outcome::of(&state);
        if outcome.as_ref().is_some_and(|outcome| !outcome.succeeded) {
            state.counts.fail_remaining(state.spec, state.pods);
        }
        let is_deleting = state.job.is_deleting();
        let index_backoff = IndexBackoff::of(&state).filter(|_| outcome.is_none() && !is_deleting);
        let is_needed = |pod: &JobPod| index_backoff.as_ref().is_some_and(|backoff| backoff.needs(pod));
        let mut releasable: Vec<&JobPod> = state.pods.iter().filter(|pod| !is_needed(pod)).collect();
        state.counts.list(&releasable);
        releasable.retain(|pod| !state.counts.is_unlisted(pod));
        let state = &state;
        let retry_time = self.backoffs.observe(state);
        let updated = context.update_status(&self.jobs, state.job, state.new_status(outcome.as_ref())).await;
        if is_deleting {
            // A status that is refused must not hold up the deletion.
            return match updated {
                Err(error) if is_refusal(&error) => {
                    self.untrack_all(context, state.job, state.spec).await.and(Err(error))
                }
                Err(error) => Err(error),
                Ok(()) => self.untrack(context, &releasable).await.1.map(|()| None),
            };
        }
        updated?;
        match (&outcome, state.is_suspended(), has_condition(state.job, SUSPENDED)) {
            (Some(outcome), ..) if state.is_drained() => outcome.record_events(context, state),
            (None, true, false) => context.normal(state.job, "Suspended", "Job suspended"),
            (None, false, true) => context.normal(state.job, "Resumed", "Job resumed"),
            _ => {}
        }
        // Only now: a pod that lost its finalizer before the status listed it might never be counted.
        let (active, mut ended): (Vec<_>, Vec<_>) = releasable.into_iter().partition(|pod| pod.is_active());
        ended.retain(|pod| outcome.is_some() || pod.has_succeeded() || pod.has_failed(state.spec));
        let (_, untracked) = self.untrack(context, &ended).await;
        if state.is_suspended() || outcome.is_some() {
            return untracked.and(self.delete_pods(context, state.job, &active).await).map(|()| None);
        }
        let managed = self.manage_pods(context, state, index_backoff.as_ref(), retry_time).await;
        let next = managed.iter().flatten().copied().chain(state.until_deadline()).min();
        requeue_within(&state.job.key(), managed.and(untracked), next)
    }

    /// For a Job that counts no more pods. It adopts none either, since they would be deleted with it.
    async fn untrack_all(&self, context: &ReconcileContext, job: &Job, spec: &JobSpec) -> Result<(), Error> {
        if is_managed_externally(spec) {
            return Ok(());
        }
        let pods =
            self.pods.controlled_by(job.uid()).iter().map(JobPod::new).collect::<Result<Vec<_>, _>>()?;
        context.report_scan(pods.len());
        self.untrack(context, &Vec::from_iter(&pods)).await.1
    }

    /// Tries to remove the finalizer of each pod; returns those that are without it, and the first error.
    async fn untrack<'a>(
        &self,
        context: &ReconcileContext,
        pods: &[&'a JobPod],
    ) -> (Vec<&'a PodSummary>, Result<(), Error>) {
        let (mut untracked, mut result) = (Vec::<&PodSummary>::new(), Ok(()));
        for &pod in pods {
            match self.remove_tracking_finalizer(context, pod).await {
                Ok(()) => untracked.push(pod),
                failed => result = result.and(failed),
            }
        }
        (untracked, result)
    }

    async fn remove_tracking_finalizer(&self, context: &ReconcileContext, pod: &JobPod) -> Result<(), Error> {
        if !pod.is_tracked() {
            return Ok(());
        }
        let remove = |pod: &mut Pod| {
            tracking::remove_finalizer(pod);
            Ok(())
        };
        match context.modify(&self.pods, &pod.cached.decode()?, remove).await {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }
}
