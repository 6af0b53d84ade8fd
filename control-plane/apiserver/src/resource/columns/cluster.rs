//! Printer columns of the resources that are not workloads or Services.

use serde_json::Value;

use super::text::{self, NONE};
use super::{Cell, Column, NAME, OLD, made, number, text as path, wide};
use crate::object;

/// The columns of ConfigMaps.
pub const CONFIG_MAP: &[Column] =
    &[NAME, made("Data", |v| (text::count(v, "data") + text::count(v, "binaryData")).to_string()), OLD];
/// The columns of Secrets.
pub const SECRET: &[Column] =
    &[NAME, Column::new("Type", Cell::Text("type", "")), Column::new("Data", Cell::Count("data")), OLD];
/// The columns of ServiceAccounts.
pub const SERVICE_ACCOUNT: &[Column] = &[NAME, Column::new("Secrets", Cell::Count("secrets")), OLD];
/// The columns of Namespaces.
pub const NAMESPACE: &[Column] = &[NAME, Column::new("Status", Cell::Text("status.phase", "")), OLD];

/// The columns of Events.
pub const EVENT: &[Column] = &[
    made("Last Seen", |v| {
        let times = ["series.lastObservedTime", "lastTimestamp", "eventTime", "firstTimestamp"];
        let last = times.iter().find_map(|path| object::time(v, path));
        last.map_or("<unknown>".to_owned(), |last| super::duration::human(object::now() - last))
    }),
    Column::new("Type", Cell::Text("type", "")),
    Column::new("Reason", Cell::Text("reason", "")),
    made("Object", |v| {
        let kind = object::text(v, "involvedObject.kind").to_lowercase();
        format!("{kind}/{}", object::text(v, "involvedObject.name"))
    }),
    Column::wide("Subobject", Cell::Text("involvedObject.fieldPath", "")),
    wide("Source", |v| match (object::text(v, "source.component"), object::text(v, "source.host")) {
        ("", _) => object::text(v, "reportingComponent").to_owned(),
        (component, "") => component.to_owned(),
        (component, host) => format!("{component}, {host}"),
    }),
    made("Message", |v| object::text(v, "message").trim().to_owned()),
    Column::wide("First Seen", Cell::Since("firstTimestamp")),
    Column::wide("Count", Cell::Text("count", "1")),
    Column::wide("Name", Cell::Name),
];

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
        let mut roles: Vec<String> = labels.into_iter().flatten().filter_map(role).collect();
        roles.sort();
        text::join(roles)
    }),
    OLD,
    Column::new("Version", Cell::Text("status.nodeInfo.kubeletVersion", "")),
    wide("Internal-IP", |v| address(v, "InternalIP")),
    wide("External-IP", |v| address(v, "ExternalIP")),
    Column::wide("OS-Image", Cell::Text("status.nodeInfo.osImage", "<unknown>")),
    Column::wide("Kernel-Version", Cell::Text("status.nodeInfo.kernelVersion", "<unknown>")),
    Column::wide("Container-Runtime", Cell::Text("status.nodeInfo.containerRuntimeVersion", "<unknown>")),
];

fn address(node: &Value, kind: &str) -> String {
    let mut addresses = text::items(node, "status.addresses").iter();
    let found = addresses.find(|address| object::text(address, "type") == kind);
    found.map_or(NONE, |address| object::text(address, "address")).to_owned()
}

/// The columns of PersistentVolumes.
pub const VOLUME: &[Column] = &[
    NAME,
    Column::new("Capacity", Cell::Text("spec.capacity.storage", "")),
    made("Access Modes", |v| text::access_modes(v, "spec.accessModes")),
    Column::new("Reclaim Policy", Cell::Text("spec.persistentVolumeReclaimPolicy", "")),
    made("Status", |v| match object::at(v, "metadata.deletionTimestamp") {
        Some(_) => "Terminating".to_owned(),
        None => object::text(v, "status.phase").to_owned(),
    }),
    made("Claim", |v| match object::text(v, "spec.claimRef.name") {
        "" => String::new(),
        name => format!("{}/{name}", object::text(v, "spec.claimRef.namespace")),
    }),
    Column::new("StorageClass", Cell::Text("spec.storageClassName", "")),
    Column::new("VolumeAttributesClass", Cell::Text("spec.volumeAttributesClassName", "<unset>")),
    Column::new("Reason", Cell::Text("status.reason", "")),
    OLD,
    Column::wide("VolumeMode", Cell::Text("spec.volumeMode", "<unset>")),
];

/// The columns of PersistentVolumeClaims.
pub const CLAIM: &[Column] = &[
    NAME,
    made("Status", |v| match object::at(v, "metadata.deletionTimestamp") {
        Some(_) => "Terminating".to_owned(),
        None => object::text(v, "status.phase").to_owned(),
    }),
    Column::new("Volume", Cell::Text("spec.volumeName", "")),
    Column::new("Capacity", Cell::Text("status.capacity.storage", "")),
    made("Access Modes", |v| text::access_modes(v, "status.accessModes")),
    Column::new("StorageClass", Cell::Text("spec.storageClassName", "")),
    Column::new("VolumeAttributesClass", Cell::Text("spec.volumeAttributesClassName", "<unset>")),
    OLD,
    Column::wide("VolumeMode", Cell::Text("spec.volumeMode", "<unset>")),
];

/// The columns of ResourceQuotas.
pub const QUOTA: &[Column] =
    &[NAME, made("Request", |v| quota(v, false)), made("Limit", |v| quota(v, true)), OLD];

fn quota(value: &Value, limits: bool) -> String {
    let hard = object::at(value, "status.hard").and_then(Value::as_object);
    let used = object::at(value, "status.used");
    let mut parts: Vec<String> = hard
        .into_iter()
        .flatten()
        .filter(|(name, _)| name.starts_with("limits.") == limits)
        .map(|(name, hard)| {
            let used = used.and_then(|used| used.get(name)).map_or("0".to_owned(), text::plain);
            format!("{name}: {used}/{}", text::plain(hard))
        })
        .collect();
    parts.sort();
    parts.join(", ")
}

/// The columns of ControllerRevisions.
pub const REVISION: &[Column] = &[
    NAME,
    made("Controller", |v| {
        let mut owners = text::items(v, "metadata.ownerReferences").iter();
        owners.find(|owner| object::flag(owner, "controller")).map_or(NONE.to_owned(), |owner| {
            let group = object::text(owner, "apiVersion").split_once('/').map_or("", |(group, _)| group);
            let kind = object::text(owner, "kind").to_lowercase();
            let dot = if group.is_empty() { "" } else { "." };
            format!("{kind}{dot}{group}/{}", object::text(owner, "name"))
        })
    }),
    number("Revision", "revision"),
    OLD,
];

/// The columns of webhook configurations.
pub const WEBHOOKS: &[Column] = &[NAME, Column::new("Webhooks", Cell::Count("webhooks")), OLD];

/// The columns of CertificateSigningRequests.
pub const SIGNING_REQUEST: &[Column] = &[
    NAME,
    OLD,
    Column::new("SignerName", Cell::Text("spec.signerName", NONE)),
    Column::new("Requestor", Cell::Text("spec.username", "")),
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

/// The columns of IngressClasses.
pub const INGRESS_CLASS: &[Column] = &[
    NAME,
    Column::new("Controller", Cell::Text("spec.controller", "")),
    made("Parameters", |v| match object::at(v, "spec.parameters") {
        None => NONE.to_owned(),
        Some(to) => {
            let group = object::text(to, "apiGroup");
            let dot = if group.is_empty() { "" } else { "." };
            format!("{}{dot}{group}/{}", object::text(to, "kind"), object::text(to, "name"))
        }
    }),
    OLD,
];
/// The columns of IPAddresses.
pub const IP_ADDRESS: &[Column] = &[
    NAME,
    made("ParentRef", |v| {
        let part = |field| object::at(v, "spec.parentRef").map_or("", |parent| object::text(parent, field));
        let texts = ["resource", "namespace", "name"].map(part);
        texts.into_iter().filter(|text| !text.is_empty()).collect::<Vec<_>>().join("/")
    }),
];
/// The columns of NetworkPolicies.
pub const NETWORK_POLICY: &[Column] =
    &[NAME, made("Pod-Selector", |v| text::selector(v, "spec.podSelector")), OLD];
/// The columns of ServiceCIDRs.
pub const SERVICE_CIDR: &[Column] =
    &[NAME, made("CIDRs", |v| text::join(text::items(v, "spec.cidrs").iter().map(text::plain))), OLD];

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
            "" => object::text(subject, "name").to_owned(),
            namespace => format!("{namespace}/{}", object::text(subject, "name")),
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
        let state = match (allocated, reserved) {
            (true, true) => "allocated,reserved",
            (true, false) => "allocated",
            _ => "pending",
        };
        let deleted = object::at(v, "metadata.deletionTimestamp").is_some();
        if deleted { format!("deleted,{state}") } else { state.to_owned() }
    }),
    OLD,
];
/// The columns of ResourceSlices.
pub const DEVICE_SLICE: &[Column] = &[
    NAME,
    Column::new("Node", Cell::Text("spec.nodeName", "")),
    Column::new("Driver", Cell::Text("spec.driver", "")),
    Column::new("Pool", Cell::Text("spec.pool.name", "")),
    OLD,
];
/// The columns of CSIDrivers.
pub const CSI_DRIVER: &[Column] = &[
    NAME,
    Column::new("AttachRequired", Cell::Text("spec.attachRequired", "true")),
    Column::new("PodInfoOnMount", Cell::Text("spec.podInfoOnMount", "false")),
    Column::new("StorageCapacity", Cell::Text("spec.storageCapacity", "false")),
    made("TokenRequests", |v| match text::each(v, "spec.tokenRequests", "audience") {
        none if none == NONE => "<unset>".to_owned(),
        audiences => audiences,
    }),
    Column::new("RequiresRepublish", Cell::Text("spec.requiresRepublish", "false")),
    made("Modes", |v| text::join(text::items(v, "spec.volumeLifecycleModes").iter().map(text::plain))),
    OLD,
];
/// The columns of CSINodes.
pub const CSI_NODE: &[Column] = &[NAME, Column::new("Drivers", Cell::Count("spec.drivers")), OLD];
/// The columns of CSIStorageCapacities.
pub const CSI_CAPACITY: &[Column] = super::CREATED;
/// The columns of StorageClasses.
pub const STORAGE_CLASS: &[Column] = &[
    made("Name", |v| {
        let is_default = object::at(v, "metadata.annotations")
            .and_then(|notes| notes.get("storageclass.kubernetes.io/is-default-class"))
            .is_some_and(|value| value == "true");
        let name = object::text(v, "metadata.name");
        if is_default { format!("{name} (default)") } else { name.to_owned() }
    }),
    Column::new("Provisioner", Cell::Text("provisioner", "")),
    Column::new("ReclaimPolicy", Cell::Text("reclaimPolicy", "Delete")),
    Column::new("VolumeBindingMode", Cell::Text("volumeBindingMode", "Immediate")),
    Column::new("AllowVolumeExpansion", Cell::Text("allowVolumeExpansion", "false")),
    OLD,
];
/// The columns of VolumeAttachments.
pub const ATTACHMENT: &[Column] = &[
    NAME,
    Column::new("Attacher", Cell::Text("spec.attacher", "")),
    Column::new("PV", Cell::Text("spec.source.persistentVolumeName", "")),
    Column::new("Node", Cell::Text("spec.nodeName", "")),
    Column::new("Attached", Cell::Text("status.attached", "false")),
    OLD,
];
/// The columns of VolumeAttributesClasses.
pub const VOLUME_CLASS: &[Column] = &[NAME, Column::new("DriverName", Cell::Text("driverName", "")), OLD];
/// The columns of APIServices.
pub const API_SERVICE: &[Column] = &[
    NAME,
    made("Service", |v| match object::text(v, "spec.service.name") {
        "" => "Local".to_owned(),
        name => format!("{}/{name}", object::text(v, "spec.service.namespace")),
    }),
    made("Available", |v| match text::condition(v, "Available") {
        "True" | "" => text::condition(v, "Available").to_owned(),
        state => format!("{state} ({})", text::of_condition(v, "Available", "reason")),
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
    Column::new("Global-Default", Cell::Text("globalDefault", "false")),
    OLD,
    Column::new("PreemptionPolicy", Cell::Text("preemptionPolicy", "PreemptLowerPriority")),
];
/// The columns of Leases.
pub const LEASE: &[Column] = &[NAME, Column::new("Holder", Cell::Text("spec.holderIdentity", "")), OLD];
/// The columns of RuntimeClasses.
pub const RUNTIME: &[Column] = &[NAME, path("Handler", "handler"), OLD];
/// The columns of FlowSchemas.
pub const FLOW: &[Column] = &[
    NAME,
    path("PriorityLevel", "spec.priorityLevelConfiguration.name"),
    number("MatchingPrecedence", "spec.matchingPrecedence"),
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
    path("NominalConcurrencyShares", "spec.limited.nominalConcurrencyShares"),
    path("Queues", "spec.limited.limitResponse.queuing.queues"),
    path("HandSize", "spec.limited.limitResponse.queuing.handSize"),
    path("QueueLengthLimit", "spec.limited.limitResponse.queuing.queueLengthLimit"),
    OLD,
];
