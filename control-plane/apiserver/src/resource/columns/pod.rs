//! The READY, STATUS and RESTARTS columns of a pod.
//!
//! Upstream: `printPod`.

use serde_json::Value;

use super::{duration, text};
use crate::object;

/// Containers that are ready, of all: `1/2`.
pub(super) fn ready(pod: &Value) -> String {
    let sidecars = sidecars(pod);
    let all = text::count(pod, "spec.containers") + sidecars.len();
    let main = text::items(pod, "status.containerStatuses")
        .iter()
        .filter(|status| object::flag(status, "ready") && object::at(status, "state.running").is_some());
    let beside = text::items(pod, "status.initContainerStatuses")
        .iter()
        .filter(|status| sidecars.contains(&object::text(status, "name")) && object::flag(status, "ready"));
    format!("{}/{all}", main.count() + beside.count())
}

/// Sidecars: init containers that keep running.
fn sidecars(pod: &Value) -> Vec<&str> {
    let init = text::items(pod, "spec.initContainers").iter();
    let lasting = init.filter(|container| object::text(container, "restartPolicy") == "Always");
    lasting.map(|container| object::text(container, "name")).collect()
}

/// The restart count, and the time since the last restart.
pub(super) fn restarts(pod: &Value) -> String {
    let statuses = ["status.containerStatuses", "status.initContainerStatuses"];
    let statuses = || statuses.iter().flat_map(|path| text::items(pod, path));
    let count: i64 = statuses().filter_map(|status| status["restartCount"].as_i64()).sum();
    let last = statuses().filter_map(|status| object::time(status, "lastState.terminated.finishedAt")).max();
    match last {
        Some(last) if count > 0 => format!("{count} ({} ago)", duration::human(object::now() - last)),
        _ => count.to_string(),
    }
}

/// The STATUS column.
pub(super) fn status(pod: &Value) -> String {
    let phase = object::text(pod, "status.phase");
    let reason = match object::text(pod, "status.reason") {
        "" if is_gated(pod) => "SchedulingGated",
        "" => phase,
        reason => reason,
    };
    let (reason, initializing) = match initialization(pod) {
        Some(reason) => (reason, true),
        None => (reason.to_owned(), false),
    };
    let reason = if initializing { reason } else { containers(pod).unwrap_or(reason) };
    let is_over = matches!(phase, "Succeeded" | "Failed");
    match object::at(pod, "metadata.deletionTimestamp") {
        Some(_) if object::text(pod, "status.reason") == "NodeLost" => "Unknown".to_owned(),
        Some(_) if !is_over => "Terminating".to_owned(),
        _ => reason,
    }
}

fn is_gated(pod: &Value) -> bool {
    text::items(pod, "status.conditions").iter().any(|condition| {
        object::text(condition, "type") == "PodScheduled"
            && object::text(condition, "reason") == "SchedulingGated"
    })
}

/// The status of the first init container that has not finished.
fn initialization(pod: &Value) -> Option<String> {
    let statuses = text::items(pod, "status.initContainerStatuses");
    let sidecars = sidecars(pod);
    for (index, status) in statuses.iter().enumerate() {
        let ended = object::at(status, "state.terminated");
        let is_sidecar = sidecars.contains(&object::text(status, "name"));
        if ended.is_some_and(|ended| ended["exitCode"] == 0) || is_sidecar && object::flag(status, "started")
        {
            continue;
        }
        let waiting = object::text(status, "state.waiting.reason");
        return Some(match ended {
            Some(ended) => format!("Init:{}", end(ended)),
            None if !matches!(waiting, "" | "PodInitializing") => format!("Init:{waiting}"),
            None => format!("Init:{index}/{}", text::count(pod, "spec.initContainers")),
        });
    }
    None
}

/// The reason why a container terminated.
fn end(terminated: &Value) -> String {
    match (object::text(terminated, "reason"), terminated["signal"].as_i64().unwrap_or(0)) {
        ("", 0) => format!("ExitCode:{}", terminated["exitCode"]),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

/// The status derived from the containers; the first with a reason decides.
fn containers(pod: &Value) -> Option<String> {
    let statuses = text::items(pod, "status.containerStatuses");
    let mut said = None;
    let mut running = false;
    for status in statuses.iter().rev() {
        match (object::text(status, "state.waiting.reason"), object::at(status, "state.terminated")) {
            ("", Some(ended)) => said = Some(end(ended)),
            ("", None) => {
                running |= object::flag(status, "ready") && object::at(status, "state.running").is_some();
            }
            (reason, _) => said = Some(reason.to_owned()),
        }
    }
    match said.as_deref() {
        Some("Completed") if running && text::condition(pod, "Ready") == "True" => Some("Running".to_owned()),
        Some("Completed") if running => Some("NotReady".to_owned()),
        _ => said,
    }
}
