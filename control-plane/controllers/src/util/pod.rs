//! What workload controllers read of their pods. Upstream: `pkg/api/v1/pod` and `controller.ActivePodsWithRanks`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize;
use skiff_kube::core::{Pod, PodStatus};
use skiff_kube::meta::Time;
use skiff_kube::{Cached, Error, ObjectKey, conditions};

/// The condition of a pod that is about to be deleted through no fault of its own.
pub(crate) const DISRUPTION_TARGET: &str = "DisruptionTarget";
const POD_DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";
/// The annotation and label with a pod's completion index.
pub(crate) const COMPLETION_INDEX: &str = "batch.kubernetes.io/job-completion-index";
/// The annotation that counts the earlier failures of a pod's index.
pub(crate) const FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-failure-count";
/// The same for failures that the `podFailurePolicy` ignores.
pub(crate) const IGNORED_FAILURE_COUNT: &str = "batch.kubernetes.io/job-index-ignored-failure-count";
/// A summary drops all other annotations, of which each pod may have thousands.
const KEPT_ANNOTATIONS: [&str; 4] =
    [POD_DELETION_COST, COMPLETION_INDEX, FAILURE_COUNT, IGNORED_FAILURE_COUNT];

/// The fields of a pod that decide how it counts. A reconcile reads all pods of its owner, and decoding their
/// specs would take most of its time.
#[derive(Debug, Clone)]
pub(crate) struct PodSummary {
    /// For its labels, its controller, or the whole pod.
    pub(crate) cached: Cached<Pod>,
    fields: Arc<Fields>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    uid: String,
    creation_timestamp: Option<Time>,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Spec {
    node_name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    phase: Option<String>,
    reason: Option<String>,
    conditions: Option<Vec<Condition>>,
    init_container_statuses: Option<Vec<ContainerStatus>>,
    container_statuses: Option<Vec<ContainerStatus>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Condition {
    r#type: String,
    status: String,
    last_transition_time: Option<Time>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ContainerStatus {
    restart_count: i64,
}

fn seconds(time: Option<&Time>) -> i64 {
    time.map_or(0, |time| time.0.as_second())
}

impl PodSummary {
    pub(crate) fn new(cached: &Cached<Pod>) -> Result<PodSummary, Error> {
        let mut fields: Fields = cached.project()?;
        if let Some(annotations) = &mut fields.metadata.annotations {
            annotations.retain(|key, _| KEPT_ANNOTATIONS.contains(&key.as_str()));
        }
        Ok(PodSummary { fields: Arc::new(fields), cached: cached.clone() })
    }

    pub(crate) fn all(pods: &[Cached<Pod>]) -> Result<Vec<PodSummary>, Error> {
        pods.iter().map(PodSummary::new).collect()
    }

    pub(crate) fn key(&self) -> ObjectKey {
        self.cached.key()
    }

    pub(crate) fn name(&self) -> &str {
        self.cached.name()
    }

    pub(crate) fn uid(&self) -> &str {
        &self.fields.metadata.uid
    }

    /// Empty until it is scheduled.
    pub(crate) fn node_name(&self) -> &str {
        self.fields.spec.node_name.as_deref().unwrap_or_default()
    }

    pub(crate) fn phase(&self) -> &str {
        self.fields.status.phase.as_deref().unwrap_or("Pending")
    }

    pub(crate) fn is_terminal(&self) -> bool {
        matches!(self.phase(), "Succeeded" | "Failed")
    }

    pub(crate) fn is_deleting(&self) -> bool {
        self.cached.is_deleting()
    }

    /// Being deleted, and not terminal yet.
    pub(crate) fn is_terminating(&self) -> bool {
        self.is_deleting() && !self.is_terminal()
    }

    /// Whether the kubelet has evicted it.
    pub(crate) fn is_evicted(&self) -> bool {
        self.phase() == "Failed" && self.fields.status.reason.as_deref() == Some("Evicted")
    }

    /// Neither terminal nor being deleted.
    pub(crate) fn is_active(&self) -> bool {
        !self.is_terminal() && !self.is_deleting()
    }

    /// The Unix time at which it became ready; `None` while it is not.
    pub(crate) fn ready_since(&self) -> Option<i64> {
        let mut conditions = self.fields.status.conditions.iter().flatten();
        let ready = conditions.find(|condition| condition.r#type == "Ready" && condition.status == "True")?;
        Some(seconds(ready.last_transition_time.as_ref()))
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.ready_since().is_some()
    }

    /// Whether it has been ready for `minReadySeconds`.
    pub(crate) fn is_available(&self, min_ready_seconds: i64, now: i64) -> bool {
        self.ready_since().is_some_and(|since| min_ready_seconds == 0 || since + min_ready_seconds <= now)
    }

    /// The Unix time of its creation.
    pub(crate) fn created(&self) -> i64 {
        seconds(self.fields.metadata.creation_timestamp.as_ref())
    }

    /// The restarts of all its containers, init containers included.
    pub(crate) fn restarts(&self) -> i64 {
        let status = &self.fields.status;
        let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        containers.map(|container| container.restart_count).sum()
    }

    fn max_restarts(&self) -> Option<i64> {
        self.fields.status.container_statuses.iter().flatten().map(|container| container.restart_count).max()
    }

    fn max_sidecar_restarts(&self) -> Option<i32> {
        // Few pods have to be decoded.
        self.fields
            .status
            .init_container_statuses
            .iter()
            .flatten()
            .find(|status| status.restart_count > 0)?;
        let pod = self.cached.decode().ok()?;
        let mut sidecars = pod.spec?.init_containers?;
        sidecars.retain(|container| container.restart_policy.as_deref() == Some("Always"));
        let mut statuses = pod.status?.init_container_statuses?;
        statuses.retain(|status| sidecars.iter().any(|sidecar| sidecar.name == status.name));
        statuses.iter().map(|status| status.restart_count).max()
    }

    /// One of [`KEPT_ANNOTATIONS`].
    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.fields.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// Sorts first the pod to delete first. `colocated` counts the related active pods on its node.
    pub(crate) fn deletion_rank(&self, colocated: usize, now: i64) -> impl Ord + use<> {
        let phase = match self.phase() {
            "Pending" => 0,
            "Unknown" => 1,
            _ => 2,
        };
        // Ages compare by their logarithm, so that of about equally old pods it is not always the newest.
        let age = |since: i64| (now - since).max(0).checked_ilog2().map_or(0, |magnitude| magnitude + 1);
        (
            !self.node_name().is_empty(),
            phase,
            self.is_ready(),
            self.annotation(POD_DELETION_COST).and_then(|cost| cost.parse::<i64>().ok()).unwrap_or(0),
            Reverse(colocated),
            self.ready_since().map_or(0, age),
            Reverse((self.max_restarts().unwrap_or(0), self.max_sidecar_restarts().unwrap_or(0))),
            age(self.created()),
            self.uid().to_owned(),
        )
    }
}

/// How long until the next of these pods becomes available.
pub(crate) fn next_available(pods: &[PodSummary], min_ready_seconds: i64, now: i64) -> Option<Duration> {
    let waits = pods.iter().filter_map(|pod| Some(pod.ready_since()? + min_ready_seconds - now));
    let next = waits.filter(|wait| *wait > 0).min()?;
    Some(Duration::from_secs(next.unsigned_abs()))
}

/// A pod's status with this [`DISRUPTION_TARGET`] condition.
pub(crate) fn with_disruption_target(pod: &Pod, value: &str, reason: &str, message: &str) -> PodStatus {
    let mut status = pod.status.clone().unwrap_or_default();
    conditions::set(&mut status.conditions, DISRUPTION_TARGET, value, reason, message).observed_generation =
        pod.metadata.generation;
    status
}
