//! Which controllers run, and as whom.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_apiserver::auth::AuthorizationConfig;
use skiff_apiserver::engine::{Propagation, Target};
use skiff_kube::controller::names::EnabledControllers;
use skiff_test_support::wait::{Poll, ensure};

use crate::cluster::{Cluster, workload};

const POLL: Poll = Poll::new(Duration::from_secs(120), Duration::from_millis(100));

async fn create_app(cluster: &Cluster) {
    let spec = json!({ "selector": { "app": "web" }, "ports": [{ "port": 80 }] });
    cluster.create("", "services", json!({ "metadata": { "name": "web" }, "spec": spec })).await;
    cluster.create("apps", "deployments", workload("web", "v1")).await;
}

/// `USER VERB RESOURCE`, with a service account's name alone.
fn summary(event: &Value) -> String {
    let [user, verb, resource, subresource] =
        ["/user/username", "/verb", "/objectRef/resource", "/objectRef/subresource"]
            .map(|path| event.pointer(path).and_then(Value::as_str).unwrap_or_default());
    let user = user.trim_start_matches("system:serviceaccount:kube-system:");
    format!("{user} {verb} {resource}/{subresource}").trim_end_matches('/').to_owned()
}

async fn until_audited(cluster: &Cluster, wanted: &[&str]) {
    POLL.until_async("the requests are audited", async || {
        let seen: BTreeSet<String> = cluster.audit_log.events().iter().map(summary).collect();
        ensure(wanted.iter().all(|request| seen.contains(*request)), format_args!("{seen:#?}"))
    })
    .await;
}

#[tokio::test]
async fn each_controller_acts_as_its_service_account_even_without_the_mode_rbac() {
    let mut config = Config::default();
    let flags = [("authorization-mode".to_owned(), "Node".to_owned())];
    config.authorization = AuthorizationConfig::from_flags(&flags).unwrap();
    let cluster = Cluster::idle_with(config).await;
    cluster.manage("a");
    let accounts = cluster.client.resource("", "serviceaccounts").unwrap();
    let account = Target::new(&accounts, "kube-system", "replicaset-controller");
    let account = cluster.until_at(&account, |account| account.is_some()).await.unwrap();
    create_app(&cluster).await;
    cluster.create("", "namespaces", json!({ "metadata": { "name": "brief" } })).await;
    cluster.until_at(&Target::new(&accounts, "brief", "default"), |account| account.is_some()).await;
    cluster.delete(("", "namespaces", "brief"), Propagation::Background).await;
    let requests = [
        "deployment-controller create replicasets",
        "deployment-controller update deployments/status",
        "endpoint-controller create endpoints",
        "endpointslice-controller create endpointslices",
        "namespace-controller delete serviceaccounts",
        "namespace-controller update namespaces/finalize",
        "replicaset-controller create events",
        "replicaset-controller create pods",
        "root-ca-cert-publisher create configmaps",
        "service-account-controller create serviceaccounts",
        "system:kube-controller-manager create leases",
        "system:kube-scheduler create pods/binding",
    ];
    until_audited(&cluster, &requests).await;
    let events = cluster.audit_log.events();
    let user = &events.iter().find(|event| summary(event).ends_with("create pods")).unwrap()["user"];
    let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system", "system:authenticated"];
    assert_eq!((&user["uid"], &user["groups"]), (&account["metadata"]["uid"], &json!(groups)));
    let pods = cluster.until_all("", "pods", |pods| !pods.is_empty()).await;
    assert!(pods[0]["metadata"]["managedFields"].to_string().contains(r#""kube-controller-manager""#));
}

#[tokio::test]
async fn a_controller_is_held_to_its_role() {
    let cluster = Cluster::start().await;
    let role = ("rbac.authorization.k8s.io", "clusterroles", "system:controller:replicaset-controller");
    let original = cluster.until(role, |_| true).await;
    let is_of_pods = |rule: &Value| rule["resources"][0] == "pods";
    cluster
        .edit(role, move |role| role["rules"].as_array_mut().unwrap().retain(|rule| !is_of_pods(rule)))
        .await;
    cluster.create("apps", "replicasets", workload("web", "v1")).await;
    let event = cluster.until_event("web", "FailedCreate").await;
    assert!(event["message"].as_str().unwrap().contains("replicaset-controller\" cannot create"), "{event}");
    cluster.edit(role, move |role| role["rules"] = original["rules"].clone()).await;
    cluster.until_all("", "pods", |pods| !pods.is_empty()).await;
    assert!(cluster.audit_log.take_forbidden().contains("/namespaces/default/pods"));
}

#[tokio::test]
async fn controllers_that_share_a_loop_are_disabled_singly() {
    let (slices, endpoints) = (("discovery.k8s.io", "endpointslices"), ("", "endpoints"));
    for (item, written, absent) in [("-endpoint", slices, endpoints), ("-endpointslice", endpoints, slices)] {
        let enabled =
            EnabledControllers::from_list(&["*", item, "-root-ca-cert-publisher"].map(str::to_owned));
        let mut config = Config::default();
        config.controllers = enabled.clone();
        let cluster = Cluster::idle_with(config).await;
        cluster.manage_as("a", |manager| manager.with_controllers(enabled.clone()));
        create_app(&cluster).await;
        cluster.until_all(written.0, written.1, |all| json!(all).to_string().contains("targetRef")).await;
        for (group, plural) in [absent, ("", "configmaps")] {
            assert_eq!(cluster.list(group, plural).await, [Value::Null; 0]);
        }
    }
}
