//! The scheduler's volume plugins. Only the scheduler runs, and the tests act as PV controller and provisioner, so
//! that a pod stays in PreBind for as long as they want.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_controllers::{Component, Manager};
use tokio::sync::watch;

use crate::cluster::{Cluster, condition, pod};

const CLAIMS: &str = "persistentvolumeclaims";
const VOLUMES: &str = "persistentvolumes";
const STORAGE: &str = "storage.k8s.io";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";

/// Starts a scheduler, which runs until the result is set or dropped.
fn start_scheduler(cluster: &Cluster) -> watch::Sender<bool> {
    let (stop, stopping) = watch::channel(false);
    let manager = Manager::new(cluster.server.clone(), Component::Scheduler, "a").unwrap();
    tokio::spawn(async move { manager.run(stopping).await });
    stop
}

async fn add_class(cluster: &Cluster, provisioner: &str) {
    let class = json!({
        "metadata": { "name": "late" }, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer",
    });
    cluster.create(STORAGE, "storageclasses", class).await;
}

async fn add_claim(cluster: &Cluster, name: &str) {
    let spec = json!({
        "storageClassName": "late", "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } },
    });
    cluster.create("", CLAIMS, json!({ "metadata": { "name": name }, "spec": spec })).await;
}

/// A PV of the driver `example.com` on one node.
async fn add_volume(cluster: &Cluster, name: &str, node: &str, phase: &'static str) {
    let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "In", "values": [node] }] });
    let spec = json!({
        "storageClassName": "late", "accessModes": ["ReadWriteOnce"], "capacity": { "storage": "1Gi" },
        "csi": { "driver": "example.com", "volumeHandle": name },
        "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } },
    });
    cluster.create("", VOLUMES, json!({ "metadata": { "name": name }, "spec": spec })).await;
    cluster.edit_status(("", VOLUMES, name), move |status| status["phase"] = phase.into()).await;
}

async fn complete_binding(cluster: &Cluster, claim: &str, volume: &'static str) {
    let bind = move |claim: &mut Value| {
        claim["spec"]["volumeName"] = volume.into();
        claim["metadata"]["annotations"]["pv.kubernetes.io/bind-completed"] = "yes".into();
    };
    cluster.edit(("", CLAIMS, claim), bind).await;
}

/// A pod with the PVC of its name.
fn user(name: &str) -> Value {
    let mut pod = pod(name, "x", "i");
    pod["spec"]["volumes"] = json!([{ "name": "data", "persistentVolumeClaim": { "claimName": name } }]);
    pod
}

async fn until_rejected(cluster: &Cluster, name: &str, reason: &str) {
    let has_reason = |pod: &Value| {
        condition(pod, "PodScheduled")["message"].as_str().is_some_and(|message| message.contains(reason))
    };
    cluster.until(("", "pods", name), has_reason).await;
}

async fn until_scheduled(cluster: &Cluster, name: &str) -> Value {
    let pod = cluster.until(("", "pods", name), |pod| pod["spec"]["nodeName"].is_string()).await;
    pod["spec"]["nodeName"].clone()
}

async fn until_selected(cluster: &Cluster, claim: &str) -> Value {
    let selected = |claim: &Value| claim["metadata"]["annotations"][SELECTED_NODE].clone();
    selected(&cluster.until(("", CLAIMS, claim), |claim| selected(claim).is_string()).await)
}

#[tokio::test]
async fn a_pod_waits_for_its_claim_class_and_volume_in_turn() {
    let cluster = Cluster::idle().await;
    cluster.add_node("n2").await;
    let _scheduler = start_scheduler(&cluster);
    cluster.create("", "pods", user("p")).await;
    until_rejected(&cluster, "p", r#"persistentvolumeclaim "p" not found"#).await;
    add_claim(&cluster, "p").await;
    until_rejected(&cluster, "p", "pod has unbound immediate PersistentVolumeClaims").await;
    add_class(&cluster, "kubernetes.io/no-provisioner").await;
    until_rejected(&cluster, "p", "2 node(s) didn't find available persistent volumes to bind").await;
    add_volume(&cluster, "v", "n2", "Available").await;
    let volume = cluster.until(("", VOLUMES, "v"), |volume| volume["spec"]["claimRef"].is_object()).await;
    let claim = cluster.until(("", CLAIMS, "p"), |_| true).await;
    assert_eq!(volume["spec"]["claimRef"]["uid"], claim["metadata"]["uid"]);
    assert_eq!(volume["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"], "yes");

    add_claim(&cluster, "rival").await;
    cluster.create("", "pods", user("rival")).await;
    until_rejected(&cluster, "rival", "didn't find available persistent volumes").await;
    let waiting = cluster.until(("", "pods", "p"), |pod| pod["status"]["nominatedNodeName"] == "n2").await;
    assert!(waiting["spec"]["nodeName"].is_null(), "its PVC is not bound yet");
    complete_binding(&cluster, "p", "v").await;
    assert_eq!(until_scheduled(&cluster, "p").await, "n2");
}

#[tokio::test]
async fn a_pod_is_rescheduled_when_its_provisioner_removes_the_selected_node() {
    let cluster = Cluster::idle().await;
    let _scheduler = start_scheduler(&cluster);
    add_class(&cluster, "example.com").await;
    add_claim(&cluster, "p").await;
    cluster.create("", "pods", user("p")).await;
    assert_eq!(until_selected(&cluster, "p").await, "n1");
    cluster.add_node("n2").await;
    cluster.edit(("", "nodes", "n1"), |node| node["spec"]["unschedulable"] = true.into()).await;
    // The scheduler has seen the cordon once it rejects a pod for it.
    for name in (0..).map(|index| format!("probe-{index}")) {
        let mut probe = pod(&name, "x", "i");
        probe["spec"]["nodeSelector"] = json!({ "nowhere": "here" });
        cluster.create("", "pods", probe).await;
        let event = cluster.until_event(&name, "FailedScheduling").await;
        if event["message"].as_str().unwrap().contains("1 node(s) were unschedulable") {
            break;
        }
    }

    cluster.edit(("", CLAIMS, "p"), |claim| claim["metadata"]["annotations"] = json!({})).await;
    let message =
        r#"running PreBind plugin "VolumeBinding": binding volumes: provisioning failed for PVC "p""#;
    cluster.until_all("", "events", |events| events.iter().any(|event| event["message"] == message)).await;
    assert_eq!(until_selected(&cluster, "p").await, "n2");
    complete_binding(&cluster, "p", "v").await;
    add_volume(&cluster, "v", "n2", "Bound").await;
    assert_eq!(until_scheduled(&cluster, "p").await, "n2");
}

#[tokio::test]
async fn pods_in_prebind_hold_up_no_other_pod() {
    let cluster = Cluster::idle().await;
    let _scheduler = start_scheduler(&cluster);
    add_class(&cluster, "example.com").await;
    // More than the scheduler has writes in flight.
    for index in 0..70 {
        add_claim(&cluster, &format!("p{index}")).await;
        cluster.create("", "pods", user(&format!("p{index}"))).await;
    }
    let is_selected = |claim: &Value| claim["metadata"]["annotations"][SELECTED_NODE] == "n1";
    cluster.until_all("", CLAIMS, |claims| claims.iter().all(is_selected)).await;
    cluster.create("", "pods", pod("plain", "x", "i")).await;
    assert_eq!(until_scheduled(&cluster, "plain").await, "n1");
}

#[tokio::test]
async fn a_pod_in_prebind_holds_its_requests_until_it_is_preempted_or_deleted() {
    let cluster = Cluster::idle().await;
    let _scheduler = start_scheduler(&cluster);
    add_class(&cluster, "example.com").await;
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    for (name, class) in [("low", ""), ("high", "high")] {
        let mut pod = user(name);
        pod["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": "8" } });
        pod["spec"]["priorityClassName"] = class.into();
        add_claim(&cluster, name).await;
        cluster.create("", "pods", pod).await;
        until_selected(&cluster, name).await;
    }
    until_rejected(&cluster, "low", "1 Insufficient cpu").await;
    add_volume(&cluster, "v", "n1", "Bound").await;
    complete_binding(&cluster, "low", "v").await;
    cluster.delete(("", "pods", "high"), Propagation::Background).await;
    assert_eq!(until_scheduled(&cluster, "low").await, "n1");
}

#[tokio::test]
async fn a_pod_is_requeued_when_its_node_may_use_more_volumes() {
    let cluster = Cluster::idle().await;
    let csi_node = |count: i32| {
        let driver = json!({ "name": "example.com", "nodeID": "n1", "allocatable": { "count": count } });
        json!({ "metadata": { "name": "n1" }, "spec": { "drivers": [driver] } })
    };
    cluster.create(STORAGE, "csinodes", csi_node(1)).await;
    for name in ["first", "second"] {
        add_claim(&cluster, name).await;
        add_volume(&cluster, name, "n1", "Bound").await;
        complete_binding(&cluster, name, name).await;
    }
    let _scheduler = start_scheduler(&cluster);
    cluster.create("", "pods", user("first")).await;
    until_scheduled(&cluster, "first").await;
    cluster.create("", "pods", user("second")).await;
    until_rejected(&cluster, "second", "1 node(s) exceed max volume count").await;
    cluster.delete((STORAGE, "csinodes", "n1"), Propagation::Background).await;
    cluster.create(STORAGE, "csinodes", csi_node(2)).await;
    assert_eq!(until_scheduled(&cluster, "second").await, "n1");
}

#[tokio::test]
async fn a_toleration_added_during_prebind_counts_in_the_next_attempt() {
    let cluster = Cluster::idle().await;
    let _scheduler = start_scheduler(&cluster);
    add_class(&cluster, "example.com").await;
    add_claim(&cluster, "p").await;
    cluster.create("", "pods", user("p")).await;
    until_selected(&cluster, "p").await;
    let tolerate = |pod: &mut Value| {
        pod["spec"]["tolerations"].as_array_mut().unwrap().push(json!({ "operator": "Exists" }))
    };
    cluster.edit(("", "pods", "p"), tolerate).await;
    cluster.edit(("", "nodes", "n1"), |node| node["spec"]["unschedulable"] = true.into()).await;
    cluster.edit(("", CLAIMS, "p"), |claim| claim["metadata"]["annotations"] = json!({})).await;
    assert_eq!(until_selected(&cluster, "p").await, "n1");
}
