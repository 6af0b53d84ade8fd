//! What every namespace has, and how one goes.

use std::time::{Duration, Instant};

use axum::Router;
use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use tokio::sync::{mpsc, oneshot};

use crate::client::Server;
use crate::{program, webhooks};

const NAMESPACES: &str = "/api/v1/namespaces";

#[tokio::test]
async fn a_namespace_has_an_account_and_goes_with_all_that_is_in_it() {
    let server = Server::start().await;
    server.run();
    let mut accounts = server.watch(&format!("{NAMESPACES}/a/serviceaccounts?watch=1")).await;
    server.post(NAMESPACES, json!({"metadata": {"name": "a"}})).await.good();
    assert_eq!(accounts.told().await, ("ADDED".to_owned(), "default".to_owned()));
    server.delete(&format!("{NAMESPACES}/a/serviceaccounts/default"), json!({})).await.good();
    assert_eq!(accounts.told().await.0, "DELETED");
    assert_eq!(accounts.told().await, ("ADDED".to_owned(), "default".to_owned()), "no namespace is without");
    let mut maps = server.watch(&format!("{NAMESPACES}/a/configmaps?watch=1")).await;
    let authorities = maps.next().await.unwrap();
    assert_eq!(authorities["object"]["data"]["ca.crt"], "the authorities");
    let path = format!("{NAMESPACES}/a/configmaps/kube-root-ca.crt");
    server.patch(&path, "merge-patch+json", r#"{"data":{"ca.crt":""}}"#).await.good();
    assert_eq!(maps.next().await.unwrap()["object"]["data"]["ca.crt"], "");
    assert_eq!(
        maps.next().await.unwrap()["object"]["data"]["ca.crt"],
        "the authorities",
        "nobody changes them"
    );
    server.delete(&path, json!({})).await.good();
    assert_eq!((maps.told().await.0, maps.told().await.0), ("DELETED".to_owned(), "ADDED".to_owned()));

    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/hold"]}});
    server.post(&format!("{NAMESPACES}/a/secrets"), held).await.good();
    let path = format!("{NAMESPACES}?watch=1&fieldSelector=metadata.name%3Da");
    let mut events = server.watch(&path).await;
    assert_eq!(events.told().await.0, "ADDED");
    server.delete(&format!("{NAMESPACES}/a"), json!({})).await.good();
    assert_eq!(events.told().await.0, "MODIFIED");
    assert_eq!(accounts.told().await.0, "DELETED");
    let secret = format!("{NAMESPACES}/a/secrets/held");
    // It waits for what somebody holds.
    while server.get(&secret).await.good()["metadata"].get("deletionTimestamp").is_none() {}
    let told = events.next().await.unwrap()["object"]["status"]["conditions"].to_string();
    assert!(told.contains("Some resources are remaining: secrets. has 1 resource instances"), "{told}");
    assert!(told.contains("example.com/hold in 1 resource instances"), "{told}");
    server.patch(&secret, "merge-patch+json", r#"{"metadata":{"finalizers":null}}"#).await.good();
    while events.told().await.0 != "DELETED" {}
}

/// `kubectl delete -f` goes through a manifest in order, and fails on an object that is gone.
#[tokio::test]
async fn content_outlasts_the_grace_period_of_its_namespace() {
    let (mut config, grace) = (Config::default(), Duration::from_secs(1));
    config.namespace_grace_period = grace;
    let server = Server::with_config(config).await;
    server.run();
    server.post(NAMESPACES, json!({ "metadata": { "name": "a" } })).await.good();
    let secrets = format!("{NAMESPACES}/a/secrets");
    server.post(&secrets, json!({ "metadata": { "name": "s" } })).await.good();
    let mut events = server.watch(&format!("{secrets}?watch=1")).await;
    let began = Instant::now();
    server.delete(&format!("{NAMESPACES}/a"), json!({})).await.good();
    while events.told().await.0 != "DELETED" {}
    assert!(began.elapsed() >= grace, "{:?}", began.elapsed());
}

#[tokio::test]
async fn what_waits_in_a_namespace_keeps_nothing_else_there() {
    let server = Server::start().await;
    server.run();
    server.post("/api/v1/namespaces", json!({ "metadata": { "name": "spare" } })).await.good();
    let object =
        |name: &str, finalizers: Value| json!({ "metadata": { "name": name, "finalizers": finalizers } });
    let (maps, secrets) = ("/api/v1/namespaces/spare/configmaps", "/api/v1/namespaces/spare/secrets");
    server.post(maps, object("held", json!(["example.com/held"]))).await.good();
    server.post(secrets, object("free", json!([]))).await.good();
    server.delete("/api/v1/namespaces/spare", json!({})).await.good();
    while server.get(&format!("{secrets}/free")).await.code != 404 {}
    assert_eq!(server.get(&format!("{maps}/held")).await.code, 200);
}

#[tokio::test]
async fn a_slow_deletion_delays_no_other_and_spares_a_new_namespace_of_the_same_name() {
    let server = Server::start().await;
    server.run();
    let create_reconciled = async |name: &str| {
        let mut accounts = server.watch(&format!("{NAMESPACES}/{name}/serviceaccounts?watch=1")).await;
        server.post(NAMESPACES, json!({"metadata": {"name": name}})).await.good();
        accounts.told().await
    };
    create_reconciled("a").await;
    let path = format!("{NAMESPACES}/a");
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    server.post(&format!("{path}/pods"), pod).await.good();

    // The webhook holds up the controller at the pod. It refuses dry runs, which shows that it is in force.
    let (hold, mut held) = mpsc::unbounded_channel();
    let reviews = Router::new().fallback(move |body: Bytes| async move {
        let mut review: Value = serde_json::from_slice(&body).unwrap();
        let allowed = review["request"]["dryRun"] != true;
        if allowed {
            let (resume, resumed) = oneshot::channel::<()>();
            hold.send(resume).unwrap();
            resumed.await.unwrap();
        }
        review["response"] = json!({"uid": review["request"]["uid"], "allowed": allowed});
        review.to_string()
    });
    let (address, authority) = program::start(&["127.0.0.1"], reviews).await;
    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["DELETE"], "resources": ["pods"]});
    let more = json!({"rules": [rule], "matchConditions": [], "timeoutSeconds": 30});
    webhooks::register(&server, "validating", &format!("https://{address}/"), &authority, more).await.good();
    while server.delete(&format!("{path}/pods/p"), json!({"dryRun": ["All"]})).await.code < 400 {}
    server.delete(&path, json!({})).await.good();
    let resume = held.recv().await.unwrap();

    create_reconciled("b").await;
    server.delete(&format!("{NAMESPACES}/b"), json!({})).await.good();
    while server.get(&format!("{NAMESPACES}/b")).await.code != 404 {}
    assert!(!resume.is_closed() && held.is_empty(), "b waited for the webhook's timeout");

    // As another server does when it is done.
    server.put(&format!("{path}/finalize"), &json!({"metadata": {"name": "a"}})).await.good();
    let new = server.post(NAMESPACES, json!({"metadata": {"name": "a"}})).await.good();
    while server.post(&format!("{path}/secrets"), json!({"metadata": {"name": "new"}})).await.code == 403 {}
    let account = format!("{path}/serviceaccounts/default");
    server.delete(&account, json!({})).await.good();
    resume.send(()).unwrap();
    // The reconciles of one name take turns, so the deletion has ended when the account is back.
    while server.get(&account).await.code == 404 {}
    server.get(&format!("{path}/secrets/new")).await.good();
    assert_eq!(server.get(&path).await.good(), new);
}

#[tokio::test]
async fn a_refused_deletion_is_reported_and_keeps_nothing_else() {
    let (server, path) = (Server::start().await, format!("{NAMESPACES}/shop"));
    server.run();
    server.post(NAMESPACES, json!({ "metadata": { "name": "shop" } })).await.good();
    for (plural, name) in [("configmaps", "a"), ("configmaps", "b"), ("secrets", "c")] {
        server.post(&format!("{path}/{plural}"), json!({ "metadata": { "name": name } })).await.good();
    }
    webhooks::block_deletion(&server, "a", &format!("{path}/configmaps/a")).await;
    let mut events = server.watch(&format!("{NAMESPACES}?watch=1")).await;
    server.delete(&path, json!({})).await.good();
    while !events.next().await.unwrap()["object"]["status"].to_string().contains("ContentDeletionFailed") {}
    assert!(server.get(&path).await.good()["status"].to_string().contains("maps.example.com"));
    for (object, code) in [("configmaps/a", 200), ("configmaps/b", 404), ("secrets/c", 404)] {
        assert_eq!(server.get(&format!("{path}/{object}")).await.code, code, "{object}");
    }
    let webhook = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/validating";
    server.delete(webhook, json!({})).await.good();
    while events.told().await.0 != "DELETED" {}
}

#[tokio::test]
async fn a_pod_that_cannot_be_deleted_keeps_only_the_network_policies() {
    let (server, path) = (Server::start().await, format!("{NAMESPACES}/shop"));
    let policies = "/apis/networking.k8s.io/v1/namespaces/shop/networkpolicies";
    server.run();
    server.post(NAMESPACES, json!({ "metadata": { "name": "shop" } })).await.good();
    while server.get(&format!("{path}/serviceaccounts/default")).await.code == 404 {}
    let pod =
        json!({ "metadata": { "name": "p" }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    server.post(&format!("{path}/pods"), pod).await.good();
    server.post(&format!("{path}/secrets"), json!({ "metadata": { "name": "s" } })).await.good();
    server.post(policies, json!({ "metadata": { "name": "n" }, "spec": { "podSelector": {} } })).await.good();
    webhooks::block_deletion(&server, "p", &format!("{path}/pods/p")).await;
    let mut events = server.watch(&format!("{NAMESPACES}?watch=1")).await;
    server.delete(&path, json!({})).await.good();
    while !events.next().await.unwrap()["object"]["status"].to_string().contains("ContentDeletionFailed") {}
    assert_eq!(server.get(&format!("{path}/secrets/s")).await.code, 404);
    server.get(&format!("{policies}/n")).await.good();
}
