//! Workloads whose pods are unready, or whose writes are refused, lose no more than they must.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, Place, condition, is_observed, names, pod, workload};
use crate::node::BROKEN;

const DB: Place<'_> = ("apps", "statefulsets", "db");
const WEB: Place<'_> = ("apps", "deployments", "web");
const AGENT: Place<'_> = ("apps", "daemonsets", "agent");
const CLAIMS: &str = "persistentvolumeclaims";

/// Has admission refuse an operation on a resource where a CEL expression holds.
pub(crate) async fn refuse(cluster: &Cluster, operation: &str, plural: &str, when: &str) {
    let rules = [(operation, plural), ("CREATE", "secrets")].map(|(operation, plural)| {
        json!({ "apiGroups": ["*"], "apiVersions": ["*"], "operations": [operation], "resources": [plural] })
    });
    let validation = json!({ "expression": format!("request.kind.kind != 'Secret' && !({when})") });
    let policy = json!({ "matchConstraints": { "resourceRules": rules }, "validations": [validation] });
    let binding = json!({ "policyName": "no", "validationActions": ["Deny"] });
    for (plural, spec) in
        [("validatingadmissionpolicies", policy), ("validatingadmissionpolicybindings", binding)]
    {
        let object = json!({ "metadata": { "name": "no" }, "spec": spec });
        cluster.create("admissionregistration.k8s.io", plural, object).await;
    }
    let secrets = cluster.client.resource("", "secrets").unwrap();
    for _ in 0..1200 {
        let probe = json!({ "metadata": { "generateName": "probe-" } });
        if cluster.client.create(&secrets, "default", probe).await.is_err() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the policy never took effect");
}

/// Changes a workload's spec, and waits until its controller has acted on that once.
async fn change(
    cluster: &Cluster,
    place: Place<'_>,
    pointer: &'static str,
    value: impl Into<Value>,
) -> Value {
    let value = value.into();
    cluster.edit(place, move |set| *set["spec"].pointer_mut(pointer).unwrap() = value.clone()).await;
    cluster.until(place, is_observed).await
}

async fn set_image(cluster: &Cluster, place: Place<'_>, image: &str) -> Value {
    change(cluster, place, "/template/spec/containers/0/image", image).await
}

async fn set_ready(cluster: &Cluster, pod: &str, ready: &'static str) {
    let change =
        move |status: &mut Value| status["conditions"] = json!([{ "type": "Ready", "status": ready }]);
    cluster.edit_status(("", "pods", pod), change).await;
}

async fn until_ready(cluster: &Cluster, place: Place<'_>, replicas: u32) {
    cluster.until(place, |set| set["status"]["readyReplicas"] == replicas).await;
}

fn image(pod: &Value) -> &Value {
    &pod["spec"]["containers"][0]["image"]
}

/// A cluster with a workload whose replicas are ready, and whose spec has these fields.
async fn start(place: Place<'_>, replicas: u32, fields: Value) -> Cluster {
    let (cluster, mut set) = (Cluster::start().await, workload(place.2, "good"));
    set["spec"]["replicas"] = replicas.into();
    // So that no pod waits for a volume.
    set["spec"]["template"]["spec"]["nodeName"] = "n1".into();
    set["spec"].as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    cluster.create(place.0, place.1, set).await;
    until_ready(&cluster, place, replicas).await;
    cluster
}

fn with_claims(management: &str) -> Value {
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    json!({
        "podManagementPolicy": management,
        "persistentVolumeClaimRetentionPolicy": { "whenScaled": "Delete" },
        "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": claim }],
    })
}

#[tokio::test]
async fn a_held_scale_down_keeps_the_claim_of_a_drained_pod() {
    let cluster = start(DB, 3, with_claims("OrderedReady")).await;
    set_ready(&cluster, "db-0", "False").await;
    change(&cluster, DB, "/replicas", 1).await;
    cluster.delete(("", "pods", "db-1"), Propagation::Background).await;
    cluster.until(DB, |set| set["status"]["replicas"] == 2).await;
    set_ready(&cluster, "db-0", "True").await;
    cluster.until_gone(("", CLAIMS, "data-db-2")).await;
    let claims = cluster.list("", CLAIMS).await;
    assert_eq!(names(&claims), ["data-db-0", "data-db-1"]);
    assert!(claims[1]["metadata"]["ownerReferences"].is_null(), "{claims:#?}");
}

/// The metadata that an object has in the datastore, whatever the cache shows.
async fn live_metadata(cluster: &Cluster, place: Place<'_>) -> Value {
    cluster.edit(place, |object| object["metadata"]["annotations"]["read"] = "yes".into()).await["metadata"]
        .take()
}

#[tokio::test]
async fn a_scale_down_that_is_held_halfway_gives_up_no_further_claim() {
    let mut fields = with_claims("OrderedReady");
    let logs = json!({ "metadata": { "name": "logs" }, "spec": fields["volumeClaimTemplates"][0]["spec"] });
    fields["volumeClaimTemplates"].as_array_mut().unwrap().push(logs);
    let (cluster, logs) = (start(DB, 2, fields).await, ("", CLAIMS, "logs-db-1"));
    refuse(&cluster, "UPDATE", CLAIMS, "request.name == 'logs-db-1' && !has(object.metadata.labels.open)")
        .await;
    change(&cluster, DB, "/replicas", 1).await;
    set_ready(&cluster, "db-0", "False").await;
    until_ready(&cluster, DB, 1).await;
    cluster.edit(logs, |claim| claim["metadata"]["labels"]["open"] = "yes".into()).await;
    change(&cluster, DB, "/revisionHistoryLimit", 5).await;
    assert_eq!(live_metadata(&cluster, logs).await["ownerReferences"], Value::Null);
    assert_eq!(
        live_metadata(&cluster, ("", CLAIMS, "data-db-1")).await["ownerReferences"][0]["name"],
        "db-1"
    );
}

#[tokio::test]
async fn a_replica_that_gets_no_claim_holds_a_parallel_scale_down() {
    let (cluster, mut set) = (Cluster::start().await, workload("db", "good"));
    set["spec"].as_object_mut().unwrap().append(with_claims("Parallel").as_object_mut().unwrap());
    set["spec"]["replicas"] = 2.into();
    set["spec"]["template"]["spec"]["schedulerName"] = "none".into();
    cluster.create(DB.0, DB.1, set).await;
    cluster.until(DB, |set| set["status"]["replicas"] == 2).await;
    refuse(&cluster, "CREATE", CLAIMS, "true").await;
    cluster.delete(("", CLAIMS, "data-db-0"), Propagation::Background).await;
    cluster.until_event("db", "FailedCreate").await;
    change(&cluster, DB, "/replicas", 1).await;
    assert_eq!(live_metadata(&cluster, ("", CLAIMS, "data-db-1")).await["ownerReferences"], Value::Null);
    assert_eq!(live_metadata(&cluster, ("", "pods", "db-1")).await["deletionTimestamp"], Value::Null);
}

#[tokio::test]
async fn a_daemon_pod_with_an_earlier_hash_stays_until_the_template_changes() {
    let (cluster, agent) = (Cluster::start().await, ("apps", "daemonsets", "agent"));
    cluster.create(agent.0, agent.1, workload(agent.2, "good")).await;
    cluster.until(agent, |set| set["status"]["numberReady"] == 1).await;
    let pods = cluster.list("", "pods").await;
    let place = ("", "pods", names(&pods)[0]);
    cluster.edit(place, |pod| pod["metadata"]["labels"]["controller-revision-hash"] = "earlier".into()).await;
    let set = change(&cluster, agent, "/revisionHistoryLimit", 5).await;
    assert_eq!(set["status"]["updatedNumberScheduled"], 1);
    assert_eq!(live_metadata(&cluster, place).await["deletionTimestamp"], Value::Null);
    set_image(&cluster, agent, "better").await;
    cluster.until_gone(place).await;
}

#[tokio::test]
async fn a_claim_that_cannot_be_updated_keeps_only_its_own_pod() {
    let cluster = start(DB, 3, with_claims("Parallel")).await;
    refuse(&cluster, "UPDATE", CLAIMS, "request.name == 'data-db-1'").await;
    change(&cluster, DB, "/replicas", 0).await;
    cluster.until_all("", CLAIMS, |claims| names(claims) == ["data-db-1"]).await;
    assert_eq!(names(&cluster.list("", "pods").await), ["db-1"]);
}

#[tokio::test]
async fn a_taken_name_holds_up_no_other_parallel_pod() {
    let cluster = start(DB, 1, json!({ "podManagementPolicy": "Parallel" })).await;
    cluster.create("", "pods", pod("db-1", "other", "i")).await;
    change(&cluster, DB, "/replicas", 3).await;
    cluster.until(("", "pods", "db-2"), |_| true).await;
}

#[tokio::test]
async fn a_stuck_rollout_without_a_partition_does_not_spread() {
    let cluster = start(DB, 3, json!({ "updateStrategy": { "type": "RollingUpdate" } })).await;
    assert_eq!(set_image(&cluster, DB, BROKEN).await["status"]["currentReplicas"], 2);
    cluster.until(("", "pods", "db-2"), |pod| image(pod) == BROKEN).await;
    let first = ("", "pods", "db-0");
    let before = cluster.until(first, |_| true).await;
    cluster.delete(first, Propagation::Background).await;
    let after = cluster.until(first, |pod| pod["metadata"]["uid"] != before["metadata"]["uid"]).await;
    assert_eq!(image(&after), "good");
}

#[tokio::test]
async fn max_unavailable_counts_the_pods_that_a_rollout_has_not_reached() {
    let strategy = json!({ "rollingUpdate": { "maxUnavailable": 2, "partition": 1 } });
    let cluster =
        start(DB, 4, json!({ "podManagementPolicy": "Parallel", "updateStrategy": strategy })).await;
    set_ready(&cluster, "db-0", "False").await;
    set_image(&cluster, DB, BROKEN).await;
    let set = cluster.until(DB, |set| set["status"]["updatedReplicas"].is_number()).await;
    assert_eq!(set["status"]["readyReplicas"], 2);
}

#[tokio::test]
async fn a_rollout_does_not_count_on_pods_that_are_about_to_be_deleted() {
    let cluster = start(WEB, 8, json!({})).await;
    let old = cluster.list("apps", "replicasets").await;
    refuse(&cluster, "DELETE", "pods", "true").await;
    set_image(&cluster, WEB, BROKEN).await;
    let is_new = |pod: &Value| image(pod) == BROKEN && pod["status"]["phase"] == "Running";
    let mut pods = cluster.until_all("", "pods", |pods| pods.iter().any(is_new)).await;
    pods.retain(is_new);
    set_ready(&cluster, names(&pods)[0], "True").await;
    cluster.until(WEB, |web| web["status"]["updatedReplicas"].as_u64() >= Some(5)).await;
    let old = cluster.until(("apps", "replicasets", names(&old)[0]), |_| true).await;
    assert_eq!(old["spec"]["replicas"], 5, "with the new pod, six of eight");
}

#[tokio::test]
async fn a_replica_set_that_cannot_be_deleted_holds_up_neither_the_status_nor_the_others() {
    let cluster = start(WEB, 1, json!({ "revisionHistoryLimit": 0 })).await;
    refuse(&cluster, "DELETE", "replicasets", "oldObject.spec.template.spec.containers[0].image == 'good'")
        .await;
    for image in ["two", "three"] {
        set_image(&cluster, WEB, image).await;
        cluster.until(WEB, |web| condition(web, "Progressing")["reason"] == "NewReplicaSetAvailable").await;
    }
    let is_cleaned = |sets: &[Value]| sets.iter().all(|set| image(&set["spec"]["template"]) != "two");
    cluster.until_all("apps", "replicasets", is_cleaned).await;
}

#[tokio::test]
async fn a_refusal_on_one_node_leaves_no_other_without_its_daemon_pod() {
    let terms =
        "object.spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms";
    let on_n2 = format!("{terms}[0].matchFields[0].values == ['n2']");
    for (operation, when, reason) in [("DELETE", "true", "FailedDelete"), ("CREATE", &on_n2, "FailedCreate")]
    {
        let cluster = Cluster::start().await;
        let runs_on =
            |node: &'static str| move |pods: &[Value]| pods.iter().any(|pod| pod["spec"]["nodeName"] == node);
        refuse(&cluster, operation, "pods", when).await;
        cluster.create("apps", "daemonsets", workload("agent", "i")).await;
        cluster.until_all("", "pods", runs_on("n1")).await;
        let taint =
            |node: &mut Value| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }]);
        cluster.edit(("", "nodes", "n1"), taint).await;
        cluster.add_node("n2").await;
        cluster.until_event("agent", reason).await;
        cluster.add_node("n3").await;
        cluster.until_all("", "pods", runs_on("n3")).await;
    }
}

#[tokio::test]
async fn an_orphan_that_cannot_be_adopted_holds_up_no_other() {
    let cluster = Cluster::start().await;
    refuse(&cluster, "UPDATE", "pods", "request.name == 'a'").await;
    for name in ["a", "b"] {
        cluster.create("", "pods", pod(name, "web", "i")).await;
    }
    cluster.create("apps", "replicasets", workload("web", "i")).await;
    cluster.until(("", "pods", "b"), |pod| pod["metadata"]["ownerReferences"].is_array()).await;
}

#[tokio::test]
async fn daemon_pods_that_cannot_be_deleted_stall_no_rolling_update() {
    let cluster = Cluster::start().await;
    cluster.add_node("n2").await;
    cluster.add_node("n3").await;
    cluster.create(AGENT.0, AGENT.1, workload(AGENT.2, "good")).await;
    cluster.until(AGENT, |set| set["status"]["numberReady"] == 3).await;
    refuse(&cluster, "DELETE", "pods", "oldObject.spec.nodeName != 'n3'").await;
    // One must leave its node, and one is only outdated.
    let taint = |node: &mut Value| node["spec"]["taints"] = json!([{ "key": "k", "effect": "NoExecute" }]);
    cluster.edit(("", "nodes", "n1"), taint).await;
    set_image(&cluster, AGENT, "better").await;
    cluster.until_all("", "pods", |pods| pods.iter().any(|pod| image(pod) == "better")).await;
}

#[tokio::test]
async fn duplicate_revisions_are_merged_without_a_restart() {
    let (cluster, hash) = (Cluster::start().await, "controller-revision-hash");
    cluster.create(AGENT.0, AGENT.1, workload(AGENT.2, "good")).await;
    cluster.until(AGENT, |set| set["status"]["numberReady"] == 1).await;
    let pods = cluster.list("", "pods").await;
    let place = ("", "pods", names(&pods)[0]);
    cluster.edit(place, |pod| pod["metadata"]["labels"]["pod-template-generation"] = "0".into()).await;
    let mut copy = cluster.list("apps", "controllerrevisions").await.remove(0);
    copy["metadata"] = json!({ "name": "copy", "labels": { "app": AGENT.2, hash: "copy" } });
    copy["revision"] = 2.into();
    cluster.create("apps", "controllerrevisions", copy).await;
    cluster.until_all("apps", "controllerrevisions", |revisions| names(revisions) == ["copy"]).await;
    let pod = live_metadata(&cluster, place).await;
    assert!(pod["labels"][hash] == "copy" && pod["deletionTimestamp"].is_null(), "{pod:#}");
}

#[tokio::test]
async fn a_claim_whose_owner_changes_gets_that_of_the_policy_again() {
    let mut fields = with_claims("Parallel");
    fields["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = "Delete".into();
    let (cluster, claim) = (start(DB, 1, fields).await, ("", CLAIMS, "data-db-0"));
    let disown = |claim: &mut Value| {
        claim["metadata"]["ownerReferences"] = json!([]);
        claim["metadata"]["labels"]["edited"] = "yes".into();
    };
    cluster.edit(claim, disown).await;
    let is_mended =
        |meta: &Value| meta["labels"]["edited"] == "yes" && meta["ownerReferences"][0]["name"] == "db";
    cluster.until(claim, |claim| is_mended(&claim["metadata"])).await;
}

#[tokio::test]
async fn a_claim_that_is_refused_holds_up_no_other_of_its_pod() {
    let mut fields = with_claims("Parallel");
    let logs = json!({ "metadata": { "name": "logs" }, "spec": fields["volumeClaimTemplates"][0]["spec"] });
    fields["volumeClaimTemplates"].as_array_mut().unwrap().push(logs);
    let cluster = start(DB, 1, fields).await;
    refuse(&cluster, "CREATE", CLAIMS, "object.metadata.name == 'data-db-1'").await;
    change(&cluster, DB, "/replicas", 2).await;
    cluster.until(("", CLAIMS, "logs-db-1"), |_| true).await;
}

#[tokio::test]
async fn a_stateful_set_that_is_being_deleted_still_counts_its_pods() {
    let cluster = start(DB, 2, json!({})).await;
    cluster.edit(DB, |set| set["metadata"]["finalizers"] = json!(["example.com/stay"])).await;
    cluster.delete(DB, Propagation::Foreground).await;
    cluster.until(DB, |set| set["status"]["replicas"] == 0).await;
    cluster.until_all("apps", "controllerrevisions", <[Value]>::is_empty).await;
}

#[tokio::test]
async fn a_scale_down_takes_the_pods_whose_sidecars_restart() {
    let (cluster, mut set) = (Cluster::start().await, workload(WEB.2, "i"));
    set["spec"]["replicas"] = 5.into();
    let spec = &mut set["spec"]["template"]["spec"];
    spec["schedulerName"] = "none".into();
    spec["initContainers"] = json!([{ "name": "init", "image": "i" }, { "name": "side", "image": "i", "restartPolicy": "Always" }]);
    cluster.create(WEB.0, WEB.1, set).await;
    let mut pods = cluster.until_all("", "pods", |pods| pods.len() == 5).await;
    // Among equals, the first would go first.
    pods.sort_by_key(|pod| pod["metadata"]["uid"].to_string());
    for (index, pod) in names(&pods).into_iter().enumerate() {
        let restarted = json!([{ "name": if index == 0 { "init" } else { "side" }, "restartCount": 3 }]);
        cluster
            .edit_status(("", "pods", pod), move |status| status["initContainerStatuses"] = restarted.clone())
            .await;
    }
    change(&cluster, WEB, "/replicas", 1).await;
    assert_eq!(names(&cluster.until_all("", "pods", |pods| pods.len() == 1).await), names(&pods[..1]));
}
