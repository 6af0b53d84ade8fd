//! Dynamic resource allocation and extenders, with the scheduler and the controllers together.

use std::sync::Arc;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_controllers::SchedulerConfig;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use crate::cluster::{Cluster, condition, pod};
use crate::troubled_workloads::refuse;

const GROUP: &str = "resource.k8s.io";

fn named(spec: Value) -> Value {
    json!({ "metadata": { "name": "gpu" }, "spec": spec })
}

fn claim() -> Value {
    json!({ "devices": { "requests": [{ "name": "r", "exactly": { "deviceClassName": "gpu" } }] } })
}

/// With one device, on the second node.
async fn start(device: Value) -> Cluster {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    cluster.create(GROUP, "deviceclasses", named(json!({ "extendedResourceName": "example.com/gpu" }))).await;
    let pool = json!({ "name": "n2", "generation": 1, "resourceSliceCount": 1 });
    let slice = json!({ "driver": "example.com", "nodeName": "n2", "pool": pool, "devices": [device] });
    cluster.create(GROUP, "resourceslices", named(slice)).await;
    cluster
}

async fn create_pod(cluster: &Cluster, name: &str, source: &str) {
    let mut pod = pod(name, "x", "i");
    pod["spec"]["resourceClaims"] = json!([{ "name": "gpu", source: "gpu" }]);
    cluster.create("", "pods", pod).await;
}

async fn bound(cluster: &Cluster, name: &str) {
    let pod = cluster.until(("", "pods", name), |pod| pod["spec"]["nodeName"].is_string()).await;
    assert_eq!(pod["spec"]["nodeName"], "n2");
}

async fn pending(cluster: &Cluster, name: &str, cause: &str) {
    let says = |pod: &Value| {
        condition(pod, "PodScheduled")["message"].as_str().is_some_and(|text| text.contains(cause))
    };
    cluster.until(("", "pods", name), says).await;
}

#[tokio::test]
async fn a_device_passes_from_a_template_to_an_extended_resource_until_it_is_tainted() {
    let cluster = start(json!({ "name": "a" })).await;
    cluster.create("", "resourcequotas", named(json!({ "hard": { "requests.example.com/gpu": "2" } }))).await;
    let used = async |count: &str| {
        let is_used = |quota: &Value| quota["status"]["used"]["requests.example.com/gpu"] == count;
        cluster.until(("", "resourcequotas", "gpu"), is_used).await;
    };
    used("0").await;
    create_pod(&cluster, "first", "resourceClaimTemplateName").await;
    cluster.until_event("first", "FailedResourceClaimCreation").await;
    // Pods are tried in order, so the first would have been reported by now.
    create_pod(&cluster, "later", "resourceClaimName").await;
    pending(&cluster, "later", "could not find ResourceClaim").await;
    cluster.delete(("", "pods", "later"), Propagation::Background).await;
    let untried = cluster.until(("", "pods", "first"), |_| true).await;
    assert!(untried["status"]["conditions"].is_null(), "{untried}");
    cluster.create(GROUP, "resourceclaimtemplates", named(json!({ "spec": claim() }))).await;
    bound(&cluster, "first").await;
    used("1").await;

    let mut second = pod("second", "x", "i");
    second["spec"]["containers"][0]["resources"] = json!({ "limits": { "example.com/gpu": "1" } });
    cluster.create("", "pods", second).await;
    pending(&cluster, "second", "cannot allocate all claims").await;
    cluster.delete(("", "pods", "first"), Propagation::Background).await;
    bound(&cluster, "second").await;
    let is_seconds = |claim: &Value| claim["status"]["reservedFor"][0]["name"] == "second";
    cluster.until_all(GROUP, "resourceclaims", |all| all.len() == 1 && is_seconds(&all[0])).await;
    // The pod and the claim that stands for its request count once.
    used("1").await;

    let taint = |slice: &mut Value| {
        slice["spec"]["devices"][0]["taints"] = json!([{ "key": "hot", "effect": "NoExecute" }])
    };
    cluster.edit((GROUP, "resourceslices", "gpu"), taint).await;
    cluster.until_gone(("", "pods", "second")).await;
    cluster.until_all(GROUP, "resourceclaims", |all| all.is_empty()).await;
}

#[tokio::test]
async fn a_shared_claim_waits_for_its_binding_conditions_and_is_deallocated_after_its_last_pod() {
    let cluster =
        start(json!({ "name": "a", "bindingConditions": ["Up"], "bindingFailureConditions": ["Down"] }))
            .await;
    let place = (GROUP, "resourceclaims", "gpu");
    create_pod(&cluster, "p", "resourceClaimName").await;
    pending(&cluster, "p", "could not find ResourceClaim").await;
    cluster.create(GROUP, "resourceclaims", named(claim())).await;
    create_pod(&cluster, "q", "resourceClaimName").await;
    cluster.until(place, |claim| claim["status"]["reservedFor"][1].is_object()).await;
    assert!(cluster.list("", "pods").await.iter().all(|pod| pod["spec"]["nodeName"].is_null()));
    report(&cluster, "Up").await;
    bound(&cluster, "p").await;
    bound(&cluster, "q").await;

    cluster.delete(("", "pods", "p"), Propagation::Background).await;
    let kept = cluster.until(place, |claim| claim["status"]["reservedFor"][1].is_null()).await;
    assert_eq!(kept["status"]["allocation"]["devices"]["results"][0]["device"], "a");
    cluster.delete(("", "pods", "q"), Propagation::Background).await;
    cluster
        .until(place, |claim| {
            claim["status"]["allocation"].is_null() && claim["metadata"]["finalizers"][0].is_null()
        })
        .await;
}

#[tokio::test]
async fn a_claim_whose_binding_fails_is_allocated_again() {
    let cluster =
        start(json!({ "name": "a", "bindingConditions": ["Up"], "bindingFailureConditions": ["Down"] }))
            .await;
    let place = (GROUP, "resourceclaims", "gpu");
    cluster.create(GROUP, "resourceclaims", named(claim())).await;
    create_pod(&cluster, "p", "resourceClaimName").await;
    cluster.until(place, |claim| claim["status"]["reservedFor"][0].is_object()).await;
    let replace = |slice: &mut Value| slice["spec"]["devices"] = json!([{ "name": "b" }]);
    cluster.edit((GROUP, "resourceslices", "gpu"), replace).await;
    report(&cluster, "Down").await;
    bound(&cluster, "p").await;
    cluster
        .until(place, |claim| claim["status"]["allocation"]["devices"]["results"][0]["device"] == "b")
        .await;
}

#[tokio::test]
async fn a_pod_that_cannot_be_evicted_does_not_keep_the_others_on_a_tainted_device() {
    let cluster = start(json!({ "name": "a" })).await;
    cluster.create(GROUP, "resourceclaims", named(claim())).await;
    for name in ["p", "q"] {
        create_pod(&cluster, name, "resourceClaimName").await;
        bound(&cluster, name).await;
    }
    refuse(&cluster, "DELETE", "pods", "request.name == 'p'").await;
    let taint = |slice: &mut Value| {
        slice["spec"]["devices"][0]["taints"] = json!([{ "key": "hot", "effect": "NoExecute" }])
    };
    cluster.edit((GROUP, "resourceslices", "gpu"), taint).await;
    cluster.until_gone(("", "pods", "q")).await;
}

#[tokio::test]
async fn a_generated_claim_of_another_owner_is_replaced_although_another_template_is_missing() {
    let (cluster, place) = (Cluster::idle().await, ("", "pods", "p"));
    cluster.create(GROUP, "resourceclaims", named(claim())).await;
    cluster.create(GROUP, "resourceclaimtemplates", named(json!({ "spec": claim() }))).await;
    let mut user = pod("p", "x", "i");
    let entries = ["missing", "gpu"].map(|name| json!({ "name": name, "resourceClaimTemplateName": name }));
    user["spec"]["resourceClaims"] = json!(entries);
    cluster.create("", "pods", user).await;
    let foreign = json!([{ "name": "gpu", "resourceClaimName": "gpu" }]);
    cluster.edit_status(place, move |status| status["resourceClaimStatuses"] = foreign.clone()).await;
    cluster.manage("a");
    cluster.until(place, |pod| pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"] != "gpu").await;
}

/// Sets a condition of the claim's device, as its driver would.
async fn report(cluster: &Cluster, kind: &str) {
    let condition = json!({ "type": kind, "status": "True", "reason": kind, "lastTransitionTime": "2026-01-01T00:00:00Z" });
    let set = move |claim: &mut Value| {
        claim["status"]["devices"] =
            json!([{ "driver": "example.com", "pool": "n2", "device": "a", "conditions": [condition] }]);
        Ok(())
    };
    cluster
        .client
        .edit(&cluster.target((GROUP, "resourceclaims", "gpu")).below("status"), set)
        .await
        .unwrap();
}

/// Answers the next call to an extender, and returns its arguments.
async fn answer(listener: &TcpListener, verb: &str, response: Value) -> Value {
    let (mut stream, mut head) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
    while stream.read_line(&mut head).await.unwrap() > 2 {}
    assert!(head.starts_with(&format!("POST /{verb} ")), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    stream.read_exact(&mut body).await.unwrap();
    stream
        .write_all(format!("HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n{response}").as_bytes())
        .await
        .unwrap();
    serde_json::from_slice(&body).unwrap()
}

#[tokio::test]
async fn an_extender_filters_scores_and_binds_the_pods_of_a_profile() {
    let (cluster, listener) = (Cluster::idle().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let file = json!({
        "apiVersion": "kubescheduler.config.k8s.io/v1", "kind": "KubeSchedulerConfiguration",
        "profiles": [{ "schedulerName": "own" }],
        "extenders": [{
            "urlPrefix": format!("http://{}", listener.local_addr().unwrap()), "nodeCacheCapable": true, "weight": 1,
            "filterVerb": "filter", "prioritizeVerb": "score", "bindVerb": "bind", "httpTimeout": "10m",
            "ignorable": true,
        }],
    });
    let config = Arc::new(SchedulerConfig::parse(&file.to_string()).unwrap().0);
    for name in ["x", "y", "z"] {
        cluster.add_node(name).await;
    }
    let _managers = cluster.manage_as("one", |manager| manager.with_scheduler_config(config.clone()));
    let mut own = pod("own", "x", "i");
    own["spec"]["schedulerName"] = "own".into();
    own["spec"]["tolerations"] = json!([{ "operator": "Exists" }]);
    cluster.create("", "pods", pod("other", "x", "i")).await;
    cluster.create("", "pods", own.clone()).await;
    let calls = async {
        let arguments = answer(&listener, "filter", json!({ "FailedNodes": { "x": "is warm" } })).await;
        assert_eq!(arguments["Pod"]["metadata"]["name"], "own");
        pending(&cluster, "own", "1 is warm").await;
        answer(&listener, "filter", json!({ "nodenames": ["y", "z"] })).await;
        answer(&listener, "score", json!([{ "Host": "x", "Score": 10 }, { "Host": "z", "Score": 5 }])).await;
        assert_eq!(answer(&listener, "bind", json!({})).await["Node"], "z");

        // The default binder stands in for an ignorable one.
        own["metadata"]["name"] = "next".into();
        cluster.create("", "pods", own).await;
        answer(&listener, "filter", json!({ "nodenames": ["y"] })).await;
        answer(&listener, "bind", json!({ "Error": "busy" })).await;
        cluster.until(("", "pods", "next"), |pod| pod["spec"]["nodeName"] == "y").await;
    };
    tokio::time::timeout(std::time::Duration::from_secs(300), calls).await.unwrap();
}
