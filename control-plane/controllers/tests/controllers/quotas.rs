//! What a namespace may have, and may do.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;
use skiff_apiserver::error::Error;
use skiff_kube::ObjectKey;
use skiff_test_support::wait::{Poll, expect_that};

use crate::cluster::{Cluster, template};
use crate::idle::counting::Counting;

async fn pod(cluster: &Cluster, name: &str, more: Value) -> Result<Value, Error> {
    let mut spec = template("x", "i")["spec"].clone();
    for (field, value) in more.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let target = cluster.target(("", "pods", name));
    let object = json!({ "metadata": { "name": name }, "spec": spec });
    cluster.client.create(&target.resource, "default", object).await
}

#[tokio::test]
async fn a_quota_is_kept_and_gives_back_what_is_gone() {
    let cluster = Cluster::start().await;
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "pods": "2", "count/deployments.apps": "1" } } });
    cluster.create("", "resourcequotas", quota).await;
    let place = ("", "resourcequotas", "q");
    let used = |count: &'static str| move |quota: &Value| quota["status"]["used"]["pods"] == count;
    cluster.until(place, used("0")).await;
    let made = futures::future::join_all((0..6).map(|n| {
        let cluster = &cluster;
        async move { pod(cluster, &format!("p{n}"), json!({})).await }
    }));
    let (good, bad): (Vec<_>, Vec<_>) = made.await.into_iter().partition(Result::is_ok);
    assert_eq!(good.len(), 2, "many at a time exceed it no more than one");
    let refused = bad[0].as_ref().unwrap_err().to_string();
    assert!(
        refused.ends_with("exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2"),
        "{refused}"
    );
    let name = good[0].as_ref().unwrap()["metadata"]["name"].as_str().unwrap().to_owned();
    cluster.delete(("", "pods", &name), Propagation::Background).await;
    cluster.until(place, used("1")).await;
    pod(&cluster, "again", json!({})).await.unwrap();

    let counted =
        |count: &'static str| move |quota: &Value| quota["status"]["used"]["count/deployments.apps"] == count;
    let spec = json!({ "replicas": 0, "selector": { "matchLabels": { "app": "x" } }, "template": template("x", "i") });
    cluster.create("apps", "deployments", json!({ "metadata": { "name": "d" }, "spec": spec })).await;
    cluster.until(place, counted("1")).await;
    cluster.delete(("apps", "deployments", "d"), Propagation::Background).await;
    cluster.until(place, counted("0")).await;
}

#[tokio::test]
async fn a_deletion_that_is_seen_before_an_earlier_charge_is_given_back() {
    let cluster = Cluster::idle().await;
    let server = Counting::new(cluster.server.clone());
    cluster.manage_through(&server, "a", |manager| manager);
    let used = async |count: &str| {
        cluster.until(("", "resourcequotas", "q"), |quota| quota["status"]["used"]["secrets"] == count).await
    };
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "secrets": "2" } } });
    cluster.create("", "resourcequotas", quota).await;
    used("0").await;
    cluster.create("", "secrets", json!({ "metadata": { "name": "a" } })).await;
    used("1").await;
    let key = ObjectKey::new("default", "q");
    server.freeze("resourcequotas", &key);
    cluster.create("", "secrets", json!({ "metadata": { "name": "b" } })).await;
    used("2").await;
    server.take();
    // The controller counts one Secret, and its stale quota agrees.
    cluster.delete(("", "secrets", "a"), Propagation::Background).await;
    Poll::new(Duration::from_secs(120), Duration::from_millis(10))
        .until_async("the quota is reconciled", async || {
            expect_that(server.take().reads, |reads| reads.contains_key(&format!("resourcequotas {key}")))
        })
        .await;
    server.thaw();
    used("1").await;
}

#[tokio::test]
async fn a_namespace_says_what_its_pods_may_do() {
    let cluster = Cluster::start().await;
    let label = |namespace: &mut Value| {
        namespace["metadata"]["labels"]["pod-security.kubernetes.io/enforce"] = "baseline".into();
    };
    cluster.edit(("", "namespaces", "default"), label).await;
    let refused = pod(&cluster, "wild", json!({ "hostPID": true })).await.unwrap_err().to_string();
    assert!(
        refused.ends_with("violates PodSecurity \"baseline:latest\": host namespaces (hostPID=true)"),
        "{refused}"
    );
    pod(&cluster, "tame", json!({})).await.unwrap();
    let later = |pod: &mut Value| {
        pod["spec"]["ephemeralContainers"] =
            json!([{ "name": "d", "image": "i", "securityContext": { "privileged": true } }]);
        Ok(())
    };
    let target = cluster.target(("", "pods", "tame")).below("ephemeralcontainers");
    assert_eq!(cluster.client.edit(&target, later).await.unwrap_err().code(), 403, "also not later");
}

#[tokio::test]
async fn what_an_update_frees_is_given_back_and_devices_are_counted() {
    const DEVICES: &str = "gpu.deviceclass.resource.k8s.io/devices";
    let cluster = Cluster::start().await;
    let named = |spec: Value| json!({ "metadata": { "name": "a" }, "spec": spec });
    let request = json!({ "name": "r", "exactly": { "deviceClassName": "gpu", "count": 2 } });
    cluster
        .create("resource.k8s.io", "resourceclaims", named(json!({ "devices": { "requests": [request] } })))
        .await;
    cluster.create("", "services", named(json!({ "type": "LoadBalancer", "ports": [{ "port": 80 }] }))).await;
    let mut spec = template("x", "i")["spec"].clone();
    spec["containers"][0]["resources"] = json!({ "requests": { "memory": "2Gi" } });
    cluster.create("", "pods", named(spec)).await;
    let hard = json!({ DEVICES: "4", "services.loadbalancers": "1", "requests.memory": "4Gi" });
    cluster.create("", "resourcequotas", named(json!({ "hard": hard }))).await;
    let used = async |devices: &str, balancers: &str, memory: &str| {
        let used =
            json!({ DEVICES: devices, "services.loadbalancers": balancers, "requests.memory": memory });
        cluster.until(("", "resourcequotas", "a"), |quota| quota["status"]["used"] == used).await;
    };
    used("2", "1", "2Gi").await;
    cluster.edit(("", "services", "a"), |service| service["spec"]["type"] = "NodePort".into()).await;
    used("2", "0", "2Gi").await;
    let shrink = |pod: &mut Value| {
        pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = "1Gi".into();
        Ok(())
    };
    cluster.client.edit(&cluster.target(("", "pods", "a")).below("resize"), shrink).await.unwrap();
    used("2", "0", "1Gi").await;
    cluster.delete(("resource.k8s.io", "resourceclaims", "a"), Propagation::Background).await;
    used("0", "0", "1Gi").await;
}

#[tokio::test]
async fn a_new_node_loses_its_taint_when_it_is_ready() {
    let cluster = Cluster::start().await;
    let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
    let node = cluster.create("", "nodes", json!({ "metadata": { "name": "new" }, "status": status })).await;
    assert_eq!(
        node["spec"]["taints"],
        json!([{ "key": "node.kubernetes.io/not-ready", "effect": "NoSchedule" }])
    );
    let target = cluster.target(("", "nodes", "new"));
    cluster.until_at(&target, |node| node.is_some_and(|node| node["spec"]["taints"][0].is_null())).await;
}

#[tokio::test]
async fn a_deleted_custom_resource_is_given_back_at_once() {
    const THINGS: &str = "count/things.example.com";
    let cluster = Cluster::start().await;
    let used = async |count: &str| {
        cluster.until(("", "resourcequotas", "q"), |quota| quota["status"]["used"][THINGS] == count).await
    };
    cluster
        .create(
            "",
            "resourcequotas",
            json!({ "metadata": { "name": "q" }, "spec": { "hard": { THINGS: "1" } } }),
        )
        .await;
    used("0").await;
    // The second time, with a CRD that was deleted and created again.
    for _ in 0..2 {
        cluster.define_things().await;
        for _ in 0..2 {
            let thing =
                json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "t" } });
            cluster.create("example.com", "things", thing).await;
            used("1").await;
            cluster.delete(("example.com", "things", "t"), Propagation::Background).await;
            used("0").await;
        }
        let crd = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
        cluster.delete(crd, Propagation::Background).await;
        cluster.until_at(&cluster.target(crd), |found| found.is_none()).await;
    }
}

#[tokio::test]
async fn usage_is_given_back_while_charges_keep_coming() {
    let (cluster, place) = (Cluster::start().await, ("", "resourcequotas", "q"));
    pod(&cluster, "p", json!({})).await.unwrap();
    let quota = json!({ "metadata": { "name": "q" }, "spec": { "hard": { "pods": "1", "secrets": "600" } } });
    cluster.create("", "resourcequotas", quota).await;
    cluster.until(place, |quota| quota["status"]["used"]["pods"] == "1").await;
    let charge = || cluster.create("", "secrets", json!({ "metadata": { "generateName": "s-" } }));
    charge().await;
    cluster.delete(("", "pods", "p"), Propagation::Background).await;
    while cluster.until(place, |_| true).await["status"]["used"]["pods"] != "0" {
        charge().await;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_resource_that_cannot_be_listed_leaves_the_other_limits_in_force() {
    let cluster = Cluster::start().await;
    cluster.define_things().await;
    let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "t" } });
    cluster.create("example.com", "things", thing).await;
    let needs_absent_webhook = |crd: &mut Value| {
        let [mut old, mut new] = [(); 2].map(|()| crd["spec"]["versions"][0].clone());
        (old["storage"], new["name"]) = (false.into(), "v2".into());
        crd["spec"]["versions"] = json!([old, new]);
        let client = json!({ "service": { "namespace": "default", "name": "absent" } });
        let webhook = json!({ "conversionReviewVersions": ["v1"], "clientConfig": client });
        crd["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": webhook });
    };
    let crd = ("apiextensions.k8s.io", "customresourcedefinitions", "things.example.com");
    cluster.edit(crd, needs_absent_webhook).await;
    Poll::new(Duration::from_secs(120), Duration::from_millis(10))
        .until_async("v2 is served", async || {
            expect_that(cluster.target(("example.com", "things", "t")).resource.version.clone(), |version| {
                version == "v2"
            })
        })
        .await;
    let hard = json!({ "pods": "1", "count/things.example.com": "1" });
    cluster
        .create("", "resourcequotas", json!({ "metadata": { "name": "q" }, "spec": { "hard": hard } }))
        .await;
    let quota = cluster.until(("", "resourcequotas", "q"), |quota| quota["status"]["hard"] == hard).await;
    assert_eq!(quota["status"]["used"], json!({ "pods": "0" }));
}
