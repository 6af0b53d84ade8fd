//! A Deployment's status and conditions.
//!
//! Upstream: `pkg/controller/deployment/progress.go`, and `calculateStatus` in `sync.go`.

use skiff_kube::api::apps::v1::{Deployment, DeploymentCondition, DeploymentStatus};
use skiff_kube::{Object, conditions, now, now_seconds};

use super::replica_sets::{
    ReplicaSets, actual_replicas, available_replicas, ready_replicas, replicas, terminating_replicas,
};
use super::rolling::Strategy;
use super::saturate;
use crate::util::nonzero;

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "Available";
const REPLICA_FAILURE: &str = "ReplicaFailure";

const NEW_REPLICA_SET_AVAILABLE: &str = "NewReplicaSetAvailable";
pub(super) const CREATE_ERROR: &str = "ReplicaSetCreateError";
const TIMED_OUT: &str = "ProgressDeadlineExceeded";
const PAUSED: &str = "DeploymentPaused";

/// How a reconcile came by the new ReplicaSet, with its name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum NewReplicaSet {
    Created(String),
    Found(String),
}

/// The new status, and the seconds until the progress deadline.
pub(super) fn calculate(
    deployment: &Deployment,
    sets: &ReplicaSets,
    strategy: &Strategy,
    new: Option<&NewReplicaSet>,
) -> (DeploymentStatus, Option<i64>) {
    let (old, available) = (deployment.status.as_ref(), sets.sum(available_replicas));
    let count = |count: i64| nonzero(saturate(count));
    let mut status = DeploymentStatus {
        observed_generation: deployment.metadata.generation,
        replicas: count(sets.sum(actual_replicas)),
        updated_replicas: count(sets.new.as_ref().map_or(0, actual_replicas)),
        ready_replicas: count(sets.sum(ready_replicas)),
        available_replicas: count(available),
        unavailable_replicas: count(sets.sum(replicas) - available),
        collision_count: old.and_then(|old| nonzero(old.collision_count?)),
        conditions: old.and_then(|old| old.conditions.clone()),
        terminating_replicas: sets.all().map(terminating_replicas).sum::<Option<i64>>().map(saturate),
    };
    if available >= strategy.min_available() {
        let message = "Deployment has minimum availability.";
        set_condition(&mut status, AVAILABLE, "True", "MinimumReplicasAvailable", message);
    } else {
        let message = "Deployment does not have minimum availability.";
        set_condition(&mut status, AVAILABLE, "False", "MinimumReplicasUnavailable", message);
    }
    match sets.all().find_map(|set| conditions::find(&set.status.as_ref()?.conditions, REPLICA_FAILURE)) {
        Some(failure) => {
            set_condition(&mut status, REPLICA_FAILURE, "True", text(&failure.reason), text(&failure.message))
        }
        None => conditions::remove(&mut status.conditions, REPLICA_FAILURE),
    }
    let deadline = sync_progress(&mut status, deployment, sets, strategy, new);
    (status, deadline)
}

/// The largest value stands for no deadline.
fn progress_deadline(deployment: &Deployment) -> Option<i64> {
    deployment.spec.as_ref()?.progress_deadline_seconds.filter(|seconds| *seconds < i32::MAX).map(i64::from)
}

/// The status of a Deployment whose new ReplicaSet was refused.
pub(super) fn with_create_error(deployment: &Deployment, message: &str) -> DeploymentStatus {
    let mut status = deployment.status.clone().unwrap_or_default();
    if progress_deadline(deployment).is_some() {
        set_condition(&mut status, PROGRESSING, "False", CREATE_ERROR, message);
    }
    status
}

/// Updates the condition Progressing; returns the seconds until the progress deadline.
fn sync_progress(
    status: &mut DeploymentStatus,
    deployment: &Deployment,
    sets: &ReplicaSets,
    strategy: &Strategy,
    new: Option<&NewReplicaSet>,
) -> Option<i64> {
    let spec = deployment.spec.as_ref()?;
    let Some(deadline) = progress_deadline(deployment) else {
        conditions::remove(&mut status.conditions, PROGRESSING);
        return None;
    };
    let reason =
        conditions::find(&status.conditions, PROGRESSING).map(|condition| text(&condition.reason).to_owned());
    let reason = reason.as_deref();
    if spec.paused == Some(true) {
        if reason != Some(TIMED_OUT) {
            set_condition(status, PROGRESSING, "Unknown", PAUSED, "Deployment is paused");
        }
        return None;
    }
    if reason == Some(PAUSED) {
        set_condition(status, PROGRESSING, "Unknown", "DeploymentResumed", "Deployment is resumed");
    }
    let progressed = |status: &mut DeploymentStatus, reason: &str, message: String| {
        touch_condition(status, PROGRESSING, "True", reason, &message)
    };
    match new {
        Some(NewReplicaSet::Created(name)) => {
            progressed(status, "NewReplicaSetCreated", format!("Created new replica set {name:?}"))
        }
        Some(NewReplicaSet::Found(name)) if reason.is_none() => {
            progressed(status, "FoundNewReplicaSet", format!("Found new replica set {name:?}"))
        }
        _ => {}
    }
    if old_replicas(status) == 0 && reason == Some(NEW_REPLICA_SET_AVAILABLE) {
        return None;
    }
    let subject = match &sets.new {
        Some(set) => format!("ReplicaSet {:?}", set.name()),
        None => format!("Deployment {:?}", deployment.name()),
    };
    if is_complete(status, strategy) {
        progressed(status, NEW_REPLICA_SET_AVAILABLE, format!("{subject} has successfully progressed."));
        return None;
    }
    if is_progressing(deployment.status.as_ref().unwrap_or(&DeploymentStatus::default()), status) {
        progressed(status, "ReplicaSetUpdated", format!("{subject} is progressing."));
        return Some(deadline);
    }
    let condition = conditions::find(&status.conditions, PROGRESSING)?;
    if matches!(text(&condition.reason), TIMED_OUT | NEW_REPLICA_SET_AVAILABLE) {
        return None;
    }
    let since = condition.last_update_time.as_ref().map_or_else(now_seconds, |time| time.0.as_second());
    let left = since + deadline - now_seconds();
    if left < 0 {
        let message = format!("{subject} has timed out progressing.");
        touch_condition(status, PROGRESSING, "False", TIMED_OUT, &message);
        return None;
    }
    Some(left)
}

fn text(field: &Option<String>) -> &str {
    field.as_deref().unwrap_or_default()
}

fn number(field: Option<i32>) -> i64 {
    field.unwrap_or(0).into()
}

fn old_replicas(status: &DeploymentStatus) -> i64 {
    number(status.replicas) - number(status.updated_replicas)
}

fn is_progressing(old: &DeploymentStatus, new: &DeploymentStatus) -> bool {
    number(new.updated_replicas) > number(old.updated_replicas)
        || number(new.ready_replicas) > number(old.ready_replicas)
        || number(new.available_replicas) > number(old.available_replicas)
        || old_replicas(new) < old_replicas(old)
}

/// Whether all replicas are updated and available, and no old one is left.
pub(super) fn is_complete(status: &DeploymentStatus, strategy: &Strategy) -> bool {
    let counts = [status.updated_replicas, status.replicas, status.available_replicas];
    counts.into_iter().all(|count| number(count) == strategy.replicas)
}

/// Sets a condition, unless it has that status and reason already.
fn set_condition(status: &mut DeploymentStatus, type_: &str, value: &str, reason: &str, message: &str) {
    let same =
        |condition: &DeploymentCondition| condition.status == value && text(&condition.reason) == reason;
    if !conditions::find(&status.conditions, type_).is_some_and(same) {
        touch_condition(status, type_, value, reason, message);
    }
}

/// Sets a condition and its `lastUpdateTime`.
fn touch_condition(status: &mut DeploymentStatus, type_: &str, value: &str, reason: &str, message: &str) {
    conditions::set(&mut status.conditions, type_, value, reason, message).last_update_time = Some(now());
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn status_of(deployment: &Value, new: &Value, old: &[&Value]) -> DeploymentStatus {
        let deployment: Deployment = from_value(deployment.clone()).unwrap();
        let sets =
            ReplicaSets { new: from_value(new.clone()).unwrap(), old: from_value(json!(old)).unwrap() };
        calculate(&deployment, &sets, &Strategy::of(deployment.spec.as_ref().unwrap()), None).0
    }

    #[test]
    fn the_stored_status_of_a_complete_rollout_is_unchanged() {
        let condition = |type_, reason| {
            let time = "2020-01-01T00:00:00Z";
            json!({ "type": type_, "status": "True", "reason": reason, "lastUpdateTime": time, "lastTransitionTime": time })
        };
        let stored = json!({
            "observedGeneration": 3, "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2, "availableReplicas": 2,
            "terminatingReplicas": 0,
            "conditions": [condition(AVAILABLE, "MinimumReplicasAvailable"), condition(PROGRESSING, NEW_REPLICA_SET_AVAILABLE)],
        });
        let spec = json!({ "replicas": 2, "progressDeadlineSeconds": 600 });
        let deployment = json!({ "metadata": { "generation": 3 }, "spec": spec, "status": stored });
        let set =
            json!({ "spec": spec, "status": { "replicas": 2, "readyReplicas": 2, "availableReplicas": 2 } });
        assert_eq!(json!(status_of(&deployment, &set, &[])), stored);
    }

    #[test]
    fn sums_of_replicas_saturate() {
        let huge = json!({ "spec": { "replicas": i32::MAX } });
        assert_eq!(status_of(&huge, &huge, &[&huge]).unavailable_replicas, Some(i32::MAX));
    }
}
