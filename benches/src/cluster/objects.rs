//! The objects of a run. Upstream: kubemark's hollow nodes, and the pod templates of clusterloader2.

use chrono::{SecondsFormat, Utc};
use serde::Deserialize;
use serde_json::{Value, json};

/// The key of the fake nodes' label and taint. The value is the run's namespace.
const FAKE_NODE: &str = "skiff.bench/fake-node";
/// The pods that a fake node has room for, unless the run needs more.
const PODS_PER_NODE: usize = 250;
const IMAGE: &str = "registry.example.com/team/app:v1.2.3";

pub(super) const NAMESPACES: &str = "/api/v1/namespaces";
pub(super) const NODES: &str = "/api/v1/nodes";
pub(super) const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";

/// What is read of an `ObjectMeta` or a `ListMeta`.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Metadata {
    pub(super) name: String,
    pub(super) uid: String,
    pub(super) resource_version: String,
    pub(super) r#continue: String,
}

/// Any object or list, of which only the metadata is read.
#[derive(Deserialize)]
pub(super) struct Object {
    pub(super) metadata: Metadata,
}

/// The namespace of a run. Its generated name is in the names of the nodes, so runs never touch each other's objects
/// or anybody else's.
#[derive(Clone)]
pub(super) struct Scope {
    pub(super) namespace: String,
    pub(super) uid: String,
}

pub(super) fn namespace() -> Value {
    json!({ "metadata": { "generateName": "skiff-bench-" } })
}

impl Scope {
    pub(super) fn path(&self) -> String {
        format!("{NAMESPACES}/{}", self.namespace)
    }

    pub(super) fn pods(&self) -> String {
        format!("{NAMESPACES}/{}/pods", self.namespace)
    }

    pub(super) fn pod_path(&self, name: impl std::fmt::Display) -> String {
        format!("{NAMESPACES}/{}/pods/{name}", self.namespace)
    }

    pub(super) fn deployments(&self) -> String {
        format!("/apis/apps/v1/namespaces/{}/deployments", self.namespace)
    }

    /// The path that lists the run's nodes.
    pub(super) fn nodes(&self) -> String {
        format!("{NODES}?labelSelector={FAKE_NODE}%3D{}", self.namespace)
    }

    pub(super) fn node_name(&self, node: usize) -> String {
        format!("{}-{node}", self.namespace)
    }

    pub(super) fn node_path(&self, node: usize) -> String {
        format!("{NODES}/{}", self.node_name(node))
    }

    pub(super) fn lease_path(&self, node: usize) -> String {
        format!("{LEASES}/{}", self.node_name(node))
    }

    /// The metadata of a node and of its lease. The garbage collector deletes both with the namespace.
    ///
    /// There is no hostname or zone label, which would add empty domains to other pods' topology spread constraints,
    /// and no OS label, by which most DaemonSets that tolerate every taint select their nodes.
    fn node_metadata(&self, node: usize) -> Value {
        json!({
            "name": self.node_name(node),
            "labels": { FAKE_NODE: self.namespace, "node.kubernetes.io/exclude-from-external-load-balancers": "true" },
            "ownerReferences": [{ "apiVersion": "v1", "kind": "Namespace", "name": self.namespace, "uid": self.uid }],
        })
    }

    /// A Ready node, with room for at least twice as many as `pods`.
    pub(super) fn node(&self, node: usize, pods: usize) -> Value {
        let scale = pods.div_ceil(PODS_PER_NODE / 2).max(1);
        let times = |amount: usize, unit: &str| format!("{}{unit}", amount.saturating_mul(scale));
        let room =
            json!({ "cpu": times(32, ""), "memory": times(128, "Gi"), "pods": times(PODS_PER_NODE, "") });
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
        json!({
            "metadata": self.node_metadata(node),
            "spec": { "taints": [self.taint()] },
            "status": { "capacity": room, "allocatable": room, "conditions": [{
                "type": "Ready", "status": "True", "reason": "FakeNode", "message": "a fake node of skiff bench cluster",
                "lastHeartbeatTime": now, "lastTransitionTime": now,
            }] },
        })
    }

    /// The nodes' taint, which is the pods' toleration too.
    fn taint(&self) -> Value {
        json!({ "key": FAKE_NODE, "value": self.namespace, "effect": "NoSchedule" })
    }

    pub(super) fn lease(&self, node: usize) -> Value {
        json!({ "metadata": self.node_metadata(node), "spec": self.lease_spec(node) })
    }

    pub(super) fn lease_spec(&self, node: usize) -> Value {
        let now = Utc::now().to_rfc3339_opts(SecondsFormat::Micros, true);
        json!({ "holderIdentity": self.node_name(node), "leaseDurationSeconds": 40, "renewTime": now })
    }

    /// The spec of a pod that fits only the fake nodes. Without a grace period it is deleted without a kubelet.
    fn pod_spec(&self) -> Value {
        json!({
            "terminationGracePeriodSeconds": 0,
            "nodeSelector": { FAKE_NODE: self.namespace },
            "tolerations": [self.taint()],
            "containers": [{
                "name": "app", "image": IMAGE, "args": ["serve", "--port=8080"],
                "ports": [{ "name": "http", "containerPort": 8080 }],
                "env": [{ "name": "NODE", "valueFrom": { "fieldRef": { "fieldPath": "spec.nodeName" } } }],
                "resources": { "requests": { "cpu": "100m", "memory": "128Mi" }, "limits": { "memory": "256Mi" } },
                "readinessProbe": { "httpGet": { "path": "/ready", "port": "http" }, "periodSeconds": 5 },
            }],
        })
    }

    /// The pod `<kind>-<number>`, on a node or still without one.
    pub(super) fn pod(&self, kind: &str, number: usize, node: Option<usize>) -> Value {
        let labels = json!({ "app": "bench", "kind": kind, "pod-template-hash": "5d8c9f7b6" });
        let mut pod = json!({ "metadata": { "name": format!("{kind}-{number}"), "labels": labels } });
        // `json!` would copy it.
        pod["spec"] = self.pod_spec();
        if let Some(node) = node {
            pod["spec"]["nodeName"] = self.node_name(node).into();
        }
        pod
    }

    pub(super) fn deployment(&self, kind: &str, replicas: usize) -> Value {
        let labels = json!({ "app": "bench", "kind": kind });
        let template = json!({ "metadata": { "labels": labels }, "spec": self.pod_spec() });
        let spec =
            json!({ "replicas": replicas, "selector": { "matchLabels": labels }, "template": template });
        json!({ "metadata": { "name": kind }, "spec": spec })
    }
}

/// A pod for a real node: it does not tolerate the fake ones.
pub(super) fn real_pod(name: &str, image: &str) -> Value {
    let container = json!({ "name": "app", "image": image, "imagePullPolicy": "IfNotPresent" });
    json!({
        "metadata": { "name": name, "labels": { "kind": "real" } },
        "spec": { "terminationGracePeriodSeconds": 1, "containers": [container] },
    })
}

/// The patch that reports a fake node's pod as running. It has no IP, so no traffic is ever sent to it.
pub(super) fn running_status() -> Value {
    let now = Utc::now().to_rfc3339_opts(SecondsFormat::Secs, true);
    let conditions = ["PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|kind| json!({ "type": kind, "status": "True", "lastTransitionTime": now }));
    json!({ "status": {
        "phase": "Running", "startTime": now, "conditions": conditions,
        "containerStatuses": [{
            "name": "app", "image": IMAGE, "imageID": IMAGE, "ready": true, "started": true, "restartCount": 0,
            "state": { "running": { "startedAt": now } },
        }],
    } })
}
