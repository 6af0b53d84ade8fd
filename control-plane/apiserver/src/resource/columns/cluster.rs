//! Printer columns of the resources that are not about workloads, networking, storage or admission.

use std::collections::BTreeSet;

use serde_json::Value;

use super::text::{self, NONE};
use super::{Cell, Column, NAME, OLD, field, made, number, text as path, wide};
use crate::object;

/// The columns of ConfigMaps.
pub const CONFIG_MAP: &[Column] = &[
    NAME,
    Column::new("Data", Cell::Json(|v| (text::count(v, "data") + text::count(v, "binaryData")).into())),
    OLD,
];
/// The columns of Secrets.
pub const SECRET: &[Column] =
    &[NAME, field("Type", "type"), Column::new("Data", Cell::Count("data")).declared("string"), OLD];
/// The columns of ServiceAccounts.
pub const SERVICE_ACCOUNT: &[Column] = super::AGE;
/// The columns of ComponentStatuses.
pub const COMPONENT_STATUS: &[Column] = &[
    NAME,
    made("Status", |v| {
        if v["conditions"][0]["status"] == "True" { "Healthy" } else { "Unhealthy" }.to_owned()
    }),
    made("Message", |v| text::each(v, "conditions", "message")),
    made("Error", |v| text::each(v, "conditions", "error")),
];
/// The columns of Namespaces.
pub const NAMESPACE: &[Column] = &[NAME, field("Status", "status.phase"), OLD];

/// The columns of Events.
pub const EVENT: &[Column] = &[
    made("Last Seen", |v| {
        since(v, &["series.lastObservedTime", "lastTimestamp", "firstTimestamp", "eventTime"])
    }),
    field("Type", "type"),
    field("Reason", "reason"),
    made("Object", |v| {
        let kind = object::text(v, "involvedObject.kind").to_lowercase();
        match object::text(v, "involvedObject.name") {
            "" => kind,
            name => format!("{kind}/{name}"),
        }
    }),
    Column::wide("Subobject", Cell::Text("involvedObject.fieldPath", "")),
    wide("Source", |v| {
        let component = text::first_of(v, &["source.component", "reportingComponent"]);
        match text::first_of(v, &["source.host", "reportingInstance"]) {
            "" => component.to_owned(),
            instance => format!("{component}, {instance}"),
        }
    }),
    made("Message", |v| object::text(v, "message").trim().to_owned()),
    wide("First Seen", |v| since(v, &["firstTimestamp", "eventTime"])),
    Column::wide(
        "Count",
        Cell::Json(|v| {
            let count = v["series"]["count"].as_i64().or(v["count"].as_i64().filter(|count| *count != 0));
            count.unwrap_or(1).into()
        }),
    ),
    Column::wide("Name", Cell::Name),
];

/// The time since the first of these timestamps that is set.
fn since(event: &Value, paths: &[&str]) -> String {
    let time = paths.iter().find_map(|path| object::time(event, path));
    time.map_or("<unknown>".to_owned(), |time| super::duration::human(object::now() - time))
}

/// The columns of Nodes.
pub const NODE: &[Column] = &[
    NAME,
    made("Status", |v| {
        let ready = match text::condition(v, "Ready") {
            "True" => "Ready",
            "" => "Unknown",
            _ => "NotReady",
        };
        let cordoned = if object::flag(v, "spec.unschedulable") { ",SchedulingDisabled" } else { "" };
        format!("{ready}{cordoned}")
    }),
    made("Roles", |v| {
        let labels = object::at(v, "metadata.labels").and_then(Value::as_object);
        let role = |(key, value): (&String, &Value)| match key.strip_prefix("node-role.kubernetes.io/") {
            Some(role) => Some(role.to_owned()),
            None if key == "kubernetes.io/role" => Some(text::plain(value)),
            None => None,
        };
        text::join(labels.into_iter().flatten().filter_map(role).collect::<BTreeSet<_>>())
    }),
    OLD,
    field("Version", "status.nodeInfo.kubeletVersion"),
    wide("Internal-IP", |v| address(v, "InternalIP")),
    wide("External-IP", |v| address(v, "ExternalIP")),
    Column::wide("OS-Image", Cell::Text("status.nodeInfo.osImage", "<unknown>")),
    wide("Kernel-Version", |v| {
        let kernel = text::plain(&Cell::Text("status.nodeInfo.kernelVersion", "<unknown>").of(v, 0));
        match object::text(v, "status.nodeInfo.architecture") {
            "" => kernel,
            architecture => format!("{kernel} ({architecture})"),
        }
    }),
    Column::wide("Container-Runtime", Cell::Text("status.nodeInfo.containerRuntimeVersion", "<unknown>")),
];

fn address(node: &Value, kind: &str) -> String {
    let mut addresses = text::items(node, "status.addresses").iter();
    let found = addresses.find(|address| object::text(address, "type") == kind);
    found.map_or(NONE, |address| object::text(address, "address")).to_owned()
}

/// The columns of ResourceQuotas.
pub const QUOTA: &[Column] =
    &[NAME, made("Request", |v| quota(v, false)), made("Limit", |v| quota(v, true)), OLD];

fn quota(value: &Value, limits: bool) -> String {
    let hard = object::at(value, "status.hard").and_then(Value::as_object);
    let used = object::at(value, "status.used");
    let mut hard: Vec<_> =
        hard.into_iter().flatten().filter(|(name, _)| name.starts_with("limits.") == limits).collect();
    hard.sort_by_key(|(name, _)| *name);
    let part = |(name, hard): (&String, &Value)| {
        let used = used.and_then(|used| used.get(name)).map_or("0".to_owned(), text::plain);
        format!("{name}: {used}/{}", text::plain(hard))
    };
    hard.into_iter().map(part).collect::<Vec<_>>().join(", ")
}

/// The columns of ControllerRevisions.
pub const REVISION: &[Column] = &[
    NAME,
    made("Controller", |v| {
        let mut owners = text::items(v, "metadata.ownerReferences").iter();
        owners.find(|owner| object::flag(owner, "controller")).map_or(NONE.to_owned(), |owner| {
            let group = object::text(owner, "apiVersion").split_once('/').map_or("", |(group, _)| group);
            let kind = object::text(owner, "kind").to_lowercase();
            format!("{}/{}", text::qualified(&kind, group), object::text(owner, "name"))
        })
    }),
    number("Revision", "revision").declared("string"),
    OLD,
];

/// The columns of CertificateSigningRequests.
pub const SIGNING_REQUEST: &[Column] = &[
    NAME,
    OLD,
    Column::new("SignerName", Cell::Text("spec.signerName", NONE)),
    field("Requestor", "spec.username"),
    made("RequestedDuration", |v| {
        let seconds = object::at(v, "spec.expirationSeconds").and_then(Value::as_i64);
        seconds.map_or(NONE.to_owned(), super::duration::human)
    }),
    made("Condition", |v| {
        let held = |kind: &str| !text::condition(v, kind).is_empty();
        let decided = match (held("Approved"), held("Denied")) {
            (_, true) => "Denied",
            (true, _) => "Approved",
            _ => "Pending",
        };
        let failed = if held("Failed") { ",Failed" } else { "" };
        let issued = if object::text(v, "status.certificate").is_empty() { "" } else { ",Issued" };
        format!("{decided}{failed}{issued}")
    }),
];

/// The columns of RoleBindings and ClusterRoleBindings.
pub const BINDING: &[Column] = &[
    NAME,
    made("Role", |v| format!("{}/{}", object::text(v, "roleRef.kind"), object::text(v, "roleRef.name"))),
    OLD,
    wide("Users", |v| subjects(v, "User")),
    wide("Groups", |v| subjects(v, "Group")),
    wide("ServiceAccounts", |v| subjects(v, "ServiceAccount")),
];

fn subjects(binding: &Value, kind: &str) -> String {
    let subjects = text::items(binding, "subjects").iter();
    let names = subjects.filter(|subject| object::text(subject, "kind") == kind).map(|subject| {
        match object::text(subject, "namespace") {
            namespace if kind == "ServiceAccount" => format!("{namespace}/{}", object::text(subject, "name")),
            _ => object::text(subject, "name").to_owned(),
        }
    });
    names.collect::<Vec<_>>().join(", ")
}

/// The columns of ResourceClaims.
pub const DEVICE_CLAIM: &[Column] = &[
    NAME,
    made("State", |v| {
        let allocated = object::at(v, "status.allocation").is_some();
        let reserved = text::count(v, "status.reservedFor") > 0;
        let deleted = text::is_deleting(v);
        let states = [
            ("deleted", deleted),
            ("pending", !allocated && !deleted),
            ("allocated", allocated),
            ("reserved", allocated && reserved),
        ];
        text::join(states.iter().filter(|(_, holds)| *holds).map(|(state, _)| (*state).to_owned()))
    }),
    OLD,
];
/// The columns of ResourceSlices.
pub const DEVICE_SLICE: &[Column] = &[
    NAME,
    field("Node", "spec.nodeName"),
    field("Driver", "spec.driver"),
    field("Pool", "spec.pool.name"),
    OLD,
];
/// The columns of APIServices.
pub const API_SERVICE: &[Column] = &[
    NAME,
    made("Service", |v| match object::text(v, "spec.service.name") {
        "" => "Local".to_owned(),
        name => format!("{}/{name}", object::text(v, "spec.service.namespace")),
    }),
    made("Available", |v| {
        match (text::condition(v, "Available"), text::of_condition(v, "Available", "reason")) {
            ("", _) => "Unknown".to_owned(),
            (status @ "True", _) | (status, "") => status.to_owned(),
            (status, reason) => format!("{status} ({reason})"),
        }
    }),
    OLD,
];
/// The columns of PodDisruptionBudgets.
pub const BUDGET: &[Column] = &[
    NAME,
    Column::new("Min Available", Cell::Text("spec.minAvailable", "N/A")),
    Column::new("Max Unavailable", Cell::Text("spec.maxUnavailable", "N/A")),
    number("Allowed Disruptions", "status.disruptionsAllowed"),
    OLD,
];
/// The columns of PriorityClasses.
pub const PRIORITY: &[Column] = &[
    NAME,
    number("Value", "value"),
    Column::new("Global-Default", Cell::Flag("globalDefault", false)),
    OLD,
    Column::new("PreemptionPolicy", Cell::Text("preemptionPolicy", "PreemptLowerPriority")),
];
/// The columns of Leases.
pub const LEASE: &[Column] = &[NAME, field("Holder", "spec.holderIdentity"), OLD];
/// The columns of RuntimeClasses.
pub const RUNTIME: &[Column] = &[NAME, path("Handler", "handler"), OLD];
/// The columns of FlowSchemas.
pub const FLOW: &[Column] = &[
    NAME,
    path("PriorityLevel", "spec.priorityLevelConfiguration.name"),
    number("MatchingPrecedence", "spec.matchingPrecedence").declared("string"),
    path("DistinguisherMethod", "spec.distinguisherMethod.type"),
    OLD,
    made("MissingPL", |v| match text::condition(v, "Dangling") {
        "" => "?".to_owned(),
        status => status.to_owned(),
    }),
];
/// The columns of PriorityLevelConfigurations.
pub const LEVEL: &[Column] = &[
    NAME,
    path("Type", "spec.type"),
    Column::new("NominalConcurrencyShares", Cell::Json(|v| limited(v, "nominalConcurrencyShares"))),
    Column::new("Queues", Cell::Json(|v| limited(v, "limitResponse.queuing.queues"))),
    Column::new("HandSize", Cell::Json(|v| limited(v, "limitResponse.queuing.handSize"))),
    Column::new("QueueLengthLimit", Cell::Json(|v| limited(v, "limitResponse.queuing.queueLengthLimit"))),
    OLD,
];

fn limited(level: &Value, path: &str) -> Value {
    object::at(&level["spec"]["limited"], path).cloned().unwrap_or_else(|| NONE.into())
}
