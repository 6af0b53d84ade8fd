//! Defaulting, as tables of paths and values.
//!
//! In a path, `[]` after a field stands for every item of a list. The parents of the last field must exist, unless
//! the path has a `!`: the fields after it are created.
//!
//! Upstream: the `defaults.go` of each group in `pkg/apis`.

mod derived;

use serde_json::{Map, Value};

/// A path and its default value as JSON.
type Default = (&'static str, &'static str);

const POD_SPEC: &[Default] = &[
    ("restartPolicy", "\"Always\""),
    ("terminationGracePeriodSeconds", "30"),
    ("dnsPolicy", "\"ClusterFirst\""),
    ("securityContext", "{}"),
    ("schedulerName", "\"default-scheduler\""),
    ("volumes[].configMap.defaultMode", "420"),
    ("volumes[].secret.defaultMode", "420"),
    ("volumes[].downwardAPI.defaultMode", "420"),
    ("volumes[].projected.defaultMode", "420"),
    ("volumes[].projected.sources[].serviceAccountToken.expirationSeconds", "3600"),
    ("volumes[].hostPath.type", "\"\""),
];

const CONTAINER: &[Default] = &[
    ("resources", "{}"),
    ("terminationMessagePath", "\"/dev/termination-log\""),
    ("terminationMessagePolicy", "\"File\""),
    ("ports[].protocol", "\"TCP\""),
    ("env[].valueFrom.fieldRef.apiVersion", "\"v1\""),
    ("lifecycle.postStart.httpGet.path", "\"/\""),
    ("lifecycle.postStart.httpGet.scheme", "\"HTTP\""),
    ("lifecycle.preStop.httpGet.path", "\"/\""),
    ("lifecycle.preStop.httpGet.scheme", "\"HTTP\""),
];

const PROBE: &[Default] = &[
    ("timeoutSeconds", "1"),
    ("periodSeconds", "10"),
    ("successThreshold", "1"),
    ("failureThreshold", "3"),
    ("httpGet.path", "\"/\""),
    ("httpGet.scheme", "\"HTTP\""),
    ("grpc.service", "\"\""),
];

const DEPLOYMENT: &[Default] = &[
    ("spec.replicas", "1"),
    ("spec!strategy.type", "\"RollingUpdate\""),
    ("spec.revisionHistoryLimit", "10"),
    ("spec.progressDeadlineSeconds", "600"),
];
const JOB_SPEC: &[Default] = &[
    ("completionMode", "\"NonIndexed\""),
    ("suspend", "false"),
    ("podReplacementPolicy", "\"TerminatingOrFailed\""),
];

const PRIORITY_LEVEL: &[Default] = &[
    ("spec.exempt.nominalConcurrencyShares", "0"),
    ("spec.exempt.lendablePercent", "0"),
    ("spec.limited.nominalConcurrencyShares", "30"),
    ("spec.limited.lendablePercent", "0"),
    ("spec.limited.limitResponse.queuing.queues", "64"),
    ("spec.limited.limitResponse.queuing.handSize", "8"),
    ("spec.limited.limitResponse.queuing.queueLengthLimit", "50"),
];

/// The defaults of a kind, apart from those of its pod spec.
fn of(kind: &str) -> &'static [Default] {
    match kind {
        "Deployment" => DEPLOYMENT,
        "ReplicaSet" | "ReplicationController" => &[("spec.replicas", "1")],
        "StatefulSet" => &[
            ("spec.replicas", "1"),
            ("spec.podManagementPolicy", "\"OrderedReady\""),
            ("spec!updateStrategy.type", "\"RollingUpdate\""),
            ("spec.revisionHistoryLimit", "10"),
            ("spec!persistentVolumeClaimRetentionPolicy.whenDeleted", "\"Retain\""),
            ("spec!persistentVolumeClaimRetentionPolicy.whenScaled", "\"Retain\""),
            ("spec.volumeClaimTemplates[].spec.volumeMode", "\"Filesystem\""),
        ],
        "DaemonSet" => {
            &[("spec!updateStrategy.type", "\"RollingUpdate\""), ("spec.revisionHistoryLimit", "10")]
        }
        "CronJob" => &[
            ("spec.concurrencyPolicy", "\"Allow\""),
            ("spec.suspend", "false"),
            ("spec.successfulJobsHistoryLimit", "3"),
            ("spec.failedJobsHistoryLimit", "1"),
        ],
        "Service" => &[
            ("spec!type", "\"ClusterIP\""),
            ("spec.sessionAffinity", "\"None\""),
            ("spec.ports[].protocol", "\"TCP\""),
        ],
        "Endpoints" => &[("subsets[].ports[].protocol", "\"TCP\"")],
        "EndpointSlice" => &[("ports[].protocol", "\"TCP\""), ("ports[].name", "\"\"")],
        "APIService" => &[("spec.service.port", "443")],
        "Secret" => &[("type", "\"Opaque\"")],
        "PersistentVolume" => {
            &[("spec.persistentVolumeReclaimPolicy", "\"Retain\""), ("spec.volumeMode", "\"Filesystem\"")]
        }
        "PersistentVolumeClaim" => &[("spec.volumeMode", "\"Filesystem\"")],
        "StorageClass" => &[("reclaimPolicy", "\"Delete\""), ("volumeBindingMode", "\"Immediate\"")],
        "HorizontalPodAutoscaler" => &[("spec.minReplicas", "1")],
        "PriorityClass" => &[("preemptionPolicy", "\"PreemptLowerPriority\"")],
        "FlowSchema" => &[("spec.matchingPrecedence", "1000")],
        "PriorityLevelConfiguration" => PRIORITY_LEVEL,
        "CustomResourceDefinition" => &[("spec!conversion.strategy", "\"None\"")],
        _ => derived::of(kind),
    }
}

/// The path of a kind's pod spec.
fn pod_spec(kind: &str) -> Option<&'static str> {
    match kind {
        "Pod" => Some("/spec"),
        "PodTemplate" => Some("/template/spec"),
        "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job" | "ReplicationController" => {
            Some("/spec/template/spec")
        }
        "CronJob" => Some("/spec/jobTemplate/spec/template/spec"),
        _ => None,
    }
}

/// Whether a kind is Pod or has a pod template.
#[must_use]
pub(crate) fn has_pods(kind: &str) -> bool {
    pod_spec(kind).is_some()
}

/// Sets the default values of an object of this kind.
pub fn apply(kind: &str, object: &mut Value) {
    if let Some(spec) = pod_spec(kind).and_then(|path| object.pointer_mut(path)) {
        default_pod(spec);
    }
    match kind {
        "FlowSchema" => forget_zeros(object.get_mut("spec")),
        "PriorityLevelConfiguration" => {
            forget_zeros(object.pointer_mut("/spec/limited/limitResponse/queuing"));
        }
        _ => {}
    }
    fill(object, of(kind));
    match kind {
        "Deployment" | "DaemonSet" | "StatefulSet" => rolling(kind, object),
        "Job" => default_job(&mut object["spec"]),
        "ReplicationController" => {
            let labels = object["spec"]["template"]["metadata"]["labels"].clone();
            if labels.is_object() {
                put(&mut object["spec"], "selector", labels.clone());
                put(&mut object["metadata"], "labels", labels);
            }
        }
        "Service" => default_service(object),
        "ClusterRoleBinding" | "RoleBinding" => default_binding(object),
        "Namespace" => {
            let name = object["metadata"]["name"].clone();
            if name.is_string() {
                object["metadata"]["labels"]["kubernetes.io/metadata.name"] = name;
            }
        }
        _ => derived::set_defaults(kind, object),
    }
}

fn default_pod(spec: &mut Value) {
    fill(spec, POD_SPEC);
    for volume in spec.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten() {
        // A volume without a source is an emptyDir.
        if volume.as_object().is_some_and(|fields| fields.keys().all(|name| name == "name")) {
            put(volume, "emptyDir", Map::new().into());
        }
    }
    let on_host = spec["hostNetwork"] == true;
    for list in ["containers", "initContainers", "ephemeralContainers"] {
        for container in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            fill(container, CONTAINER);
            let image = container["image"].as_str().unwrap_or_default();
            let policy = if follows(image) { "Always" } else { "IfNotPresent" };
            put(container, "imagePullPolicy", policy.into());
            for probe in ["livenessProbe", "readinessProbe", "startupProbe"] {
                if let Some(probe) = container.get_mut(probe) {
                    fill(probe, PROBE);
                }
            }
            default_requests(container);
            let ports = container.get_mut("ports").and_then(Value::as_array_mut);
            for port in ports.into_iter().flatten().filter(|_| on_host) {
                let same = port["containerPort"].clone();
                put(port, "hostPort", same);
            }
        }
    }
    // The deprecated alias `serviceAccount`, which clients still read.
    match (spec["serviceAccountName"].clone(), spec["serviceAccount"].clone()) {
        (Value::String(name), _) if !name.is_empty() => spec["serviceAccount"] = name.into(),
        (_, Value::String(name)) if !name.is_empty() => spec["serviceAccountName"] = name.into(),
        _ => {}
    }
}

/// Whether an image has no tag or the tag `latest`, and so defaults to the pull policy `Always`.
fn follows(image: &str) -> bool {
    let name = image.rsplit('/').next().unwrap_or(image);
    !image.contains('@') && name.split_once(':').is_none_or(|(_, tag)| tag == "latest")
}

/// A resource with a limit and no request gets the limit as its request.
fn default_requests(container: &mut Value) {
    let Some(Value::Object(limits)) = container["resources"].get("limits").cloned() else { return };
    for (resource, limit) in limits {
        let requests = &mut container["resources"]["requests"];
        if requests.is_null() {
            *requests = Map::new().into();
        }
        put(requests, &resource, limit);
    }
}

fn rolling(kind: &str, object: &mut Value) {
    let field = if kind == "Deployment" { "strategy" } else { "updateStrategy" };
    let Some(strategy) = object["spec"].get_mut(field).filter(|s| s["type"] == "RollingUpdate") else {
        return;
    };
    let values: &[Default] = match kind {
        "Deployment" => {
            &[("!rollingUpdate.maxUnavailable", "\"25%\""), ("!rollingUpdate.maxSurge", "\"25%\"")]
        }
        "DaemonSet" => &[("!rollingUpdate.maxUnavailable", "1"), ("!rollingUpdate.maxSurge", "0")],
        _ => &[("!rollingUpdate.partition", "0")],
    };
    fill(strategy, values);
}

fn default_job(spec: &mut Value) {
    if !spec.is_object() {
        return;
    }
    if spec.get("completions").is_none() && spec.get("parallelism").is_none() {
        spec["completions"] = 1.into();
    }
    put(spec, "parallelism", 1.into());
    // With `backoffLimitPerIndex`, `backoffLimit` defaults to unlimited.
    let by_place = spec.get("backoffLimitPerIndex").is_some_and(Value::is_number);
    put(spec, "backoffLimit", if by_place { i32::MAX } else { 6 }.into());
    if spec.get("podFailurePolicy").is_some_and(Value::is_object) {
        put(spec, "podReplacementPolicy", "Failed".into());
    }
    fill(spec, JOB_SPEC);
}

fn default_service(service: &mut Value) {
    let Some(spec) = service.get_mut("spec").filter(|spec| spec.is_object()) else { return };
    for port in spec.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten() {
        let same = port["port"].clone();
        if port.get("targetPort").is_none_or(|target| target.is_null() || target == 0 || target == "") {
            port["targetPort"] = same;
        }
    }
    let kind = spec["type"].as_str().unwrap_or_default().to_owned();
    if kind != "ExternalName" {
        put(spec, "internalTrafficPolicy", "Cluster".into());
    }
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") {
        put(spec, "externalTrafficPolicy", "Cluster".into());
    }
    if kind == "LoadBalancer" {
        put(spec, "allocateLoadBalancerNodePorts", true.into());
    }
    if spec["sessionAffinity"] == "ClientIP" {
        fill(spec, &[("!sessionAffinityConfig.clientIP.timeoutSeconds", "10800")]);
    }
}

fn default_binding(binding: &mut Value) {
    // A decoded roleRef has an empty apiGroup where the client gave none.
    let default_group = |reference: &mut Value| {
        if reference.is_object() && reference["apiGroup"].as_str().is_none_or(str::is_empty) {
            reference["apiGroup"] = "rbac.authorization.k8s.io".into();
        }
    };
    binding.get_mut("roleRef").into_iter().for_each(default_group);
    let subjects = binding.get_mut("subjects").and_then(Value::as_array_mut).into_iter().flatten();
    subjects.filter(|subject| subject["kind"] != "ServiceAccount").for_each(default_group);
}

/// Removes non-optional numbers that are 0, which means unset, so that they get their defaults.
fn forget_zeros(value: Option<&mut Value>) {
    if let Some(fields) = value.and_then(Value::as_object_mut) {
        fields.retain(|_, value| *value != 0);
    }
}

/// Sets a field that is missing or null.
fn put(value: &mut Value, field: &str, wanted: Value) {
    if let Some(fields) = value.as_object_mut()
        && fields.get(field).is_none_or(Value::is_null)
    {
        fields.insert(field.to_owned(), wanted);
    }
}

/// Sets the defaults of missing fields.
pub(super) fn fill(object: &mut Value, defaults: &[Default]) {
    for (path, text) in defaults {
        // The JSON is a constant of this file, and a test parses all of it.
        let Ok(value) = serde_json::from_str(text) else { continue };
        set(object, path, &value);
    }
}

fn set(value: &mut Value, path: &str, wanted: &Value) {
    let (makes, path) = match path.strip_prefix('!') {
        Some(path) => (true, path),
        None => (false, path),
    };
    if makes && value.is_null() {
        *value = Map::new().into();
    }
    let Some(end) = path.find(['.', '!']) else { return put(value, path, wanted.clone()) };
    let (field, rest) = (&path[..end], &path[end..]);
    // Every field after a `!` is created if missing.
    let rest = if makes { format!("!{}", &rest[1..]) } else { rest.trim_start_matches('.').to_owned() };
    let Some(fields) = value.as_object_mut() else { return };
    if let Some(list) = field.strip_suffix("[]") {
        for item in fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            set(item, &rest, wanted);
        }
    } else if makes {
        set(fields.entry(field).or_insert(Value::Null), &rest, wanted);
    } else if let Some(next) = fields.get_mut(field) {
        set(next, &rest, wanted);
    }
}

#[cfg(test)]
mod tests;
