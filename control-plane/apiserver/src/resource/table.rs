//! The built-in resources: those that Kubernetes 1.36 serves by default.
//!
//! The subresources that lead to a node are [`super::Connector`]s.

use super::columns::{self, Column};
use super::strategy::{self, Strategy};
use super::{ALL_VERBS, Resource, SelectableField, Storage, Subresource, SubresourceKind};

/// A row of the table.
#[derive(Clone, Copy)]
struct Row {
    kind: &'static str,
    plural: &'static str,
    short: &'static [&'static str],
    categories: &'static [&'static str],
    namespaced: bool,
    verbs: &'static [&'static str],
    subresources: &'static [(&'static str, SubresourceKind)],
    prefix: Option<&'static str>,
    stored_as: Option<&'static str>,
    fields: &'static [(&'static str, &'static str, &'static str)],
    columns: &'static [Column],
    strategy: Strategy,
}

const STATUS: (&str, SubresourceKind) = ("status", SubresourceKind::Status);
const SCALE: (&str, SubresourceKind) = ("scale", SubresourceKind::Scale);
const CREATE: &[&str] = &["create"];
const API_EXTENSIONS: &[&str] = &["api-extensions"];
const ALL: &[&str] = &["all"];

/// A namespaced resource.
const fn row(kind: &'static str, plural: &'static str) -> Row {
    Row {
        kind,
        plural,
        short: &[],
        categories: &[],
        namespaced: true,
        verbs: ALL_VERBS,
        subresources: &[],
        prefix: Some(plural),
        stored_as: None,
        fields: &[],
        columns: columns::AGE,
        strategy: Strategy::PLAIN,
    }
}

/// A cluster-scoped resource.
const fn wide(kind: &'static str, plural: &'static str) -> Row {
    Row { namespaced: false, ..row(kind, plural) }
}

/// A review: a create-only resource that is not persisted.
const fn review(kind: &'static str, plural: &'static str) -> Row {
    Row { verbs: CREATE, prefix: None, columns: &[], ..wide(kind, plural) }
}

impl Row {
    const fn short(mut self, short: &'static [&'static str]) -> Row {
        self.short = short;
        self
    }

    const fn in_all(mut self) -> Row {
        self.categories = ALL;
        self
    }

    const fn extends(mut self) -> Row {
        self.categories = API_EXTENSIONS;
        self
    }

    const fn with(mut self, subresources: &'static [(&'static str, SubresourceKind)]) -> Row {
        self.subresources = subresources;
        self
    }

    const fn at(mut self, prefix: &'static str) -> Row {
        self.prefix = Some(prefix);
        self
    }

    const fn stored_as(mut self, api_version: &'static str) -> Row {
        self.stored_as = Some(api_version);
        self
    }

    const fn fields(mut self, fields: &'static [(&'static str, &'static str, &'static str)]) -> Row {
        self.fields = fields;
        self
    }

    const fn prints(mut self, columns: &'static [Column]) -> Row {
        self.columns = columns;
        self
    }

    const fn does(mut self, strategy: Strategy) -> Row {
        self.strategy = strategy;
        self
    }

    /// Delete returns the object. Upstream: `ReturnDeletedObject`.
    const fn returned(mut self) -> Row {
        self.strategy.returned = true;
        self
    }

    /// It has no `metadata.generation`, or its strategy keeps that by a rule of its own.
    const fn uncounted(mut self) -> Row {
        self.strategy.counted = false;
        self
    }
}

const POD_FIELDS: &[(&str, &str, &str)] = &[
    ("spec.nodeName", "spec.nodeName", ""),
    ("spec.restartPolicy", "spec.restartPolicy", ""),
    ("spec.schedulerName", "spec.schedulerName", ""),
    ("spec.serviceAccountName", "spec.serviceAccountName", ""),
    ("spec.hostNetwork", "spec.hostNetwork", "false"),
    ("status.phase", "status.phase", ""),
    ("status.podIP", "status.podIP", ""),
    ("status.nominatedNodeName", "status.nominatedNodeName", ""),
];

const EVENT_FIELDS: &[(&str, &str, &str)] = &[
    ("involvedObject.kind", "involvedObject.kind", ""),
    ("involvedObject.namespace", "involvedObject.namespace", ""),
    ("involvedObject.name", "involvedObject.name", ""),
    ("involvedObject.uid", "involvedObject.uid", ""),
    ("involvedObject.apiVersion", "involvedObject.apiVersion", ""),
    ("involvedObject.resourceVersion", "involvedObject.resourceVersion", ""),
    ("involvedObject.fieldPath", "involvedObject.fieldPath", ""),
    ("reason", "reason", ""),
    ("reportingComponent", "reportingComponent", ""),
    ("source", "source.component|reportingComponent", ""),
    ("type", "type", ""),
];

const REGARDING_FIELDS: &[(&str, &str, &str)] = &[
    ("regarding.kind", "involvedObject.kind", ""),
    ("regarding.namespace", "involvedObject.namespace", ""),
    ("regarding.name", "involvedObject.name", ""),
    ("regarding.uid", "involvedObject.uid", ""),
    ("regarding.apiVersion", "involvedObject.apiVersion", ""),
    ("regarding.resourceVersion", "involvedObject.resourceVersion", ""),
    ("regarding.fieldPath", "involvedObject.fieldPath", ""),
    ("reason", "reason", ""),
    ("reportingController", "reportingComponent", ""),
    ("type", "type", ""),
];

const POD_PARTS: &[(&str, SubresourceKind)] = &[
    ("binding", SubresourceKind::Binding),
    ("ephemeralcontainers", SubresourceKind::EphemeralContainers),
    ("eviction", SubresourceKind::Eviction),
    ("resize", SubresourceKind::Resize),
    STATUS,
];

/// Every verb but `deletecollection`.
const NO_COLLECTION: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];

const CORE: &[Row] = &[
    Row { verbs: CREATE, prefix: None, ..row("Binding", "bindings") },
    Row { verbs: &["get", "list"], prefix: None, ..wide("ComponentStatus", "componentstatuses") }
        .short(&["cs"])
        .prints(columns::COMPONENT_STATUS),
    row("ConfigMap", "configmaps").short(&["cm"]).prints(columns::CONFIG_MAP).does(strategy::CONFIG_MAP),
    row("Endpoints", "endpoints").short(&["ep"]).at("services/endpoints").prints(columns::ENDPOINTS),
    row("Event", "events").short(&["ev"]).fields(EVENT_FIELDS).prints(columns::EVENT).does(strategy::EVENT),
    row("LimitRange", "limitranges").short(&["limits"]).prints(columns::CREATED),
    Row { verbs: NO_COLLECTION, ..wide("Namespace", "namespaces") }
        .short(&["ns"])
        .with(&[("finalize", SubresourceKind::Finalize), STATUS])
        .fields(&[("status.phase", "status.phase", "")])
        .prints(columns::NAMESPACE)
        .does(strategy::NAMESPACE),
    wide("Node", "nodes")
        .short(&["no"])
        .at("minions")
        .with(&[STATUS])
        .fields(&[("spec.unschedulable", "spec.unschedulable", "false")])
        .prints(columns::NODE)
        .does(Strategy::KEEPS_STATUS),
    row("PersistentVolumeClaim", "persistentvolumeclaims")
        .short(&["pvc"])
        .with(&[STATUS])
        .prints(columns::CLAIM)
        .does(strategy::CLAIM),
    wide("PersistentVolume", "persistentvolumes")
        .short(&["pv"])
        .with(&[STATUS])
        .prints(columns::VOLUME)
        .does(strategy::VOLUME),
    row("Pod", "pods")
        .short(&["po"])
        .in_all()
        .with(POD_PARTS)
        .fields(POD_FIELDS)
        .prints(columns::POD)
        .does(strategy::POD),
    row("PodTemplate", "podtemplates").prints(columns::POD_TEMPLATE).does(Strategy::COUNTED).returned(),
    row("ReplicationController", "replicationcontrollers")
        .short(&["rc"])
        .in_all()
        .at("controllers")
        .with(&[SCALE, STATUS])
        .fields(&[("status.replicas", "status.replicas", "0")])
        .prints(columns::REPLICAS)
        .does(strategy::REPLICATION_CONTROLLER),
    row("ResourceQuota", "resourcequotas")
        .short(&["quota"])
        .with(&[STATUS])
        .prints(columns::QUOTA)
        .does(Strategy::RETURNED),
    row("Secret", "secrets").fields(&[("type", "type", "")]).prints(columns::SECRET).does(strategy::SECRET),
    row("ServiceAccount", "serviceaccounts")
        .short(&["sa"])
        .with(&[("token", SubresourceKind::Token)])
        .prints(columns::SERVICE_ACCOUNT)
        .does(Strategy::RETURNED),
    row("Service", "services")
        .short(&["svc"])
        .in_all()
        .at("services/specs")
        .with(&[STATUS])
        .fields(&[("spec.clusterIP", "spec.clusterIP", ""), ("spec.type", "spec.type", "")])
        .prints(columns::SERVICE)
        .does(strategy::SERVICE),
];

const APPS: &[Row] = &[
    row("ControllerRevision", "controllerrevisions").prints(columns::REVISION).does(strategy::REVISION),
    row("DaemonSet", "daemonsets")
        .short(&["ds"])
        .in_all()
        .with(&[STATUS])
        .prints(columns::DAEMON_SET)
        .does(strategy::WORKLOAD),
    row("Deployment", "deployments")
        .short(&["deploy"])
        .in_all()
        .with(&[SCALE, STATUS])
        .prints(columns::DEPLOYMENT)
        .does(strategy::WORKLOAD),
    row("ReplicaSet", "replicasets")
        .short(&["rs"])
        .in_all()
        .with(&[SCALE, STATUS])
        .fields(&[("status.replicas", "status.replicas", "0")])
        .prints(columns::REPLICAS)
        .does(strategy::WORKLOAD),
    row("StatefulSet", "statefulsets")
        .short(&["sts"])
        .in_all()
        .with(&[SCALE, STATUS])
        .prints(columns::STATEFUL_SET)
        .does(strategy::STATEFUL_SET),
];

const BATCH: &[Row] = &[
    row("CronJob", "cronjobs")
        .short(&["cj"])
        .in_all()
        .with(&[STATUS])
        .prints(columns::CRON_JOB)
        .does(strategy::CRON_JOB),
    row("Job", "jobs")
        .in_all()
        .with(&[STATUS])
        .fields(&[("status.successful", "status.succeeded", "0")])
        .prints(columns::JOB)
        .does(strategy::JOB),
];

const ADMISSION: &[Row] = &[
    wide("MutatingAdmissionPolicy", "mutatingadmissionpolicies")
        .prints(columns::MUTATING_POLICY)
        .extends()
        .does(Strategy::COUNTED),
    wide("MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings")
        .prints(columns::POLICY_BINDING)
        .extends()
        .does(Strategy::COUNTED),
    wide("MutatingWebhookConfiguration", "mutatingwebhookconfigurations")
        .extends()
        .prints(columns::WEBHOOKS)
        .does(Strategy::COUNTED),
    wide("ValidatingAdmissionPolicy", "validatingadmissionpolicies")
        .prints(columns::VALIDATING_POLICY)
        .extends()
        .with(&[STATUS])
        .does(Strategy::COUNTED),
    wide("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings")
        .prints(columns::POLICY_BINDING)
        .extends()
        .does(Strategy::COUNTED),
    wide("ValidatingWebhookConfiguration", "validatingwebhookconfigurations")
        .extends()
        .prints(columns::WEBHOOKS)
        .does(Strategy::COUNTED),
];

const AUTHORIZATION: &[Row] = &[
    Row { namespaced: true, ..review("LocalSubjectAccessReview", "localsubjectaccessreviews") },
    review("SelfSubjectAccessReview", "selfsubjectaccessreviews"),
    review("SelfSubjectRulesReview", "selfsubjectrulesreviews"),
    review("SubjectAccessReview", "subjectaccessreviews"),
];

const AUTHENTICATION: &[Row] =
    &[review("SelfSubjectReview", "selfsubjectreviews"), review("TokenReview", "tokenreviews")];

const SCALER: Row = row("HorizontalPodAutoscaler", "horizontalpodautoscalers")
    .short(&["hpa"])
    .in_all()
    .with(&[STATUS])
    .stored_as("autoscaling/v2")
    .prints(columns::SCALER)
    .does(strategy::SCALER)
    .uncounted();

const CERTIFICATES: &[Row] = &[wide("CertificateSigningRequest", "certificatesigningrequests")
    .short(&["csr"])
    .with(&[("approval", SubresourceKind::Approval), STATUS])
    .fields(&[("spec.signerName", "spec.signerName", "")])
    .prints(columns::SIGNING_REQUEST)
    .does(strategy::SIGNING_REQUEST)];

const NETWORKING: &[Row] = &[
    wide("IngressClass", "ingressclasses").prints(columns::INGRESS_CLASS).does(strategy::INGRESS_CLASS),
    row("Ingress", "ingresses")
        .short(&["ing"])
        .at("ingress")
        .with(&[STATUS])
        .prints(columns::INGRESS)
        .does(Strategy::COUNTED),
    wide("IPAddress", "ipaddresses")
        .short(&["ip"])
        .fields(&[("spec.parentRef.namespace", "spec.parentRef.namespace", "")])
        .prints(columns::IP_ADDRESS)
        .does(strategy::ADDRESS),
    row("NetworkPolicy", "networkpolicies")
        .short(&["netpol"])
        .prints(columns::NETWORK_POLICY)
        .does(Strategy::COUNTED),
    wide("ServiceCIDR", "servicecidrs").with(&[STATUS]).prints(columns::SERVICE_CIDR),
];

const RBAC: &[Row] = &[
    wide("ClusterRoleBinding", "clusterrolebindings").prints(columns::BINDING).does(strategy::RBAC),
    wide("ClusterRole", "clusterroles").prints(columns::CREATED).does(strategy::RBAC),
    row("RoleBinding", "rolebindings").prints(columns::BINDING).does(strategy::RBAC),
    row("Role", "roles").prints(columns::CREATED).does(strategy::RBAC),
];

const DEVICES: &[Row] = &[
    wide("DeviceClass", "deviceclasses").does(Strategy::COUNTED).returned(),
    row("ResourceClaim", "resourceclaims")
        .with(&[STATUS])
        .prints(columns::DEVICE_CLAIM)
        .does(strategy::SPEC_KEPT)
        .returned(),
    row("ResourceClaimTemplate", "resourceclaimtemplates").returned(),
    wide("ResourceSlice", "resourceslices")
        .fields(&[("spec.driver", "spec.driver", ""), ("spec.nodeName", "spec.nodeName", "")])
        .prints(columns::DEVICE_SLICE)
        .does(Strategy::COUNTED)
        .returned(),
];

const STORAGE: &[Row] = &[
    wide("CSIDriver", "csidrivers").prints(columns::CSI_DRIVER).returned(),
    wide("CSINode", "csinodes").prints(columns::CSI_NODE).returned(),
    row("CSIStorageCapacity", "csistoragecapacities").prints(columns::CSI_CAPACITY),
    wide("StorageClass", "storageclasses")
        .short(&["sc"])
        .prints(columns::STORAGE_CLASS)
        .does(strategy::STORAGE_CLASS)
        .returned(),
    wide("VolumeAttachment", "volumeattachments")
        .with(&[STATUS])
        .prints(columns::ATTACHMENT)
        .does(strategy::SPEC_KEPT)
        .returned(),
    wide("VolumeAttributesClass", "volumeattributesclasses")
        .short(&["vac"])
        .prints(columns::VOLUME_CLASS)
        .returned(),
];

/// Groups and versions in the order of discovery, the preferred version of a group first.
const GROUPS: &[(&str, &str, &[Row])] = &[
    ("", "v1", CORE),
    (
        "apiregistration.k8s.io",
        "v1",
        &[wide("APIService", "apiservices")
            .extends()
            .at("apiregistration.k8s.io/apiservices")
            .with(&[STATUS])
            .prints(columns::API_SERVICE)
            .does(strategy::API_SERVICE)],
    ),
    ("apps", "v1", APPS),
    (
        "events.k8s.io",
        "v1",
        &[row("Event", "events")
            .short(&["ev"])
            .stored_as("v1")
            .fields(REGARDING_FIELDS)
            .prints(columns::EVENT)
            .does(strategy::REGARDING_EVENT)],
    ),
    ("authentication.k8s.io", "v1", AUTHENTICATION),
    ("authorization.k8s.io", "v1", AUTHORIZATION),
    ("autoscaling", "v2", &[SCALER]),
    ("autoscaling", "v1", &[SCALER.does(strategy::SCALER_V1).uncounted()]),
    ("batch", "v1", BATCH),
    ("certificates.k8s.io", "v1", CERTIFICATES),
    ("networking.k8s.io", "v1", NETWORKING),
    (
        "policy",
        "v1",
        &[row("PodDisruptionBudget", "poddisruptionbudgets")
            .short(&["pdb"])
            .with(&[STATUS])
            .prints(columns::BUDGET)
            .does(Strategy::COUNTED)],
    ),
    ("rbac.authorization.k8s.io", "v1", RBAC),
    ("storage.k8s.io", "v1", STORAGE),
    ("admissionregistration.k8s.io", "v1", ADMISSION),
    (
        "apiextensions.k8s.io",
        "v1",
        &[wide("CustomResourceDefinition", "customresourcedefinitions")
            .short(&["crd", "crds"])
            .extends()
            .at("apiextensions.k8s.io/customresourcedefinitions")
            .with(&[STATUS])
            .prints(columns::CREATED)
            .does(strategy::DEFINITION)],
    ),
    (
        "scheduling.k8s.io",
        "v1",
        &[wide("PriorityClass", "priorityclasses")
            .short(&["pc"])
            .prints(columns::PRIORITY)
            .does(strategy::PRIORITY_CLASS)
            .uncounted()],
    ),
    ("coordination.k8s.io", "v1", &[row("Lease", "leases").prints(columns::LEASE)]),
    (
        "node.k8s.io",
        "v1",
        &[wide("RuntimeClass", "runtimeclasses").prints(columns::RUNTIME).does(strategy::RUNTIME_CLASS)],
    ),
    (
        "discovery.k8s.io",
        "v1",
        &[row("EndpointSlice", "endpointslices").prints(columns::SLICE).does(strategy::SLICE)],
    ),
    ("resource.k8s.io", "v1", DEVICES),
    (
        "flowcontrol.apiserver.k8s.io",
        "v1",
        &[
            wide("FlowSchema", "flowschemas")
                .with(&[STATUS])
                .prints(columns::FLOW)
                .does(strategy::FLOW_SCHEMA),
            wide("PriorityLevelConfiguration", "prioritylevelconfigurations")
                .with(&[STATUS])
                .prints(columns::LEVEL)
                .does(strategy::PRIORITY_LEVEL),
        ],
    ),
];

/// All built-in resources, ordered by group and version.
pub(super) fn all() -> Vec<Resource> {
    let rows =
        GROUPS.iter().flat_map(|(group, version, rows)| rows.iter().map(move |row| (group, version, row)));
    rows.map(|(group, version, row)| row.resource(group, version)).collect()
}

impl Row {
    fn resource(&self, group: &str, version: &str) -> Resource {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        let api_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
        let field = |&(name, path, default): &(&'static str, &'static str, &'static str)| SelectableField {
            name: name.into(),
            path: path.into(),
            default,
        };
        Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            kind: self.kind.to_owned(),
            plural: self.plural.to_owned(),
            singular: self.kind.to_lowercase(),
            short_names: own(self.short),
            categories: own(self.categories),
            namespaced: self.namespaced,
            verbs: self.verbs.to_vec(),
            subresources: self.subresources.iter().map(|&(name, part)| Subresource { name, part }).collect(),
            storage: self.prefix.map(|prefix| Storage {
                prefix: prefix.to_owned(),
                api_version: self.stored_as.map_or(api_version, str::to_owned),
            }),
            fields: self.fields.iter().map(field).collect(),
            columns: self.columns,
            strategy: self.strategy,
            custom: None,
        }
    }
}
