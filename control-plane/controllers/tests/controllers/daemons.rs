//! A pod on every node that fits.

use serde_json::{Value, json};

use crate::cluster::{Cluster, is_observed, template, workload};
use crate::node::BROKEN;

const PLACE: (&str, &str, &str) = ("apps", "daemonsets", "agent");

fn nodes(pods: &[Value]) -> Vec<&str> {
    let mut nodes: Vec<&str> = pods.iter().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect();
    nodes.sort_unstable();
    nodes
}

#[tokio::test]
async fn every_node_has_one_and_a_new_template_reaches_all() {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    let set = json!({
        "metadata": { "name": "agent" },
        "spec": { "selector": { "matchLabels": { "app": "agent" } }, "template": template("agent", "one") },
    });
    cluster.create("apps", "daemonsets", set).await;
    let there = |count: u32| {
        move |set: &Value| {
            let status = &set["status"];
            ["numberAvailable", "updatedNumberScheduled", "desiredNumberScheduled"]
                .iter()
                .all(|field| status[field] == count)
                && status["observedGeneration"] == set["metadata"]["generation"]
        }
    };
    cluster.until(PLACE, there(2)).await;
    assert_eq!(nodes(&cluster.list("", "pods").await), ["n1", "n2"]);
    cluster.add_node("n3").await;
    cluster.until(PLACE, there(3)).await;

    let change = |set: &mut Value| set["spec"]["template"]["spec"]["containers"][0]["image"] = "two".into();
    cluster.edit(PLACE, change).await;
    cluster.until(PLACE, there(3)).await;
    let pods = cluster.until_all("", "pods", |pods| pods.len() == 3).await;
    assert!(pods.iter().all(|pod| pod["spec"]["containers"][0]["image"] == "two"));
    assert_eq!(cluster.list("apps", "controllerrevisions").await.len(), 2);

    let taint = |node: &mut Value| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }]);
    cluster.edit(("", "nodes", "n2"), taint).await;
    cluster.until(PLACE, there(2)).await;
    cluster.until_all("", "pods", |pods| nodes(pods) == ["n1", "n3"]).await;
}

fn set_image(set: &mut Value) {
    set["spec"]["template"]["spec"]["containers"][0]["image"] = "two".into();
}

#[tokio::test]
async fn a_pod_tolerates_a_lost_node_for_ever_and_names_only_its_node() {
    let (cluster, mut set) = (Cluster::start().await, workload("agent", "one"));
    let mut toleration =
        json!({ "key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute" });
    let forever = toleration.clone();
    toleration["tolerationSeconds"] = 5.into();
    let term = json!({ "matchExpressions": [{ "key": "kubernetes.io/hostname", "operator": "Exists" }] });
    let spec = &mut set["spec"]["template"]["spec"];
    spec["tolerations"] = json!([toleration]);
    spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"] =
        json!([term, term]);
    cluster.create("apps", "daemonsets", set).await;
    let pod = cluster.until_all("", "pods", |pods| pods.len() == 1).await.remove(0);
    let tolerations = pod["spec"]["tolerations"].as_array().unwrap();
    assert_eq!((tolerations.len(), &tolerations[0]), (6, &forever));
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let name = json!({ "key": "metadata.name", "operator": "In", "values": ["n1"] });
    assert_eq!(required["nodeSelectorTerms"], json!([{ "matchFields": [name] }]));
}

#[tokio::test]
async fn a_rollout_removes_the_old_pod_of_a_node_that_takes_no_new_ones() {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    cluster.create("apps", "daemonsets", workload("agent", "one")).await;
    cluster.until(PLACE, |set| set["status"]["numberAvailable"] == 2).await;
    let taint = |node: &mut Value| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoSchedule" }]);
    cluster.edit(("", "nodes", "n2"), taint).await;
    cluster.until(PLACE, |set| set["status"]["numberMisscheduled"] == 1).await;
    cluster.edit(PLACE, set_image).await;
    let is_done =
        |pods: &[Value]| nodes(pods) == ["n1"] && pods[0]["spec"]["containers"][0]["image"] == "two";
    cluster.until_all("", "pods", is_done).await;
}

#[tokio::test]
async fn a_surge_replaces_unavailable_pods_beyond_its_limit() {
    let (cluster, mut set) = (Cluster::start().await, workload("agent", BROKEN));
    cluster.add_node("n2").await;
    set["spec"]["updateStrategy"] = json!({ "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 0 } });
    // No pod ever becomes available.
    set["spec"]["minReadySeconds"] = 3600.into();
    cluster.create("apps", "daemonsets", set).await;
    cluster.until(PLACE, |set| set["status"]["currentNumberScheduled"] == 2).await;
    cluster.edit(PLACE, set_image).await;
    cluster.until(PLACE, |set| is_observed(set) && set["status"]["updatedNumberScheduled"] == 2).await;
}
