//! Printer columns of workloads, Services, Ingresses and endpoints.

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
        let met =
            gates.iter().filter(|gate| text::condition(v, object::text(gate, "conditionType")) == "True");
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
    wide("Selector", |v| match object::at(v, "spec.selector.matchLabels") {
        Some(_) => text::selector(v, "spec.selector"),
        None => text::labels(v, "spec.selector"),
    }),
];

/// The columns of Deployments.
pub const DEPLOYMENT: &[Column] = &[
    NAME,
    made("Ready", |v| of(v, "status.readyReplicas", "spec.replicas")),
    number("Up-to-date", "status.updatedReplicas"),
    number("Available", "status.availableReplicas"),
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
        let held = known.iter().find(|kind| text::condition(v, kind) == "True");
        match held {
            Some(held) => (*held).to_owned(),
            None if object::at(v, "metadata.deletionTimestamp").is_some() => "Terminating".to_owned(),
            None => "Running".to_owned(),
        }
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
    Column::new("Suspend", Cell::Text("spec.suspend", "False")),
    Column::new("Active", Cell::Count("status.active")),
    Column::new("Last Schedule", Cell::Since("status.lastScheduleTime")),
    OLD,
    wide("Containers", |v| text::each(v, CRON_POD, "name")),
    wide("Images", |v| text::each(v, CRON_POD, "image")),
    wide("Selector", |v| text::selector(v, "spec.jobTemplate.spec.selector")),
];

/// The columns of Services.
pub const SERVICE: &[Column] = &[
    NAME,
    Column::new("Type", Cell::Text("spec.type", "")),
    Column::new("Cluster-IP", Cell::Text("spec.clusterIP", NONE)),
    made("External-IP", external_addresses),
    made("Port(s)", |v| {
        text::join(text::items(v, "spec.ports").iter().map(|port| {
            let protocol = object::text(port, "protocol");
            match port["nodePort"].as_i64().unwrap_or(0) {
                0 => format!("{}/{protocol}", port["port"]),
                node => format!("{}:{node}/{protocol}", port["port"]),
            }
        }))
    }),
    OLD,
    wide("Selector", |v| text::labels(v, "spec.selector")),
];

fn external_addresses(service: &Value) -> String {
    let given = text::items(service, "spec.externalIPs").iter().map(text::plain);
    match object::text(service, "spec.type") {
        "ExternalName" => object::text(service, "spec.externalName").to_owned(),
        "LoadBalancer" => {
            let balanced = text::items(service, "status.loadBalancer.ingress").iter().map(|ingress| {
                let address = object::text(ingress, "ip");
                if address.is_empty() { object::text(ingress, "hostname") } else { address }.to_owned()
            });
            match text::join(balanced.chain(given)) {
                none if none == NONE => "<pending>".to_owned(),
                addresses => addresses,
            }
        }
        _ => text::join(given),
    }
}

/// The columns of Ingresses.
pub const INGRESS: &[Column] = &[
    NAME,
    Column::new("Class", Cell::Text("spec.ingressClassName", NONE)),
    made("Hosts", |v| match text::each(v, "spec.rules", "host") {
        none if none == NONE => "*".to_owned(),
        hosts => hosts,
    }),
    made("Address", |v| {
        let ingress = text::items(v, "status.loadBalancer.ingress").iter();
        let addresses = ingress.map(|one| match object::text(one, "ip") {
            "" => object::text(one, "hostname"),
            address => address,
        });
        addresses.collect::<Vec<_>>().join(",")
    }),
    made("Ports", |v| if text::count(v, "spec.tls") > 0 { "80, 443" } else { "80" }.to_owned()),
    OLD,
];

/// The columns of Endpoints.
pub const ENDPOINTS: &[Column] = &[
    NAME,
    made("Endpoints", |v| {
        let reached = text::items(v, "subsets").iter().flat_map(|subset| {
            let ports = text::items(subset, "ports");
            text::items(subset, "addresses").iter().flat_map(move |address| {
                ports.iter().map(move |port| format!("{}:{}", object::text(address, "ip"), port["port"]))
            })
        });
        few(reached.collect())
    }),
    OLD,
];

/// The first three of many.
fn few(mut texts: Vec<String>) -> String {
    let more = texts.len().saturating_sub(3);
    texts.truncate(3);
    match more {
        0 => text::join(texts),
        more => format!("{} + {more} more...", texts.join(",")),
    }
}

/// The columns of EndpointSlices.
pub const SLICE: &[Column] = &[
    NAME,
    Column::new("AddressType", Cell::Text("addressType", "")),
    made("Ports", |v| match text::items(v, "ports") {
        [] => "<unset>".to_owned(),
        ports => few(ports.iter().map(|port| text::plain(&port["port"])).collect()),
    }),
    made("Endpoints", |v| match text::items(v, "endpoints") {
        [] => "<unset>".to_owned(),
        all => {
            few(all.iter().flat_map(|one| text::items(one, "addresses").iter().map(text::plain)).collect())
        }
    }),
    OLD,
];
