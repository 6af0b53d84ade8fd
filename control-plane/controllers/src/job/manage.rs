//! Creates and deletes the pods of a running Job. Upstream: `manageJob` of `pkg/controller/job`.

use std::collections::HashSet;

use skiff_kube::api::batch::v1::Job;
use skiff_kube::controller::ReconcileContext;
use skiff_kube::core::{EnvVar, EnvVarSource, ObjectFieldSelector, Pod};
use skiff_kube::{Error, Object, now_seconds};

use super::backoff::IndexBackoff;
use super::pod::JobPod;
use super::tracking::TRACKING_FINALIZER;
use super::{JobController, JobState, only_replace_failed_pods};
use crate::util::controller_ref::add_finalizer;
use crate::util::pod::COMPLETION_INDEX;
use crate::util::pod_control::{BURST_REPLICAS, PodControl, pod_from_template};

/// How much of a `generateName` the API server keeps.
const MAX_GENERATE_NAME: usize = 58;

impl JobState<'_> {
    /// How many pods should be active.
    fn wanted_active(&self) -> usize {
        let (parallelism, succeeded) =
            (i64::from(self.spec.parallelism.unwrap_or(1)), self.counts.succeeded());
        let wanted = match self.spec.completions {
            Some(all) => parallelism.min(i64::from(all) - succeeded - self.counts.failed_index_count()),
            // A work queue: no pod is created or stopped after the first success.
            None if succeeded > 0 => self.active.len() as i64,
            None => parallelism,
        };
        wanted.try_into().unwrap_or(0)
    }

    /// The pods that hold their index and their share of the `parallelism`.
    fn occupying(&self) -> impl Iterator<Item = &JobPod> {
        let waits = only_replace_failed_pods(self.spec);
        self.pods.iter().filter(move |pod| pod.is_active() || waits && pod.is_terminating())
    }

    /// The active pods to delete: those whose index is out of range or has a better pod, and those above `wanted`.
    fn surplus(&self, wanted: usize, now: i64) -> Vec<&JobPod> {
        let (mut ranked, mut indexes) = (self.active.clone(), HashSet::new());
        ranked.sort_by_cached_key(|pod| pod.deletion_rank(0, now));
        let is_indexed = self.counts.completed_indexes.is_some();
        let is_useful = |pod: &&JobPod| {
            !is_indexed || self.counts.is_in_range(self.spec, pod) && indexes.insert(pod.index)
        };
        let (useful, mut surplus): (Vec<_>, Vec<_>) = ranked.into_iter().rev().partition(is_useful);
        surplus.extend(useful.into_iter().skip(wanted).rev());
        surplus
    }
}

impl JobController {
    /// Creates or deletes pods towards the wanted number; returns the seconds until a back-off ends.
    pub(super) async fn manage_pods(
        &self,
        context: &ReconcileContext,
        state: &JobState<'_>,
        index_backoff: Option<&IndexBackoff<'_>>,
        retry_time: Option<i64>,
    ) -> Result<Option<i64>, Error> {
        let (wanted, now) = (state.wanted_active(), now_seconds());
        let surplus = state.surplus(wanted, now);
        if !surplus.is_empty() {
            return self.delete_pods(context, state.job, &surplus).await.map(|()| None);
        }
        let missing = wanted.saturating_sub(state.occupying().count()).min(BURST_REPLICAS);
        if missing == 0 {
            return Ok(None);
        }
        if index_backoff.is_none()
            && let Some(time) = retry_time.filter(|time| *time > now)
        {
            return Ok(Some(time - now));
        }
        let control = PodControl::new(context, &self.pods, state.job);
        let mut pod = pod_from_template(&state.spec.template, state.job);
        add_finalizer(&mut pod.metadata, TRACKING_FINALIZER);
        let occupied = state.occupying().filter_map(|pod| pod.index).collect();
        let Some(pending) = state.counts.pending_indexes(state.spec, &occupied) else {
            return control.create(missing, &|_| pod.clone()).await.map(|()| None);
        };
        let mut next_retry: Option<i64> = None;
        // Only an index with a failed pod backs off, so the search is no longer than the list of pods.
        let is_due = |index: &u64| {
            let wait =
                index_backoff.and_then(|backoff| backoff.retry_time(*index)).map_or(0, |time| time - now);
            next_retry = next_retry.into_iter().chain((wait > 0).then_some(wait)).min();
            wait <= 0
        };
        let indexes: Vec<u64> = pending.iter().filter(is_due).take(missing).collect();
        let new_pod = |position: usize| with_index(pod.clone(), state.job, indexes[position], index_backoff);
        control.create(indexes.len(), &new_pod).await?;
        Ok(next_retry.filter(|_| indexes.len() < missing))
    }

    /// Deletes active pods, which are not counted unless the status lists them already.
    pub(super) async fn delete_pods(
        &self,
        context: &ReconcileContext,
        job: &Job,
        pods: &[&JobPod],
    ) -> Result<(), Error> {
        let (untracked, result) = self.untrack(context, &pods[..pods.len().min(BURST_REPLICAS)]).await;
        result.and(PodControl::new(context, &self.pods, job).delete(&untracked).await)
    }
}

/// Gives a new pod its completion index: in its name, hostname, label, annotation and environment.
fn with_index(mut pod: Pod, job: &Job, index: u64, backoff: Option<&IndexBackoff<'_>>) -> Pod {
    let suffix = format!("-{index}-");
    let prefix = &job.name()[..job.name().floor_char_boundary(MAX_GENERATE_NAME - suffix.len())];
    pod.metadata.generate_name = Some(format!("{prefix}{suffix}"));
    pod.metadata.labels.get_or_insert_default().insert(COMPLETION_INDEX.to_owned(), index.to_string());
    let annotations = pod.metadata.annotations.get_or_insert_default();
    annotations.insert(COMPLETION_INDEX.to_owned(), index.to_string());
    if let Some(backoff) = backoff {
        backoff.annotate(index, annotations);
    }
    let field = ObjectFieldSelector {
        api_version: None,
        field_path: format!("metadata.labels['{COMPLETION_INDEX}']"),
    };
    let variable = EnvVar {
        name: "JOB_COMPLETION_INDEX".to_owned(),
        value: None,
        value_from: Some(EnvVarSource { field_ref: Some(field), ..EnvVarSource::default() }),
    };
    let spec = pod.spec.get_or_insert_default();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let env = container.env.get_or_insert_default();
        if env.iter().all(|other| other.name != variable.name) {
            env.push(variable.clone());
        }
    }
    spec.hostname = Some(format!("{}-{index}", job.name()));
    pod
}
