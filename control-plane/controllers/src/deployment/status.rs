//! What a deployment says of its rollout.

use serde_json::{Value, json};
use skiff_apiserver::object;

use super::replica_sets::Family;
use super::rolling::Limits;
use crate::conditions;
use crate::replicas::counted;

const PROGRESSING: &str = "Progressing";
const AVAILABLE: &str = "Available";
/// Everything is there.
const DONE: &str = "NewReplicaSetAvailable";
const LATE: &str = "ProgressDeadlineExceeded";

/// What was done to a deployment's new replica set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Nothing to tell of.
    None,
    /// It was made.
    Created(String),
    /// It was there already.
    Found(String),
}

/// The new status, and seconds until the rollout is late.
pub(super) fn status(
    deployment: &Value,
    family: &Family,
    limits: &Limits,
    step: &Step,
) -> (Value, Option<i64>) {
    let of_new = |path| family.new.as_ref().map_or(0, |set| set.count(path));
    let available = family.sum("status.availableReplicas");
    let mut status = json!({
        "observedGeneration": deployment["metadata"]["generation"],
        "replicas": family.sum("status.replicas"),
        "updatedReplicas": of_new("status.replicas"),
        "readyReplicas": family.sum("status.readyReplicas"),
        "availableReplicas": available,
        "unavailableReplicas": (family.sum("spec.replicas") - available).max(0),
        "collisionCount": deployment["status"]["collisionCount"],
    });
    conditions::keep(&mut status, deployment);
    if available >= limits.wanted - limits.unavailable {
        confirm(
            &mut status,
            AVAILABLE,
            "True",
            "MinimumReplicasAvailable",
            "Deployment has minimum availability.",
        );
    } else {
        let message = "Deployment does not have minimum availability.";
        confirm(&mut status, AVAILABLE, "False", "MinimumReplicasUnavailable", message);
    }
    let failure =
        family.all().find_map(|set| conditions::get(&set.object["status"], "ReplicaFailure")).cloned();
    match &failure {
        Some(failure) => {
            let text = |field| failure[field].as_str().unwrap_or_default();
            confirm(&mut status, "ReplicaFailure", "True", text("reason"), text("message"));
        }
        None => conditions::remove(&mut status, "ReplicaFailure"),
    }
    let late = progress(&mut status, deployment, family, limits, step);
    let mut status = counted(status);
    if status["replicas"] == 0
        && let Some(fields) = status.as_object_mut()
    {
        fields.shift_remove("replicas");
    }
    (status, late)
}

/// Says how the rollout goes; answers seconds until it is late.
fn progress(
    status: &mut Value,
    deployment: &Value,
    family: &Family,
    limits: &Limits,
    step: &Step,
) -> Option<i64> {
    let paused = object::flag(deployment, "spec.paused");
    let reason = conditions::get(status, PROGRESSING).map(|c| object::text(c, "reason").to_owned());
    let deadline =
        deployment["spec"]["progressDeadlineSeconds"].as_i64().filter(|seconds| *seconds < i32::MAX.into());
    if paused {
        if reason.as_deref() != Some(LATE) {
            confirm(status, PROGRESSING, "Unknown", "DeploymentPaused", "Deployment is paused");
        }
        return None;
    }
    if reason.as_deref() == Some("DeploymentPaused") {
        confirm(status, PROGRESSING, "Unknown", "DeploymentResumed", "Deployment is resumed");
    }
    match step {
        Step::Created(name) => {
            renew(
                status,
                PROGRESSING,
                "True",
                "NewReplicaSetCreated",
                &format!("Created new replica set {name:?}"),
            );
        }
        Step::Found(name) if reason.is_none() => {
            renew(
                status,
                PROGRESSING,
                "True",
                "FoundNewReplicaSet",
                &format!("Found new replica set {name:?}"),
            );
        }
        _ => {}
    }
    let deadline = deadline?;
    let count = |status: &Value, field: &str| status[field].as_i64().unwrap_or(0);
    let all_updated = count(status, "replicas") == count(status, "updatedReplicas");
    if all_updated && reason.as_deref() == Some(DONE) {
        return None;
    }
    let what = match &family.new {
        Some(set) => format!("ReplicaSet {:?}", set.key.name),
        None => format!("Deployment {:?}", object::text(deployment, "metadata.name")),
    };
    if is_complete(status, limits) {
        renew(status, PROGRESSING, "True", DONE, &format!("{what} has successfully progressed."));
        return None;
    }
    let before = &deployment["status"];
    let old = |status: &Value| count(status, "replicas") - count(status, "updatedReplicas");
    let more = |field| count(status, field) > count(before, field);
    if more("updatedReplicas")
        || more("readyReplicas")
        || more("availableReplicas")
        || old(status) < old(before)
    {
        renew(status, PROGRESSING, "True", "ReplicaSetUpdated", &format!("{what} is progressing."));
        return Some(deadline);
    }
    let condition = conditions::get(status, PROGRESSING)?;
    if condition["reason"] == LATE || condition["reason"] == DONE {
        return None;
    }
    let since = object::time(condition, "lastUpdateTime").unwrap_or_else(object::now);
    let left = since + deadline - object::now();
    if left < 0 {
        renew(status, PROGRESSING, "False", LATE, &format!("{what} has timed out progressing."));
        return None;
    }
    Some(left)
}

/// Whether the new template is all that runs.
pub(super) fn is_complete(status: &Value, limits: &Limits) -> bool {
    let is = |field: &str| status[field].as_i64().unwrap_or(0) == limits.wanted;
    is("updatedReplicas") && is("replicas") && is("availableReplicas")
}

/// Sets a condition, unless it says the same already.
fn confirm(status: &mut Value, kind: &str, holds: &str, reason: &str, message: &str) {
    let same = |condition: &Value| condition["status"] == holds && condition["reason"] == reason;
    if !conditions::get(status, kind).is_some_and(same) {
        renew(status, kind, holds, reason, message);
    }
}

/// Sets a condition as confirmed now.
fn renew(status: &mut Value, kind: &str, holds: &str, reason: &str, message: &str) {
    let now = object::timestamp(object::now());
    let before = conditions::get(status, kind).filter(|condition| condition["status"] == holds);
    let since =
        before.map_or_else(|| now.clone().into(), |condition| condition["lastTransitionTime"].clone());
    let new = json!({
        "type": kind,
        "status": holds,
        "lastUpdateTime": now,
        "lastTransitionTime": since,
        "reason": reason,
        "message": message,
    });
    conditions::replace(status, kind, Some(new));
}
