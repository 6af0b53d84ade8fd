//! The pods and endpoints of nodes that are tainted, lost or deleted, and cleanups in which some writes are refused.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, Place, condition, controlled_by, pod};
use crate::node::DONE;

const NODE: Place<'_> = ("", "nodes", "n1");

async fn run(cluster: &Cluster, mut pod: Value) {
    pod["spec"]["nodeName"] = json!("n1");
    let created = cluster.create("", "pods", pod).await;
    let name = created["metadata"]["name"].as_str().unwrap();
    cluster.until(("", "pods", name), |pod| pod["status"]["podIP"].is_string()).await;
}

async fn report(cluster: &Cluster, ready: &'static str) {
    cluster.edit_status(NODE, move |status| status["conditions"][0]["status"] = json!(ready)).await;
}

/// Registers a webhook without a Service for the objects with the label `app=guarded`.
pub(crate) async fn guard(cluster: &Cluster, operations: &[&str], resources: &[&str]) {
    let webhook = json!({
        "name": "dead.example.com", "objectSelector": { "matchLabels": { "app": "guarded" } },
        "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": operations, "resources": resources }],
        "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({ "metadata": { "name": "dead" }, "webhooks": [webhook] });
    cluster.create("admissionregistration.k8s.io", "validatingwebhookconfigurations", configuration).await;
}

async fn expose(cluster: &Cluster, name: &str, publishes_not_ready: bool) {
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }], "publishNotReadyAddresses": publishes_not_ready });
    cluster
        .create(
            "",
            "services",
            json!({ "metadata": { "name": name, "labels": { "app": name } }, "spec": spec }),
        )
        .await;
}

#[tokio::test]
async fn endpoints_that_a_dead_webhook_refuses_have_events() {
    let cluster = Cluster::start().await;
    guard(&cluster, &["CREATE"], &["endpoints", "endpointslices"]).await;
    expose(&cluster, "guarded", false).await;
    for reason in ["FailedToUpdateEndpointSlices", "FailedToCreateEndpoint"] {
        cluster.until_event("guarded", reason).await;
    }
}

async fn until_slice(cluster: &Cluster, service: &str, is: impl Fn(&Value) -> bool) {
    let is = |slice: &Value| slice["metadata"]["labels"]["app"] == service && is(slice);
    cluster.until_all("discovery.k8s.io", "endpointslices", |all| all.iter().any(is)).await;
}

#[tokio::test]
async fn a_pod_that_cannot_be_written_keeps_no_other_ready_or_on_its_node() {
    let cluster = Cluster::start().await;
    run(&cluster, pod("a", "guarded", "i")).await;
    run(&cluster, pod("b", "web", "i")).await;
    guard(&cluster, &["*"], &["pods", "pods/status"]).await;
    report(&cluster, "Unknown").await;
    cluster.until(("", "pods", "b"), |pod| condition(pod, "Ready")["status"] == "False").await;
    cluster.edit(NODE, |node| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }])).await;
    cluster.until_gone(("", "pods", "b")).await;
    cluster.until(("", "pods", "a"), |pod| condition(pod, "Ready")["status"] == "True").await;
}

#[tokio::test]
async fn a_node_that_alternates_between_not_ready_and_unknown_loses_its_pods() {
    let (cluster, mut web) = (Cluster::start().await, pod("web", "web", "i"));
    web["spec"]["tolerations"] =
        json!([{ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 2 }]);
    run(&cluster, web).await;
    cluster.add_node("n2").await;
    let alternate = async {
        for ready in ["False", "Unknown"].into_iter().cycle() {
            report(&cluster, ready).await;
            tokio::time::sleep(Duration::from_millis(300)).await;
        }
    };
    tokio::select! {
        () = alternate => unreachable!(),
        () = cluster.until_gone(("", "pods", "web")) => {}
    }
}

#[tokio::test]
async fn only_an_untolerated_taint_brings_an_eviction_forward() {
    let cluster = Cluster::start().await;
    let toleration = |key: &str, seconds: Option<i64>| json!({ "key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds });
    for (name, first, second) in [("patient", Some(3600), 0), ("first", Some(1), 0), ("second", None, 1)] {
        let mut pod = pod(name, "web", "i");
        pod["spec"]["tolerations"] = json!([toleration("first", first), toleration("second", Some(second))]);
        run(&cluster, pod).await;
    }
    // Each taint evicts the pod of its name.
    for key in ["first", "second", "patient"] {
        let patient = cluster.client.get(&cluster.target(("", "pods", "patient"))).await.unwrap();
        assert!(condition(&patient, "DisruptionTarget").is_null(), "before the taint {key}");
        cluster
            .edit(NODE, move |node| node["spec"]["taints"] = json!([{ "key": key, "effect": "NoExecute" }]))
            .await;
        cluster.until_gone(("", "pods", key)).await;
    }
}

#[tokio::test]
async fn an_eviction_is_cancelled_with_its_taint() {
    let (cluster, mut patient) = (Cluster::start().await, pod("a", "web", "i"));
    patient["spec"]["tolerations"] =
        json!([{ "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": i64::MAX }]);
    run(&cluster, patient).await;
    run(&cluster, pod("b", "web", "i")).await;
    cluster.edit(NODE, |node| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }])).await;
    cluster.until_gone(("", "pods", "b")).await;
    cluster.edit(NODE, |node| node["spec"]["taints"] = Value::Null).await;
    assert_eq!(
        cluster.until_event("a", "TaintManagerEviction").await["message"],
        "Cancelling deletion of Pod default/a"
    );
}

#[tokio::test]
async fn endpoints_leave_with_their_node_and_terminating_ones_do_not_serve_on_a_lost_node() {
    let (cluster, mut web) = (Cluster::start().await, pod("web", "web", "i"));
    let state = |slice: &Value, name: &str| slice["endpoints"][0]["conditions"][name].as_bool();
    web["metadata"]["finalizers"] = json!(["example.com/hold"]);
    run(&cluster, web).await;
    expose(&cluster, "web", false).await;
    until_slice(&cluster, "web", |slice| state(slice, "ready") == Some(true)).await;
    cluster.delete(NODE, Propagation::Background).await;
    until_slice(&cluster, "web", |slice| slice["endpoints"][0].is_null()).await;
    expose(&cluster, "late", false).await;
    cluster.until(("", "endpoints", "late"), |all| all["subsets"][0]["addresses"][0].is_object()).await;
    expose(&cluster, "peers", true).await;
    until_slice(&cluster, "peers", |slice| state(slice, "ready") == Some(true)).await;
    cluster.add_node("n1").await;
    until_slice(&cluster, "web", |slice| state(slice, "ready") == Some(true)).await;

    cluster.delete(("", "pods", "web"), Propagation::Background).await;
    report(&cluster, "Unknown").await;
    until_slice(&cluster, "web", |slice| state(slice, "serving") == Some(false)).await;
}

#[tokio::test]
async fn a_service_that_is_refused_new_slices_reuses_its_own_and_keeps_its_endpoints_current() {
    let cluster = Cluster::start().await;
    expose(&cluster, "guarded", false).await;
    until_slice(&cluster, "guarded", |_| true).await;
    guard(&cluster, &["CREATE"], &["endpointslices"]).await;
    run(&cluster, pod("a", "web", "i")).await;
    until_slice(&cluster, "guarded", |slice| slice["ports"][0]["port"] == 80).await;
    let slice = cluster.list("discovery.k8s.io", "endpointslices").await.remove(0);
    let name = slice["metadata"]["name"].as_str().unwrap();
    cluster.delete(("discovery.k8s.io", "endpointslices", name), Propagation::Background).await;
    run(&cluster, pod("b", "web", "i")).await;
    cluster.until(("", "endpoints", "guarded"), |all| all["subsets"][0]["addresses"][1].is_object()).await;
}

#[tokio::test]
async fn the_garbage_collectors_go_on_after_a_refusal() {
    let cluster = Cluster::idle().await;
    for (name, app) in [("a", "guarded"), ("b", "x"), ("c", "x")] {
        run(&cluster, pod(name, app, DONE)).await;
    }
    let owner = cluster.create("", "configmaps", json!({ "metadata": { "name": "owner" } })).await;
    // Dependents are orphaned in the order of their UIDs.
    for (name, app) in [("a", "guarded"), ("b", "x")] {
        let metadata = json!({
            "name": name, "namespace": "default", "uid": name, "labels": { "app": app }, "ownerReferences": controlled_by(&owner),
        });
        let map = json!({ "kind": "ConfigMap", "apiVersion": "v1", "metadata": metadata });
        cluster.store(("", "configmaps", name), &map).await;
    }
    guard(&cluster, &["*"], &["pods", "configmaps"]).await;
    cluster.delete(("", "configmaps", "owner"), Propagation::Orphan).await;
    cluster.manage_as("a", |manager| manager.with_terminated_pod_gc_threshold(1));
    cluster.until_gone(("", "pods", "b")).await;
    cluster.until(("", "configmaps", "b"), |map| map["metadata"]["ownerReferences"].is_null()).await;
    for place in [("", "pods", "a"), ("", "configmaps", "owner")] {
        cluster.client.get(&cluster.target(place)).await.unwrap();
    }
}

#[tokio::test]
async fn a_pod_that_is_bound_to_a_node_that_is_not_ready_is_not_ready() {
    let (cluster, place, mut unbound) = (Cluster::start().await, ("", "pods", "p"), pod("p", "web", "i"));
    run(&cluster, pod("first", "web", "i")).await;
    report(&cluster, "Unknown").await;
    cluster.until_event("first", "NodeNotReady").await;
    report(&cluster, "False").await;
    unbound["spec"]["schedulerName"] = json!("other");
    cluster.create("", "pods", unbound).await;
    let ready = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": "True" }] });
    let mut bound = cluster.edit_status(place, move |status| *status = ready.clone()).await;
    bound["spec"]["nodeName"] = json!("n1");
    cluster.store(place, &bound).await;
    cluster.until(place, |pod| condition(pod, "Ready")["status"] == "False").await;
}
