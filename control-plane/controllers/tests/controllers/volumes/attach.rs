//! Attaching and detaching CSI volumes.

use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::time::{self, Instant};

use super::*;

pub(super) fn attachment_name(handle: &str, node: &str) -> String {
    format!("csi-{:x}", Sha256::digest(format!("{handle}{DRIVER}{node}")))
}

fn unique_name(handle: &str) -> String {
    format!("kubernetes.io/csi/{DRIVER}^{handle}")
}

pub(super) fn lists(node: &Value, handle: &str) -> bool {
    let mut attached = node["status"]["volumesAttached"].as_array().into_iter().flatten();
    attached.any(|volume| volume["name"] == unique_name(handle))
}

impl Cluster {
    /// Makes `n1` and a new `n2` nodes whose volumes the controller attaches.
    pub(super) async fn manage_two_nodes(&self) {
        self.add_node("n2").await;
        for node in ["n1", "n2"] {
            self.manage_attachments(node).await;
        }
    }

    /// Attaches a volume as the external attacher does, and waits until the node lists it.
    pub(super) async fn attach(&self, handle: &str, node: &str) {
        let place = (STORAGE, ATTACHMENTS, &*attachment_name(handle, node));
        self.until(place, |_| true).await;
        self.edit(place, |attachment| attachment["metadata"]["finalizers"] = json!(["example.com/attacher"]))
            .await;
        self.edit_status(place, |status| *status = json!({ "attached": true })).await;
        self.until(("", "nodes", node), |node| lists(node, handle)).await;
    }

    pub(super) async fn until_detaching(&self, handle: &str, node: &str) {
        let place = (STORAGE, ATTACHMENTS, &*attachment_name(handle, node));
        self.until(place, |attachment| attachment["metadata"]["deletionTimestamp"].is_string()).await;
    }

    /// Detaches a volume as the external attacher does, once that is asked for.
    pub(super) async fn detach(&self, handle: &str, node: &str) {
        self.until_detaching(handle, node).await;
        let place = (STORAGE, ATTACHMENTS, &*attachment_name(handle, node));
        let old = self.edit(place, |attachment| attachment["metadata"]["finalizers"] = Value::Null).await;
        let is_gone =
            |now: Option<&Value>| now.is_none_or(|now| now["metadata"]["uid"] != old["metadata"]["uid"]);
        self.until_at(&self.target(place), is_gone).await;
    }

    pub(super) async fn set_in_use(&self, node: &str, handles: &[&str]) {
        let names: Vec<String> = handles.iter().map(|handle| unique_name(handle)).collect();
        self.edit_status(("", "nodes", node), move |status| status["volumesInUse"] = json!(names)).await;
    }

    pub(super) async fn attachment(&self, handle: &str, node: &str) -> Option<Value> {
        self.live((STORAGE, ATTACHMENTS, &attachment_name(handle, node))).await
    }
}

/// The volume `data` is mounted on `n1`, whose pod is gone, and the pod `second` on `n2` waits for it.
async fn still_mounted() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.manage_two_nodes().await;
    cluster.add_bound("data", json!({})).await;
    cluster.create("", "pods", consumer("first", "n1", "data")).await;
    cluster.attach("data", "n1").await;
    cluster.set_in_use("n1", &["data"]).await;
    cluster.create("", "pods", consumer("second", "n2", "data")).await;
    let text = "Multi-Attach error for volume \"data\" Volume is already used by pod(s) first";
    cluster.until_message("second", "FailedAttachVolume", text).await;
    cluster.remove(("", "pods", "first")).await;
    // The reconcile that says so has decided about the detach before.
    cluster.until_message("second", "FailedAttachVolume", "already exclusively attached to one node").await;
    assert!(cluster.attachment("data", "n1").await.unwrap()["metadata"]["deletionTimestamp"].is_null());
    assert!(lists(&cluster.live(("", "nodes", "n1")).await.unwrap(), "data"));
    cluster
}

#[tokio::test]
async fn a_volume_moves_to_another_node_after_it_is_unmounted_and_detached() {
    let cluster = still_mounted().await;
    cluster.until_event("first", "SuccessfulAttachVolume").await;
    let name = "csi-a4f2916780b02b6ddf0a8a48871c3a44c2fb31f82d00ef78536a28a43741f997";
    let spec = json!({ "attacher": DRIVER, "nodeName": "n1", "source": { "persistentVolumeName": "data" } });
    assert_eq!(cluster.live((STORAGE, ATTACHMENTS, name)).await.unwrap()["spec"], spec);
    cluster.set_in_use("n1", &[]).await;
    cluster.until_detaching("data", "n1").await;
    assert!(!lists(&cluster.live(("", "nodes", "n1")).await.unwrap(), "data"));
    assert_eq!(cluster.attachment("data", "n2").await, None);
    cluster.detach("data", "n1").await;
    cluster.attach("data", "n2").await;
}

#[tokio::test]
async fn a_mounted_volume_is_taken_from_a_node_that_is_out_of_service() {
    let cluster = still_mounted().await;
    let taint = json!([{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }]);
    cluster.edit(("", "nodes", "n1"), move |node| node["spec"]["taints"] = taint.clone()).await;
    cluster.detach("data", "n1").await;
    cluster.attach("data", "n2").await;
}

#[tokio::test]
async fn a_mounted_volume_is_taken_from_an_unhealthy_node_after_six_minutes() {
    let began = Instant::now();
    let cluster = still_mounted().await;
    let not_ready =
        |status: &mut Value| status["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
    cluster.edit_status(("", "nodes", "n1"), not_ready).await;
    cluster.create("", "configmaps", json!({ "metadata": { "name": "clock" } })).await;
    while cluster.attachment("data", "n1").await.unwrap()["metadata"]["deletionTimestamp"].is_null() {
        assert!(began.elapsed() < Duration::from_secs(3600), "it is never detached");
        time::pause();
        time::advance(Duration::from_secs(1)).await;
        time::resume();
        // A write in each step, so that the renewals of the leader's Lease keep up with the clock.
        let now = format!("{:?}", began.elapsed());
        cluster.edit(("", "configmaps", "clock"), move |map| map["data"]["now"] = now.clone().into()).await;
    }
    assert!(began.elapsed() >= Duration::from_secs(360), "{:?}", began.elapsed());
    assert!(!lists(&cluster.live(("", "nodes", "n1")).await.unwrap(), "data"));
}

#[tokio::test]
async fn a_shared_volume_is_attached_to_many_nodes_and_the_attachers_errors_reach_the_pod() {
    let cluster = Cluster::start().await;
    cluster.manage_two_nodes().await;
    cluster.add_bound("data", json!({ "accessModes": ["ReadWriteOnce", "ReadWriteMany"] })).await;
    for node in ["n1", "n2"] {
        cluster.create("", "pods", consumer(node, node, "data")).await;
    }
    cluster.attach("data", "n1").await;
    let place = (STORAGE, ATTACHMENTS, &*attachment_name("data", "n2"));
    cluster.until(place, |_| true).await;
    cluster
        .edit_status(place, |status| {
            *status = json!({ "attached": false, "attachError": { "message": "no slot" } })
        })
        .await;
    cluster.until_message("n2", "FailedAttachVolume", "Attach failed for volume \"data\" : no slot").await;
    assert!(!lists(&cluster.live(("", "nodes", "n2")).await.unwrap(), "data"));
    cluster.attach("data", "n2").await;

    // One that somebody deletes is withdrawn from the node, and created again.
    cluster.delete(place, Propagation::Background).await;
    cluster.until(("", "nodes", "n2"), |node| !lists(node, "data")).await;
    cluster.detach("data", "n2").await;
    cluster.attach("data", "n2").await;

    cluster.until_phase("pods", "n1", "Running").await;
    cluster.edit_status(("", "pods", "n1"), |status| status["phase"] = "Succeeded".into()).await;
    cluster.detach("data", "n1").await;
}

#[tokio::test]
async fn only_managed_nodes_and_drivers_that_require_it_get_attachments() {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    cluster.manage_attachments("n1").await;
    cluster.add_bound("data", json!({ "accessModes": ["ReadWriteOnce", "ReadOnlyMany"] })).await;
    cluster.create("", "pods", consumer("unmanaged", "n2", "data")).await;
    cluster.create("", "pods", consumer("managed", "n1", "data")).await;
    cluster.attach("data", "n1").await;
    assert_eq!(cluster.attachment("data", "n2").await, None);
    cluster.manage_attachments("n2").await;
    cluster.attach("data", "n2").await;

    let driver = json!({ "metadata": { "name": DRIVER }, "spec": { "attachRequired": false } });
    cluster.create(STORAGE, "csidrivers", driver).await;
    for node in ["n1", "n2"] {
        cluster.detach("data", node).await;
    }
}

#[tokio::test]
async fn a_volume_is_known_by_its_handle_whichever_persistent_volume_names_it() {
    let cluster = Cluster::start().await;
    cluster.manage_two_nodes().await;
    for name in ["a", "b"] {
        cluster.add_bound(name, json!({ "csi": { "driver": DRIVER, "volumeHandle": "same" } })).await;
    }
    cluster.create("", "pods", consumer("first", "n1", "a")).await;
    cluster.attach("same", "n1").await;
    cluster.set_in_use("n1", &["same"]).await;
    cluster.create("", "pods", consumer("second", "n2", "b")).await;
    cluster.until_message("second", "FailedAttachVolume", "already used by pod(s) first").await;
    for place in [("", "pods", "first"), ("", CLAIMS, "a"), ("", VOLUMES, "a")] {
        cluster.remove(place).await;
    }
    cluster.set_in_use("n1", &[]).await;
    cluster.until_detaching("same", "n1").await;
    // Another reconcile, while only the attachment's name says whose it is.
    cluster.create("", "pods", consumer("third", "n2", "b")).await;
    cluster.until_message("third", "FailedAttachVolume", "already exclusively attached").await;
    assert_eq!(cluster.attachment("same", "n2").await, None);
    cluster.detach("same", "n1").await;
    cluster.attach("same", "n2").await;
}
