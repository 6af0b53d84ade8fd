//! With objects that are stuck, an otherwise idle cluster stays idle: no controller outruns its back-off.

pub(crate) mod counting;
mod volumes;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::ApiServer;
use skiff_apiserver::engine::{Propagation, Target};

use self::counting::Counting;
use crate::cluster::{Cluster, condition, controlled_by, pod, workload};
use crate::node::FAILS;

/// After so long, a back-off that began at 50 ms allows two more attempts in a `WINDOW`.
const SETTLE: Duration = Duration::from_secs(5);
const WINDOW: Duration = Duration::from_secs(8);
/// Attempts for one object in a `WINDOW`, with room for those that a slow machine has put off.
const MAX_ATTEMPTS: usize = 5;
const ADMISSION: &str = "admissionregistration.k8s.io";
const HOLD: &str = "example.com/hold";
const WORKLOADS: [(&str, &str); 5] = [
    ("apps", "deployments"),
    ("apps", "replicasets"),
    ("apps", "statefulsets"),
    ("apps", "daemonsets"),
    ("batch", "jobs"),
];

type Server = Arc<Counting<Arc<ApiServer>>>;

fn manage(cluster: &Cluster) -> Server {
    let server = Counting::new(cluster.server.clone());
    cluster.manage_through(&server, "a", |manager| manager);
    server
}

/// Asserts that controllers do no more than retry for so many stuck objects.
async fn assert_idle(cluster: &Cluster, server: &Server, stuck: usize) {
    // A heartbeat, or the node might become Unknown meanwhile.
    let leases = cluster.client.resource("coordination.k8s.io", "leases").unwrap();
    cluster.client.create(&leases, "kube-node-lease", json!({ "metadata": { "name": "n1" } })).await.unwrap();
    let revision = async |name: &str| -> usize {
        let marker = cluster.create("", "configmaps", json!({ "metadata": { "name": name } })).await;
        marker["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
    };
    tokio::time::sleep(SETTLE).await;
    let before = revision("before").await;
    server.take();
    tokio::time::sleep(WINDOW).await;
    let (mut counts, revisions) = (server.take(), revision("after").await - before - 1);
    let is_election = |request: &String| request.contains("/leases/");
    let renewals: usize =
        counts.requests.extract_if(.., |request, _| is_election(request)).map(|(_, count)| count).sum();
    let requests: usize = counts.requests.values().sum();
    assert!(counts.reads.values().all(|reads| *reads <= MAX_ATTEMPTS), "{counts:#?}");
    // An attempt is a request and its event.
    assert!(requests <= 2 * MAX_ATTEMPTS * stuck, "{counts:#?}");
    assert!(revisions <= renewals + 2 + MAX_ATTEMPTS * stuck, "{revisions} revisions: {counts:#?}");
}

/// Runs a workload of each kind whose pods are stuck, which an event with `reason` and this text tells.
async fn assert_stuck_workloads_idle(
    cluster: &Cluster,
    spoil: impl Fn(&mut Value),
    reason: &str,
    text: &str,
) {
    for (group, plural) in WORKLOADS {
        let mut object = workload(plural, "i");
        if plural == "jobs" {
            object["spec"].as_object_mut().unwrap().remove("selector");
            object["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
        }
        spoil(&mut object["spec"]["template"]);
        cluster.create(group, plural, object).await;
    }
    let server = manage(cluster);
    for (_, plural) in WORKLOADS {
        let tells = |event: &Value| {
            event["involvedObject"]["name"].as_str().unwrap().starts_with(plural)
                && event["reason"] == reason
                && event["message"].as_str().unwrap().contains(text)
        };
        cluster.until_all("", "events", |events| events.iter().any(tells)).await;
    }
    assert_idle(cluster, &server, WORKLOADS.len()).await;
}

fn refused(template: &mut Value) {
    template["metadata"]["labels"]["refused"] = "true".into();
}

fn create_rules() -> Value {
    let resources = ["pods", "replicasets", "jobs", "endpoints", "endpointslices"];
    json!([{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": resources }])
}

/// Waits until admission refuses what has the label `refused`.
async fn until_refused(cluster: &Cluster) {
    let pods = cluster.client.resource("", "pods").unwrap();
    for attempt in 0..600 {
        let mut probe = pod(&format!("probe-{attempt}"), "probe", "i");
        refused(&mut probe);
        if cluster.client.create(&pods, "default", probe).await.is_err() {
            return;
        }
        cluster.delete(("", "pods", &format!("probe-{attempt}")), Propagation::Background).await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("admission never refused a pod");
}

async fn refuse_by_policy(cluster: &Cluster, rules: Value) {
    let spec = json!({
        "matchConstraints": { "resourceRules": rules, "objectSelector": { "matchLabels": { "refused": "true" } } },
        "validations": [{ "expression": "false", "messageExpression": "'not ' + object.metadata.name" }],
    });
    cluster
        .create(
            ADMISSION,
            "validatingadmissionpolicies",
            json!({ "metadata": { "name": "no" }, "spec": spec }),
        )
        .await;
    let spec = json!({ "policyName": "no", "validationActions": ["Deny"] });
    let binding = json!({ "metadata": { "name": "no" }, "spec": spec });
    cluster.create(ADMISSION, "validatingadmissionpolicybindings", binding).await;
    until_refused(cluster).await;
}

#[tokio::test]
async fn workloads_over_their_quota_back_off() {
    let cluster = Cluster::idle().await;
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "pods": "0" } } });
    cluster.create("", "resourcequotas", quota).await;
    let full = |status: &mut Value| *status = json!({ "hard": { "pods": "0" }, "used": { "pods": "0" } });
    cluster.edit_status(("", "resourcequotas", "q"), full).await;
    assert_stuck_workloads_idle(&cluster, |_| {}, "FailedCreate", "exceeded quota").await;
}

#[tokio::test]
async fn workloads_whose_pods_a_webhook_refuses_back_off() {
    let (cluster, mut rules) = (Cluster::idle().await, create_rules());
    rules[0]["resources"] = json!(["pods"]);
    // Its Service does not exist, so it fails closed without any connection.
    let webhook = json!({
        "name": "no.example.com", "rules": rules, "objectSelector": { "matchLabels": { "refused": "true" } },
        "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
        "failurePolicy": "Fail", "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({ "metadata": { "name": "no" }, "webhooks": [webhook] });
    cluster.create(ADMISSION, "validatingwebhookconfigurations", configuration).await;
    until_refused(&cluster).await;
    assert_stuck_workloads_idle(&cluster, refused, "FailedCreate", "no.example.com").await;
}

#[tokio::test]
async fn workloads_with_invalid_pods_back_off() {
    let padded = |template: &mut Value| template["spec"]["containers"][0]["image"] = " i".into();
    assert_stuck_workloads_idle(&Cluster::idle().await, padded, "FailedCreate", "whitespace").await;
}

#[tokio::test]
async fn unschedulable_pods_wait_quietly() {
    let huge = |template: &mut Value| {
        template["spec"]["containers"][0]["resources"] = json!({ "requests": { "cpu": "99" } })
    };
    assert_stuck_workloads_idle(&Cluster::idle().await, huge, "FailedScheduling", "Insufficient cpu").await;
}

#[tokio::test]
async fn controllers_whose_other_objects_a_policy_refuses_back_off() {
    let cluster = Cluster::idle().await;
    refuse_by_policy(&cluster, create_rules()).await;
    let mut deployment = workload("web", "i");
    refused(&mut deployment["spec"]["template"]);
    cluster.create("apps", "deployments", deployment).await;
    let mut service = json!({ "metadata": { "name": "web" }, "spec": { "selector": { "app": "web" }, "ports": [{ "port": 80 }] } });
    refused(&mut service);
    cluster.create("", "services", service).await;
    let mut job = json!({ "spec": { "template": workload("cron", "i")["spec"]["template"] } });
    job["spec"]["template"]["spec"]["restartPolicy"] = "Never".into();
    refused(&mut job);
    let cron =
        json!({ "metadata": { "name": "cron" }, "spec": { "schedule": "0 0 1 * *", "jobTemplate": job } });
    cluster.create("batch", "cronjobs", cron).await;
    let missed = |status: &mut Value| status["lastScheduleTime"] = "2025-01-01T00:00:00Z".into();
    cluster.edit_status(("batch", "cronjobs", "cron"), missed).await;

    let server = manage(&cluster);
    cluster.until_event("cron", "FailedCreate").await;
    let is_told = |web: &Value| condition(web, "Progressing")["reason"] == "ReplicaSetCreateError";
    let web = cluster.until(("apps", "deployments", "web"), is_told).await;
    assert_eq!(condition(&web, "Progressing")["status"], "False");
    assert_idle(&cluster, &server, 3).await;
}

#[tokio::test]
async fn an_hpa_without_metrics_and_deletions_that_cannot_finish_wait_quietly() {
    let cluster = Cluster::idle().await;
    let server = manage(&cluster);
    cluster.create("apps", "deployments", workload("web", "i")).await;
    let target = json!({ "apiVersion": "apps/v1", "kind": "Deployment", "name": "web" });
    let hpa =
        json!({ "metadata": { "name": "web" }, "spec": { "scaleTargetRef": target, "maxReplicas": 3 } });
    cluster.create("autoscaling", "horizontalpodautoscalers", hpa).await;

    // Owners in foreground deletion, each with a dependent that never goes.
    let service = json!({ "metadata": { "name": "held" }, "spec": { "selector": { "app": "web" }, "ports": [{ "port": 80 }] } });
    for (group, plural, object) in [("", "services", service), ("apps", "replicasets", workload("held", "i"))]
    {
        let owner = cluster.create(group, plural, object).await;
        let metadata =
            json!({ "name": plural, "finalizers": [HOLD], "ownerReferences": controlled_by(&owner) });
        cluster.create("", "configmaps", json!({ "metadata": metadata })).await;
        cluster.delete((group, plural, "held"), Propagation::Foreground).await;
        cluster
            .until(("", "configmaps", plural), |map| map["metadata"]["deletionTimestamp"].is_string())
            .await;
    }
    let mut unbound = pod("held", "x", "i");
    unbound["metadata"]["finalizers"] = json!([HOLD]);
    unbound["spec"]["nodeSelector"] = json!({ "no": "node" });
    cluster.create("", "pods", unbound).await;
    cluster.delete(("", "pods", "held"), Propagation::Background).await;
    let namespace = ("", "namespaces", "held");
    cluster.create("", "namespaces", json!({ "metadata": { "name": "held" } })).await;
    let maps = cluster.client.resource("", "configmaps").unwrap();
    cluster
        .client
        .create(&maps, "held", json!({ "metadata": { "name": "m", "finalizers": [HOLD] } }))
        .await
        .unwrap();
    cluster.delete(namespace, Propagation::Background).await;
    let is_deleting =
        |map: Option<&Value>| map.is_some_and(|map| map["metadata"]["deletionTimestamp"].is_string());
    cluster.until_at(&Target::new(&maps, "held", "m"), is_deleting).await;
    cluster.until_event("web", "FailedGetResourceMetric").await;
    assert_idle(&cluster, &server, 2).await;
}

#[tokio::test]
async fn a_daemon_set_whose_pods_fail_backs_off_even_with_a_surge() {
    let (cluster, mut set) = (Cluster::idle().await, workload("agent", FAILS));
    set["spec"]["updateStrategy"] = json!({ "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 0 } });
    cluster.create("apps", "daemonsets", set).await;
    let server = manage(&cluster);
    cluster.until_event("agent", "FailedDaemonPod").await;
    server.take();
    tokio::time::sleep(WINDOW).await;
    let created = server.take().requests.remove("POST /api/v1/namespaces/default/pods");
    assert!(created.is_some_and(|pods| pods <= MAX_ATTEMPTS), "{created:?}");
}
