//! Printer columns of workloads.

use std::collections::HashSet;

use serde_json::Value;

use super::text::{self, NONE};
use super::{Cell, Column, NAME, OLD, duration, made, number, pod, wide};
use crate::object;

const CONTAINERS: Column = wide("Containers", |v| text::each(v, "spec.template.spec.containers", "name"));
const IMAGES: Column = wide("Images", |v| text::each(v, "spec.template.spec.containers", "image"));
const SELECTOR: Column = wide("Selector", |v| text::selector(v, "spec.selector"));

fn of(value: &Value, part: &str, all: &str) -> String {
    let number = |path| object::at(value, path).and_then(Value::as_i64).unwrap_or(0);
    format!("{}/{}", number(part), number(all))
}

/// The columns of Pods.
pub const POD: &[Column] = &[
    NAME,
    made("Ready", pod::ready),
    made("Status", pod::status),
    made("Restarts", pod::restarts),
    OLD,
    Column::wide("IP", Cell::Text("status.podIP", NONE)),
    Column::wide("Node", Cell::Text("spec.nodeName", NONE)),
    Column::wide("Nominated Node", Cell::Text("status.nominatedNodeName", NONE)),
    wide("Readiness Gates", |v| {
        let gates = text::items(v, "spec.readinessGates");
        let conditions = text::items(v, "status.conditions").iter().filter(|one| one["status"] == "True");
        let held: HashSet<&str> = conditions.map(|one| object::text(one, "type")).collect();
        let met = gates.iter().filter(|gate| held.contains(object::text(gate, "conditionType")));
        if gates.is_empty() { NONE.to_owned() } else { format!("{}/{}", met.count(), gates.len()) }
    }),
];

/// The columns of PodTemplates.
pub const POD_TEMPLATE: &[Column] = &[
    NAME,
    made("Containers", |v| text::each(v, "template.spec.containers", "name")),
    made("Images", |v| text::each(v, "template.spec.containers", "image")),
    made("Pod Labels", |v| text::labels(v, "template.metadata.labels")),
];

/// The columns of ReplicaSets and ReplicationControllers.
pub const REPLICAS: &[Column] = &[
    NAME,
    number("Desired", "spec.replicas"),
    number("Current", "status.replicas"),
    number("Ready", "status.readyReplicas"),
    OLD,
    CONTAINERS,
    IMAGES,
    // A ReplicationController's selector is a map of labels.
    wide("Selector", |v| match object::text(v, "kind") {
        "ReplicationController" => text::labels(v, "spec.selector"),
        _ => text::selector(v, "spec.selector"),
    }),
];

/// The columns of the subresource `scale`.
pub const SCALE: &[Column] = &[
    super::field("Name", "metadata.name"),
    number("Desired", "spec.replicas"),
    number("Available", "status.replicas"),
    OLD,
];

/// The columns of Deployments.
pub const DEPLOYMENT: &[Column] = &[
    NAME,
    made("Ready", |v| of(v, "status.readyReplicas", "spec.replicas")),
    number("Up-to-date", "status.updatedReplicas").declared("string"),
    number("Available", "status.availableReplicas").declared("string"),
    OLD,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

/// The columns of StatefulSets.
pub const STATEFUL_SET: &[Column] =
    &[NAME, made("Ready", |v| of(v, "status.readyReplicas", "spec.replicas")), OLD, CONTAINERS, IMAGES];

/// The columns of DaemonSets.
pub const DAEMON_SET: &[Column] = &[
    NAME,
    number("Desired", "status.desiredNumberScheduled"),
    number("Current", "status.currentNumberScheduled"),
    number("Ready", "status.numberReady"),
    number("Up-to-date", "status.updatedNumberScheduled"),
    number("Available", "status.numberAvailable"),
    made("Node Selector", |v| text::labels(v, "spec.template.spec.nodeSelector")),
    OLD,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

/// The columns of Jobs.
pub const JOB: &[Column] = &[
    NAME,
    made("Status", |v| {
        let known = ["Complete", "Failed", "Suspended", "FailureTarget", "SuccessCriteriaMet"];
        let status = match known.into_iter().find(|kind| text::condition(v, kind) == "True") {
            Some(finished @ ("Complete" | "Failed")) => finished,
            _ if text::is_deleting(v) => "Terminating",
            held => held.unwrap_or("Running"),
        };
        status.to_owned()
    }),
    made("Completions", |v| {
        let done = object::at(v, "status.succeeded").and_then(Value::as_i64).unwrap_or(0);
        match (object::at(v, "spec.completions"), object::at(v, "spec.parallelism").and_then(Value::as_i64)) {
            (Some(all), _) => format!("{done}/{all}"),
            (None, Some(many @ 2..)) => format!("{done}/1 of {many}"),
            (None, _) => format!("{done}/1"),
        }
    }),
    made("Duration", |v| match object::time(v, "status.startTime") {
        None => String::new(),
        Some(start) => {
            duration::human(object::time(v, "status.completionTime").unwrap_or_else(object::now) - start)
        }
    }),
    OLD,
    CONTAINERS,
    IMAGES,
    SELECTOR,
];

const CRON_POD: &str = "spec.jobTemplate.spec.template.spec.containers";

/// The columns of CronJobs.
pub const CRON_JOB: &[Column] = &[
    NAME,
    Column::new("Schedule", Cell::Text("spec.schedule", "")),
    Column::new("Timezone", Cell::Text("spec.timeZone", NONE)),
    made("Suspend", |v| if object::flag(v, "spec.suspend") { "True" } else { "False" }.to_owned())
        .declared("boolean"),
    Column::new("Active", Cell::Count("status.active")),
    Column::new("Last Schedule", Cell::Since("status.lastScheduleTime")),
    OLD,
    wide("Containers", |v| text::each(v, CRON_POD, "name")),
    wide("Images", |v| text::each(v, CRON_POD, "image")),
    wide("Selector", |v| text::selector(v, "spec.jobTemplate.spec.selector")),
];
