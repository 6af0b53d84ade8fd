//! Claims, volumes and their attributes classes outlast their users.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, template};

const CLAIMS: &str = "persistentvolumeclaims";

#[tokio::test]
async fn what_is_in_use_is_deleted_after_its_user() {
    let cluster = Cluster::start().await;
    let named = |name: &str, spec: Value| json!({ "metadata": { "name": name }, "spec": spec });
    let class =
        json!({ "metadata": { "name": "fast" }, "driverName": "example.com", "parameters": { "a": "b" } });
    cluster.create("storage.k8s.io", "volumeattributesclasses", class).await;
    let size = json!({ "storage": "1Gi" });
    let claim = json!({
        "accessModes": ["ReadWriteOnce"], "resources": { "requests": size }, "volumeAttributesClassName": "fast",
    });
    for name in ["used", "unused"] {
        cluster.create("", CLAIMS, named(name, claim.clone())).await;
    }
    let volume = json!({
        "capacity": size, "volumeAttributesClassName": "fast", "claimRef": { "namespace": "default", "name": "used" },
        "accessModes": ["ReadWriteOnce"], "csi": { "driver": "example.com", "volumeHandle": "v" },
    });
    cluster.create("", "persistentvolumes", named("v", volume)).await;
    let volume = ("", "persistentvolumes", "v");
    cluster.until(("", CLAIMS, "used"), |claim| claim["status"]["phase"] == "Bound").await;
    let mut spec = template("x", "i")["spec"].clone();
    spec["nodeName"] = "n1".into();
    spec["volumes"] = json!([{ "name": "v", "persistentVolumeClaim": { "claimName": "used" } }]);
    cluster.create("", "pods", named("p", spec)).await;

    let in_use = [("storage.k8s.io", "volumeattributesclasses", "fast"), volume, ("", CLAIMS, "used")];
    for place in in_use.into_iter().chain([("", CLAIMS, "unused")]) {
        cluster.delete(place, Propagation::Background).await;
    }
    cluster.until_gone(("", CLAIMS, "unused")).await;
    for place in in_use {
        let object = cluster.client.get(&cluster.target(place)).await.unwrap();
        assert!(object["metadata"]["deletionTimestamp"].is_string(), "{object}");
    }
    cluster.delete(("", "pods", "p"), Propagation::Background).await;
    for place in in_use {
        cluster.until_at(&cluster.target(place), |object| object.is_none()).await;
    }
}

#[tokio::test]
async fn a_claim_without_the_finalizer_gets_it() {
    let cluster = Cluster::idle().await;
    let spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    cluster.create("", CLAIMS, json!({ "metadata": { "name": "old" }, "spec": spec })).await;
    let bare = cluster.edit(("", CLAIMS, "old"), |claim| claim["metadata"]["finalizers"] = json!([])).await;
    assert!(bare["metadata"]["finalizers"][0].is_null());
    cluster.manage("a");
    cluster
        .until(("", CLAIMS, "old"), |claim| {
            claim["metadata"]["finalizers"] == json!(["kubernetes.io/pvc-protection"])
        })
        .await;
}
