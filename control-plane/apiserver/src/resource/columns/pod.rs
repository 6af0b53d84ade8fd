//! The READY, STATUS and RESTARTS columns of a pod.
//!
//! Upstream: `printPod`.

use std::collections::HashSet;

use serde_json::{Value, json};

use super::{duration, text};
use crate::object;

/// The container statuses that the columns count. An init container that is not done hides those after it, and the
/// main containers too until the pod is initialized.
struct Containers<'a> {
    sidecars: HashSet<&'a str>,
    init: &'a [Value],
    /// The last of `init` is not done.
    is_initializing: bool,
    main: Option<&'a [Value]>,
}

impl<'a> Containers<'a> {
    fn of(pod: &'a Value) -> Containers<'a> {
        let sidecars =
            text::items(pod, "spec.initContainers").iter().filter(|one| one["restartPolicy"] == "Always");
        let sidecars: HashSet<&str> = sidecars.map(|container| object::text(container, "name")).collect();
        let init = text::items(pod, "status.initContainerStatuses");
        let is_done = |status: &Value| {
            status["state"]["terminated"]["exitCode"] == 0
                || sidecars.contains(object::text(status, "name")) && object::flag(status, "started")
        };
        let pending = init.iter().position(|status| !is_done(status));
        let is_initialized = pending.is_none() || text::condition(pod, "Initialized") == "True";
        Containers {
            init: pending.and_then(|last| init.get(..=last)).unwrap_or(init),
            is_initializing: pending.is_some(),
            main: is_initialized.then(|| text::items(pod, "status.containerStatuses")),
            sidecars,
        }
    }

    fn sidecar_statuses(&self) -> impl Iterator<Item = &'a Value> {
        self.init.iter().filter(|status| self.sidecars.contains(object::text(status, "name")))
    }
}

fn is_running(status: &Value) -> bool {
    object::flag(status, "ready") && status["state"]["running"].is_object()
}

/// Containers that are ready, of all: `1/2`.
pub(super) fn ready(pod: &Value) -> String {
    let containers = Containers::of(pod);
    let main = containers.main.unwrap_or_default().iter().filter(|status| is_running(status));
    let sidecars = containers
        .sidecar_statuses()
        .filter(|one| object::flag(one, "started") && object::flag(one, "ready"));
    let all = text::count(pod, "spec.containers") + containers.sidecars.len();
    format!("{}/{all}", main.count() + sidecars.count())
}

/// The restart count, and the time since the last restart.
pub(super) fn restarts(pod: &Value) -> String {
    let containers = Containers::of(pod);
    let statuses: Vec<&Value> = match containers.main {
        Some(main) => containers.sidecar_statuses().chain(main).collect(),
        None => containers.init.iter().collect(),
    };
    let count =
        statuses.iter().filter_map(|status| status["restartCount"].as_i64()).fold(0, i64::saturating_add);
    match statuses.iter().filter_map(|status| object::time(status, "lastState.terminated.finishedAt")).max() {
        Some(last) if count > 0 => format!("{count} ({} ago)", duration::human(object::now() - last)),
        _ => count.to_string(),
    }
}

/// The STATUS column.
pub(super) fn status(pod: &Value) -> String {
    let (phase, reason) = (object::text(pod, "status.phase"), object::text(pod, "status.reason"));
    if text::is_deleting(pod) && reason == "NodeLost" {
        return "Unknown".to_owned();
    }
    if text::is_deleting(pod) && !matches!(phase, "Succeeded" | "Failed") {
        return "Terminating".to_owned();
    }
    let containers = Containers::of(pod);
    let reason =
        containers.main.and_then(|main| main_reason(pod, main)).or_else(|| init_reason(pod, &containers));
    reason.unwrap_or_else(|| match text::of_condition(pod, "PodScheduled", "reason") {
        gated @ "SchedulingGated" => gated.to_owned(),
        _ => text::first_of(pod, &["status.reason", "status.phase"]).to_owned(),
    })
}

/// The state of the init container that is not done.
fn init_reason(pod: &Value, containers: &Containers<'_>) -> Option<String> {
    let (status, done) = containers.init.split_last().filter(|_| containers.is_initializing)?;
    Some(match reason(status).filter(|reason| reason != "PodInitializing") {
        Some(reason) => format!("Init:{reason}"),
        None => format!("Init:{}/{}", done.len(), text::count(pod, "spec.initContainers")),
    })
}

/// The first container with a reason decides, but `Completed` gives way to one that runs or has failed.
fn main_reason(pod: &Value, statuses: &[Value]) -> Option<String> {
    let first = statuses.iter().find_map(reason)?;
    if first != "Completed" {
        return Some(first);
    }
    let has_failed =
        |status: &&Value| status["state"]["terminated"]["exitCode"].as_i64().is_some_and(|code| code != 0);
    Some(match (statuses.iter().any(is_running), statuses.iter().find(has_failed).and_then(reason)) {
        (true, _) if text::condition(pod, "Ready") == "True" => "Running".to_owned(),
        (_, Some(failure)) => failure,
        (true, None) => "NotReady".to_owned(),
        (false, None) => first,
    })
}

/// Why a container waits or has terminated.
fn reason(status: &Value) -> Option<String> {
    let terminated = &status["state"]["terminated"];
    let number = |field: &str| terminated[field].as_i64().unwrap_or(0);
    Some(match text::first_of(status, &["state.waiting.reason", "state.terminated.reason"]) {
        "" if !terminated.is_object() => return None,
        "" if number("signal") != 0 => format!("Signal:{}", number("signal")),
        "" => format!("ExitCode:{}", number("exitCode")),
        reason => reason.to_owned(),
    })
}

/// The `TableRowCondition` of a pod that has finished.
pub(crate) fn row_condition(pod: &Value) -> Option<Value> {
    let phase = object::text(pod, "status.phase");
    let message = match phase {
        "Succeeded" => "The pod has completed successfully.",
        "Failed" => "The pod failed.",
        _ => return None,
    };
    Some(json!({ "type": "Completed", "status": "True", "reason": phase, "message": message }))
}
