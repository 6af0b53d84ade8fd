//! Which node a pod gets, and what happens where there is none.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, condition, template};
use crate::troubled_workloads::refuse;

fn pod(name: &str, cpu: &str, class: &str) -> Value {
    let mut spec = template("x", "i")["spec"].clone();
    spec["containers"][0]["resources"] = json!({ "requests": { "cpu": cpu } });
    spec["priorityClassName"] = class.into();
    json!({ "metadata": { "name": name }, "spec": spec })
}

fn runs(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running"
}

#[tokio::test]
async fn a_pod_without_room_is_told_why_and_gets_a_node_when_there_is_one() {
    let cluster = Cluster::start().await;
    cluster.create("", "pods", pod("first", "8", "")).await;
    cluster.until(("", "pods", "first"), runs).await;
    cluster.create("", "pods", pod("second", "8", "")).await;
    let waits = |pod: &Value| pod["status"]["conditions"][0]["reason"] == "Unschedulable";
    let told = cluster.until(("", "pods", "second"), waits).await;
    assert_eq!(told["status"]["conditions"][0]["observedGeneration"], 1);
    let message = told["status"]["conditions"][0]["message"].as_str().unwrap();
    assert!(message.starts_with("0/1 nodes are available: 1 Insufficient cpu."), "{message}");
    let events = cluster
        .until_all("", "events", |all| all.iter().any(|event| event["reason"] == "FailedScheduling"))
        .await;
    let failed = events.iter().find(|event| event["reason"] == "FailedScheduling").unwrap();
    assert_eq!(failed["message"], message);
    cluster.add_node("n2").await;
    let second = cluster.until(("", "pods", "second"), runs).await;
    assert_eq!(second["spec"]["nodeName"], "n2");
}

#[tokio::test]
async fn an_important_pod_takes_the_place_of_others() {
    let cluster = Cluster::start().await;
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    cluster.create("", "pods", pod("small", "2", "")).await;
    cluster.create("", "pods", pod("large", "7", "")).await;
    cluster.until(("", "pods", "small"), runs).await;
    cluster.until(("", "pods", "large"), runs).await;
    cluster.create("", "pods", pod("important", "6", "high")).await;
    cluster.until(("", "pods", "important"), runs).await;
    cluster.until_gone(("", "pods", "large")).await;
    assert!(runs(&cluster.until(("", "pods", "small"), |_| true).await), "one was enough");
}

#[tokio::test]
async fn a_pod_that_is_held_back_waits_until_it_is_let_go() {
    let cluster = Cluster::start().await;
    let mut held = pod("held", "1", "");
    held["spec"]["schedulingGates"] = json!([{ "name": "example.com/wait" }]);
    cluster.create("", "pods", held).await;
    let gated = |pod: &Value| pod["status"]["conditions"][0]["reason"] == "SchedulingGated";
    cluster.until(("", "pods", "held"), gated).await;
    cluster.edit(("", "pods", "held"), |pod| pod["spec"]["schedulingGates"] = json!([])).await;
    cluster.until(("", "pods", "held"), runs).await;
}

#[tokio::test]
async fn a_preemptor_whose_nominated_node_is_deleted_preempts_on_another() {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    for node in ["n1", "n2"] {
        let mut low = pod(node, "8", "");
        // It never finishes terminating.
        low["metadata"]["finalizers"] = json!(["example.com/stay"]);
        low["spec"]["nodeName"] = node.into();
        cluster.create("", "pods", low).await;
        cluster.until(("", "pods", node), runs).await;
    }
    cluster.create("", "pods", pod("important", "8", "high")).await;
    let place = ("", "pods", "important");
    let nominated = cluster.until(place, |pod| pod["status"]["nominatedNodeName"].is_string()).await;
    let first = nominated["status"]["nominatedNodeName"].as_str().unwrap();
    let other = if first == "n1" { "n2" } else { "n1" };
    cluster.delete(("", "nodes", first), Propagation::Background).await;
    cluster.until(place, |pod| pod["status"]["nominatedNodeName"] == other).await;
    cluster.until(("", "pods", other), |pod| pod["metadata"]["deletionTimestamp"].is_string()).await;
}

#[tokio::test]
async fn a_refused_binding_is_reported_and_tried_again() {
    let cluster = Cluster::start().await;
    refuse(&cluster, "CREATE", "pods/binding", "true").await;
    cluster.create("", "pods", pod("held", "1", "")).await;
    let event = cluster.until_event("held", "FailedScheduling").await;
    assert!(
        event["message"].as_str().unwrap().starts_with("running Bind plugin \"DefaultBinder\": "),
        "{event}"
    );
    cluster
        .until(("", "pods", "held"), |pod| condition(pod, "PodScheduled")["reason"] == "SchedulerError")
        .await;
    cluster
        .delete(
            ("admissionregistration.k8s.io", "validatingadmissionpolicybindings", "no"),
            Propagation::Background,
        )
        .await;
    cluster.until(("", "pods", "held"), runs).await;
}

async fn until_unschedulable(cluster: &Cluster, name: &str) -> Value {
    cluster.until(("", "pods", name), |pod| condition(pod, "PodScheduled")["reason"] == "Unschedulable").await
}

#[tokio::test]
async fn a_victim_that_cannot_be_marked_stays_and_its_preemptor_keeps_the_room() {
    let cluster = Cluster::start().await;
    let class = json!({ "metadata": { "name": "high" }, "value": 1000 });
    cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    cluster.create("", "pods", pod("low", "5", "")).await;
    cluster.until(("", "pods", "low"), runs).await;
    refuse(&cluster, "UPDATE", "pods/status", "request.name == 'low'").await;
    cluster.create("", "pods", pod("important", "8", "high")).await;
    let is_retry = |event: &Value| event["reason"] == "FailedScheduling" && event["count"].as_i64() > Some(1);
    cluster.until_all("", "events", |events| events.iter().any(is_retry)).await;
    cluster.create("", "pods", pod("rival", "3", "")).await;
    until_unschedulable(&cluster, "rival").await;
    assert!(cluster.until(("", "pods", "low"), runs).await["metadata"]["deletionTimestamp"].is_null());
    let policy = ("admissionregistration.k8s.io", "validatingadmissionpolicybindings", "no");
    cluster.delete(policy, Propagation::Background).await;
    cluster.until(("", "pods", "important"), runs).await;
}

#[tokio::test]
async fn a_nomination_by_another_client_holds_room_until_it_is_cleared() {
    let (cluster, place) = (Cluster::start().await, ("", "pods", "nominee"));
    // A search for victims would end the nomination.
    let class = json!({ "metadata": { "name": "patient" }, "value": 1, "preemptionPolicy": "Never" });
    cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    let mut nominee = pod("nominee", "8", "patient");
    nominee["spec"]["nodeSelector"] = json!({ "not": "yet" });
    cluster.create("", "pods", nominee).await;
    until_unschedulable(&cluster, "nominee").await;
    cluster.edit_status(place, |status| status["nominatedNodeName"] = "n1".into()).await;
    cluster.create("", "pods", pod("rival", "8", "")).await;
    until_unschedulable(&cluster, "rival").await;
    cluster.edit_status(place, |status| status["nominatedNodeName"] = Value::Null).await;
    cluster.until(("", "pods", "rival"), runs).await;
}

#[tokio::test]
async fn a_preemptor_does_not_wait_for_a_pod_that_was_stuck_terminating_before() {
    let (cluster, place) = (Cluster::start().await, ("", "pods", "important"));
    for (name, value) in [("high", 1000), ("low", -1)] {
        let class = json!({ "metadata": { "name": name }, "value": value });
        cluster.create("scheduling.k8s.io", "priorityclasses", class).await;
    }
    let (mut stuck, mut spare) = (pod("stuck", "8", ""), pod("spare", "8", "low"));
    stuck["metadata"]["finalizers"] = json!(["example.com/stay"]);
    (stuck["spec"]["nodeName"], spare["spec"]["nodeName"]) = ("n1".into(), "n2".into());
    cluster.create("", "pods", stuck).await;
    cluster.create("", "pods", spare).await;
    cluster.delete(("", "pods", "stuck"), Propagation::Background).await;
    cluster.create("", "pods", pod("important", "8", "high")).await;
    cluster.until(place, |pod| pod["status"]["nominatedNodeName"] == "n1").await;
    cluster.add_node("n2").await;
    assert_eq!(cluster.until(place, runs).await["spec"]["nodeName"], "n2");
}
