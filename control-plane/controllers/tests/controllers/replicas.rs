//! As many pods as are wanted.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, names, template};

fn set(name: &str, replicas: u32) -> Value {
    json!({
        "metadata": { "name": name },
        "spec": { "replicas": replicas, "selector": { "matchLabels": { "app": name } }, "template": template(name, "i") },
    })
}

fn owner(pod: &Value) -> &Value {
    &pod["metadata"]["ownerReferences"][0]["name"]
}

#[tokio::test]
async fn there_are_as_many_pods_as_are_wanted() {
    let cluster = Cluster::start().await;
    let place = ("apps", "replicasets", "a");
    cluster.create("apps", "replicasets", set("a", 20)).await;
    let ready =
        |count: u64| move |set: &Value| set["status"]["availableReplicas"].as_u64().unwrap_or(0) == count;
    let full = cluster.until(place, ready(20)).await;
    assert_eq!(full["status"]["fullyLabeledReplicas"], 20);
    let pods = cluster.list("", "pods").await;
    assert_eq!(pods.len(), 20, "not one too many: {:?}", names(&pods));

    // One that fails is replaced, and one that is deleted.
    let first = names(&pods)[0].to_owned();
    cluster.edit(("", "pods", &first), |pod| pod["status"]["phase"] = "Failed".into()).await;
    cluster.delete(("", "pods", names(&pods)[1]), Propagation::Background).await;
    let active = |all: &[Value]| all.iter().filter(|pod| pod["status"]["phase"] == "Running").count();
    cluster.until_all("", "pods", |all| all.len() >= 20 && active(all) == 20).await;

    cluster.edit(place, |set| set["spec"]["replicas"] = 3.into()).await;
    cluster.until(place, |set| set["status"]["replicas"] == 3).await;
    cluster.edit(place, |set| set["spec"]["replicas"] = 0.into()).await;
    cluster.until(place, |set| set["status"]["replicas"] == 0).await;
}

#[tokio::test]
async fn a_pod_belongs_to_who_selects_it() {
    let cluster = Cluster::start().await;
    let mut alone = json!({ "metadata": { "name": "alone" } });
    alone["metadata"]["labels"] = json!({ "app": "a" });
    alone["spec"] = template("a", "i")["spec"].clone();
    cluster.create("", "pods", alone).await;
    cluster.create("apps", "replicasets", set("a", 2)).await;
    let owned = |all: &[Value]| all.len() == 2 && all.iter().all(|pod| owner(pod) == "a");
    let pods = cluster.until_all("", "pods", owned).await;
    assert!(names(&pods).contains(&"alone"), "it was taken on");

    // What is not selected any more is let go, and replaced.
    cluster.edit(("", "pods", "alone"), |pod| pod["metadata"]["labels"]["app"] = "b".into()).await;
    let pods = cluster.until_all("", "pods", |all| all.len() == 3).await;
    let alone = pods.iter().find(|pod| pod["metadata"]["name"] == "alone").unwrap();
    assert_eq!(owner(alone), &Value::Null);
}

#[tokio::test]
async fn controllers_of_another_server_go_on() {
    let cluster = Cluster::idle().await;
    let (first, _second) = (cluster.manage("a"), cluster.manage("b"));
    cluster.create("apps", "replicasets", set("a", 1)).await;
    cluster.until(("apps", "replicasets", "a"), |set| set["status"]["readyReplicas"] == 1).await;
    let leases =
        cluster.client.cache(&cluster.client.resource("coordination.k8s.io", "leases").unwrap()).unwrap();
    let holder = || {
        let lease = leases.known("kube-system/kube-controller-manager").unwrap().value().unwrap();
        lease["spec"]["holderIdentity"].as_str().unwrap_or_default().to_owned()
    };
    if holder() == "a" {
        first.send_replace(true);
    } else {
        _second.send_replace(true);
    }
    cluster.create("apps", "replicasets", set("b", 1)).await;
    cluster.until(("apps", "replicasets", "b"), |set| set["status"]["readyReplicas"] == 1).await;
}

#[tokio::test]
async fn terminating_pods_are_counted_apart() {
    let (cluster, place, mut held) = (Cluster::start().await, ("apps", "replicasets", "a"), set("a", 2));
    held["spec"]["template"]["metadata"]["finalizers"] = json!(["example.com/hold"]);
    cluster.create("apps", "replicasets", held).await;
    cluster.until(place, |set| set["status"]["readyReplicas"] == 2).await;
    cluster.edit(place, |set| set["spec"]["replicas"] = 1.into()).await;
    cluster
        .until(place, |set| set["status"]["replicas"] == 1 && set["status"]["terminatingReplicas"] == 1)
        .await;
}
