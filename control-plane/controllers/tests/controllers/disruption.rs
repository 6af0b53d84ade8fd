//! What happens to pods whose node is lost or that are evicted.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, condition, controlled_by, pod, template};

const LONG_AGO: &str = "2020-01-01T00:00:00Z";

#[tokio::test]
async fn pods_leave_a_node_that_is_not_ready_when_their_patience_ends() {
    let cluster = Cluster::start().await;
    let mut spec = template("x", "i")["spec"].clone();
    cluster.create("", "pods", json!({ "metadata": { "name": "patient" }, "spec": spec })).await;
    let at_once = json!([{ "key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 0 }]);
    spec["tolerations"] = at_once;
    cluster.create("", "pods", json!({ "metadata": { "name": "hasty" }, "spec": spec })).await;
    for name in ["patient", "hasty"] {
        cluster.until(("", "pods", name), |pod| pod["status"]["phase"] == "Running").await;
    }
    // Where no node is well nobody would have to go.
    cluster.add_node("n2").await;
    let target = cluster.target(("", "nodes", "n1")).below("status");
    let lost = |node: &mut Value| {
        node["status"]["conditions"] = json!([{ "type": "Ready", "status": "False" }]);
        Ok(())
    };
    cluster.client.edit(&target, lost).await.unwrap();
    cluster.until_gone(("", "pods", "hasty")).await;
    let patient = cluster.client.get(&cluster.target(("", "pods", "patient"))).await.unwrap();
    assert_eq!(condition(&patient, "Ready")["status"], "True", "its kubelet still reports it");
    cluster
        .edit_status(("", "nodes", "n1"), |status| status["conditions"][0]["status"] = json!("Unknown"))
        .await;
    let stays = cluster
        .until(("", "pods", "patient"), |pod| {
            pod["status"]["conditions"].to_string().contains("NodeNotReady")
        })
        .await;
    assert!(stays["metadata"].get("deletionTimestamp").is_none());
}

#[tokio::test]
async fn a_budget_says_how_many_pods_may_go() {
    let cluster = Cluster::start().await;
    let deployment = json!({
        "metadata": { "name": "web" },
        "spec": { "replicas": 4, "selector": { "matchLabels": { "app": "web" } }, "template": template("web", "i") },
    });
    cluster.create("apps", "deployments", deployment).await;
    let budget = json!({
        "metadata": { "name": "web" },
        "spec": { "maxUnavailable": "25%", "selector": { "matchLabels": { "app": "web" } } },
    });
    cluster.create("policy", "poddisruptionbudgets", budget).await;
    let place = ("policy", "poddisruptionbudgets", "web");
    let allowed = |count: u32| move |budget: &Value| budget["status"]["disruptionsAllowed"] == count;
    let budget = cluster.until(place, allowed(1)).await;
    let status = &budget["status"];
    assert_eq!((&status["expectedPods"], &status["desiredHealthy"]), (&json!(4), &json!(3)));
    assert_eq!(condition(&budget, "DisruptionAllowed")["observedGeneration"], 1);
    cluster.edit(("apps", "deployments", "web"), |web| web["spec"]["replicas"] = 8.into()).await;
    cluster.until(place, allowed(2)).await;
}

#[tokio::test]
async fn a_budget_counts_the_scale_of_a_custom_resource_and_skips_unmanaged_pods() {
    let cluster = Cluster::start().await;
    cluster.define_things().await;
    let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "t" }, "spec": { "replicas": 3 } });
    let (thing, mut owned) = (cluster.create("example.com", "things", thing).await, pod("owned", "web", "i"));
    owned["metadata"]["ownerReferences"] = controlled_by(&thing);
    cluster.create("", "pods", owned).await;
    cluster.create("", "pods", pod("unmanaged", "web", "i")).await;
    let spec = json!({ "maxUnavailable": 2, "selector": { "matchLabels": { "app": "web" } } });
    cluster
        .create("policy", "poddisruptionbudgets", json!({ "metadata": { "name": "web" }, "spec": spec }))
        .await;
    let is_counted =
        |budget: &Value| budget["status"]["expectedPods"] == 3 && budget["status"]["disruptionsAllowed"] == 1;
    cluster.until(("policy", "poddisruptionbudgets", "web"), is_counted).await;
    cluster.until_event("web", "UnmanagedPods").await;

    let without_selector = json!({ "metadata": { "name": "none" }, "spec": { "minAvailable": 1 } });
    cluster.create("policy", "poddisruptionbudgets", without_selector).await;
    cluster
        .until(("policy", "poddisruptionbudgets", "none"), |budget| budget["status"]["desiredHealthy"] == 1)
        .await;
    cluster.until_event("none", "NoPods").await;
}

/// A running pod that a finalizer keeps after its deletion.
async fn held_pod(cluster: &Cluster, tolerations: Value) -> (&'static str, &'static str, &'static str) {
    let (place, mut held) = (("", "pods", "held"), pod("held", "x", "i"));
    held["metadata"]["finalizers"] = json!(["example.com/hold"]);
    held["spec"]["tolerations"] = tolerations;
    cluster.create("", "pods", held).await;
    cluster.until(place, |pod| pod["status"]["phase"] == "Running").await;
    place
}

#[tokio::test]
async fn a_toleration_expires_on_a_taint_without_a_time() {
    let cluster = Cluster::start().await;
    let place = held_pod(
        &cluster,
        json!([{ "key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 2 }]),
    )
    .await;
    let tainted = std::time::Instant::now();
    cluster
        .edit(("", "nodes", "n1"), |node| {
            node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }])
        })
        .await;
    let pod = cluster.until(place, |pod| pod["metadata"]["deletionTimestamp"].is_string()).await;
    assert!(tainted.elapsed().as_secs() >= 1, "it was tolerated at first");
    assert_eq!(condition(&pod, "DisruptionTarget")["reason"], "DeletionByTaintManager");
}

#[tokio::test]
async fn terminating_pods_of_a_node_that_is_out_of_service_fail() {
    let cluster = Cluster::start().await;
    let (place, node) = (held_pod(&cluster, json!([])).await, ("", "nodes", "n1"));
    cluster.delete(place, Propagation::Background).await;
    cluster
        .edit_status(node, |status| status["conditions"] = json!([{ "type": "Ready", "status": "False" }]))
        .await;
    let taint = json!([{ "key": "node.kubernetes.io/out-of-service", "effect": "NoExecute" }]);
    cluster.edit(node, move |node| node["spec"]["taints"] = taint.clone()).await;
    cluster.until(place, |pod| pod["status"]["phase"] == "Failed").await;
}

#[tokio::test]
async fn a_pod_whose_deletion_never_came_is_no_disruption_target() {
    let cluster = Cluster::start().await;
    let place = held_pod(&cluster, json!([])).await;
    let stale = json!([{ "type": "DisruptionTarget", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z" }]);
    cluster.edit_status(place, move |status| status["conditions"] = stale.clone()).await;
    cluster.until(place, |pod| condition(pod, "DisruptionTarget")["status"] == "False").await;
}

/// Starts the controllers on nodes that are ready or not. The first has these taints, and a pod with the default
/// tolerations, which must be marked as not ready and not be evicted. Returns whether it has a NoExecute taint then.
async fn is_evicting_after_a_start(ready: &[&'static str], taints: Value) -> bool {
    let cluster = Cluster::idle().await;
    let (mut bound, place) = (pod("bound", "x", "i"), ("", "pods", "bound"));
    bound["spec"]["nodeName"] = json!("n1");
    cluster.create("", "pods", bound).await;
    let mut old = cluster.until(place, |pod| condition(pod, "Ready")["status"] == "True").await;
    old["metadata"]["creationTimestamp"] = json!(LONG_AGO);
    cluster.store(place, &old).await;
    cluster.until(place, |pod| pod["metadata"]["creationTimestamp"] == LONG_AGO).await;
    for (index, &ready) in ready.iter().enumerate() {
        let name = format!("n{}", index + 1);
        if index > 0 {
            cluster.add_node(&name).await;
        }
        let report = move |status: &mut Value| status["conditions"][0]["status"] = json!(ready);
        cluster.edit_status(("", "nodes", &name), report).await;
    }
    cluster.edit(("", "nodes", "n1"), move |node| node["spec"]["taints"] = taints.clone()).await;
    cluster.manage("a");
    cluster.until_event("bound", "NodeNotReady").await;
    let node = cluster
        .until(("", "nodes", "n1"), |node| node["spec"]["taints"].to_string().contains("NoSchedule"))
        .await;
    assert!(
        condition(&cluster.client.get(&cluster.target(place)).await.unwrap(), "DisruptionTarget").is_null()
    );
    node["spec"]["taints"].to_string().contains("NoExecute")
}

#[tokio::test]
async fn no_pod_is_evicted_for_the_servers_downtime_or_when_most_nodes_are_lost() {
    let old =
        json!([{ "key": "node.kubernetes.io/unreachable", "effect": "NoExecute", "timeAdded": LONG_AGO }]);
    assert!(is_evicting_after_a_start(&["Unknown", "True"], old.clone()).await);
    assert!(!is_evicting_after_a_start(&["Unknown", "False"], old).await);
    assert!(!is_evicting_after_a_start(&["Unknown", "False", "False", "True"], json!([])).await);
}

#[tokio::test]
async fn a_budget_goes_by_the_ready_condition_and_not_the_phase() {
    let cluster = Cluster::start().await;
    let place = held_pod(&cluster, json!([])).await;
    cluster.edit_status(place, |status| status["phase"] = json!("Succeeded")).await;
    let budget = json!({ "metadata": { "name": "all" }, "spec": { "minAvailable": 0, "selector": {} } });
    cluster.create("policy", "poddisruptionbudgets", budget).await;
    cluster
        .until(("policy", "poddisruptionbudgets", "all"), |all| all["status"]["currentHealthy"] == 1)
        .await;
}
