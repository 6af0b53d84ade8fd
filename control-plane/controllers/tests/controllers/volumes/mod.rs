//! The controllers of persistent volumes. The tests play the provisioner, the attacher and the kubelet.

mod attach;
mod binding;
mod ephemeral;
mod reclaim;
mod restarts;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, Place, pod};

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
pub(crate) const VOLUMES: &str = "persistentvolumes";
const STORAGE: &str = "storage.k8s.io";
const ATTACHMENTS: &str = "volumeattachments";
const DRIVER: &str = "csi.example.com";
const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
const PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";

fn with_spec(name: &str, mut spec: Value, more: Value) -> Value {
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    json!({ "metadata": { "name": name }, "spec": spec })
}

/// A ReadWriteOnce claim with more fields in its spec.
pub(crate) fn claim(name: &str, size: &str, more: Value) -> Value {
    with_spec(
        name,
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } } }),
        more,
    )
}

/// A ReadWriteOnce CSI volume whose handle is its name, with more fields in its spec.
pub(crate) fn volume(name: &str, size: &str, more: Value) -> Value {
    let csi = json!({ "driver": DRIVER, "volumeHandle": name });
    with_spec(
        name,
        json!({ "accessModes": ["ReadWriteOnce"], "capacity": { "storage": size }, "csi": csi }),
        more,
    )
}

/// The volume that a provisioner creates for a claim.
fn provisioned(name: &str, claim: &Value) -> Value {
    let reference =
        json!({ "namespace": "default", "name": claim["metadata"]["name"], "uid": claim["metadata"]["uid"] });
    let class = &claim["spec"]["storageClassName"];
    let more = json!({ "claimRef": reference, "storageClassName": class, "persistentVolumeReclaimPolicy": "Delete" });
    let mut volume = volume(name, "1Gi", more);
    volume["metadata"]["annotations"][PROVISIONED_BY] = DRIVER.into();
    volume
}

fn class(name: &str, mode: &str) -> Value {
    json!({ "metadata": { "name": name }, "provisioner": DRIVER, "volumeBindingMode": mode, "allowVolumeExpansion": true })
}

/// A pod on a node that uses a claim.
pub(crate) fn consumer(name: &str, node: &str, claim: &str) -> Value {
    let mut pod = pod(name, name, "i");
    pod["spec"]["nodeName"] = node.into();
    pod["spec"]["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": claim } }]);
    pod
}

/// A pod on `n1` with the generic ephemeral volume `scratch`.
pub(crate) fn with_ephemeral(name: &str, labels: Value) -> Value {
    let template = json!({ "metadata": { "labels": labels }, "spec": claim("", "1Gi", json!({}))["spec"] });
    let mut pod = consumer(name, "n1", "");
    pod["spec"]["volumes"] = json!([{ "name": "scratch", "ephemeral": { "volumeClaimTemplate": template } }]);
    pod
}

impl Cluster {
    async fn until_phase(&self, plural: &str, name: &str, phase: &str) -> Value {
        self.until(("", plural, name), |object| object["status"]["phase"] == phase).await
    }

    /// Waits for an event about the object of a name, with a reason and a text in its message.
    pub(crate) async fn until_message(&self, name: &str, reason: &str, text: &str) {
        let is = |event: &Value| {
            event["involvedObject"]["name"] == name
                && event["reason"] == reason
                && event["message"].as_str().unwrap().contains(text)
        };
        self.until_all("", "events", |events| events.iter().any(is)).await;
    }

    async fn add_available(&self, volume: Value) {
        let volume = self.create("", VOLUMES, volume).await;
        self.until_phase(VOLUMES, volume["metadata"]["name"].as_str().unwrap(), "Available").await;
    }

    /// Creates a claim; returns the name of the volume that it gets.
    async fn bind(&self, claim: Value) -> String {
        let claim = self.create("", CLAIMS, claim).await;
        let claim = self.until_phase(CLAIMS, claim["metadata"]["name"].as_str().unwrap(), "Bound").await;
        claim["spec"]["volumeName"].as_str().unwrap().to_owned()
    }

    /// Creates a claim and a volume of one name that are bound to each other.
    async fn add_bound(&self, name: &str, volume_spec: Value) {
        self.create("", VOLUMES, volume(name, "1Gi", volume_spec)).await;
        self.bind(claim(name, "1Gi", json!({ "volumeName": name }))).await;
    }

    /// Deletes an object and waits until it is gone.
    async fn remove(&self, place: Place<'_>) {
        self.delete(place, Propagation::Background).await;
        self.until_at(&self.target(place), |object| object.is_none()).await;
    }

    /// An object as the datastore has it.
    async fn live(&self, place: Place<'_>) -> Option<Value> {
        match self.client.get(&self.target(place)).await {
            Err(error) if error.code() == 404 => None,
            found => Some(found.unwrap()),
        }
    }

    /// Leaves attaching and detaching on a node to the controller.
    pub(crate) async fn manage_attachments(&self, node: &str) {
        let annotation = "volumes.kubernetes.io/controller-managed-attach-detach";
        self.edit(("", "nodes", node), move |node| {
            node["metadata"]["annotations"][annotation] = "true".into()
        })
        .await;
    }
}
