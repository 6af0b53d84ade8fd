//! What the Job controller reads of a pod. Upstream: the pod helpers of `pkg/controller/job`.

use std::ops::Deref;

use serde::Deserialize;
use skiff_kube::api::batch::v1::JobSpec;
use skiff_kube::core::{ContainerState, ContainerStateTerminated, Pod, PodCondition};
use skiff_kube::meta::Time;
use skiff_kube::{Cached, Error, conditions};

use super::only_replace_failed_pods;
use super::pod_failure_policy::{self, Action};
use super::tracking::TRACKING_FINALIZER;
use crate::util::pod::{COMPLETION_INDEX, PodSummary};

/// A pod of a Job, without its spec.
#[derive(Debug)]
pub(super) struct JobPod {
    summary: PodSummary,
    fields: Fields,
    /// Its completion index, in an Indexed Job.
    pub(super) index: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    finalizers: Option<Vec<String>>,
    deletion_timestamp: Option<Time>,
    deletion_grace_period_seconds: Option<i64>,
}

/// The part of a pod's status that tells how it ended.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Status {
    pub(super) conditions: Option<Vec<PodCondition>>,
    pub(super) init_container_statuses: Option<Vec<ContainerStatus>>,
    pub(super) container_statuses: Option<Vec<ContainerStatus>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ContainerStatus {
    pub(super) name: String,
    state: Option<ContainerState>,
}

impl ContainerStatus {
    pub(super) fn terminated(&self) -> Option<&ContainerStateTerminated> {
        self.state.as_ref()?.terminated.as_ref()
    }
}

impl Deref for JobPod {
    type Target = PodSummary;

    fn deref(&self) -> &PodSummary {
        &self.summary
    }
}

impl JobPod {
    pub(super) fn new(cached: &Cached<Pod>) -> Result<JobPod, Error> {
        let summary = PodSummary::new(cached)?;
        let index = summary.annotation(COMPLETION_INDEX).and_then(|index| index.parse().ok());
        let mut fields: Fields = cached.project()?;
        let finalizers = &mut fields.metadata.finalizers;
        *finalizers = finalizers
            .take()
            .into_iter()
            .flatten()
            .find(|name| name == TRACKING_FINALIZER)
            .map(|name| vec![name]);
        Ok(JobPod { summary, fields, index })
    }

    /// Whether it has the tracking finalizer.
    pub(super) fn is_tracked(&self) -> bool {
        self.fields.metadata.finalizers.iter().flatten().any(|finalizer| finalizer == TRACKING_FINALIZER)
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.phase() == "Succeeded"
    }

    /// Whether it has a failure that is yet to be counted. A pod that the controller stops loses its finalizer first,
    /// so it never has one. A terminating pod has, unless the Job waits for its terminal phase.
    pub(super) fn has_failed(&self, spec: &JobSpec) -> bool {
        self.is_tracked()
            && match self.phase() {
                "Succeeded" => false,
                "Failed" => true,
                _ => self.is_deleting() && !only_replace_failed_pods(spec),
            }
    }

    /// What the Job's `podFailurePolicy` does about its failure.
    pub(super) fn failure_action(&self, spec: &JobSpec) -> Action {
        spec.pod_failure_policy.as_ref().map_or(Action::Count, |policy| {
            pod_failure_policy::match_rules(policy, &self.key(), &self.fields.status)
        })
    }

    /// The Unix time at which its last container terminated; failing that, at which it became unready, its deletion
    /// began, or it was created.
    pub(super) fn finish_time(&self) -> i64 {
        let Fields { metadata, status } = &self.fields;
        let terminated = || {
            let containers =
                status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
            let times =
                containers.map(|container| Some(container.terminated()?.finished_at.as_ref()?.0.as_second()));
            times.collect::<Option<Vec<_>>>()?.into_iter().max()
        };
        let unready = || {
            let ready =
                conditions::find(&status.conditions, "Ready").filter(|ready| ready.status == "False")?;
            Some(ready.last_transition_time.as_ref()?.0.as_second())
        };
        let deleted = || {
            let grace = metadata.deletion_grace_period_seconds.unwrap_or(0);
            Some(metadata.deletion_timestamp.as_ref()?.0.as_second().saturating_sub(grace))
        };
        terminated().or_else(unready).or_else(deleted).unwrap_or_else(|| self.created())
    }
}
