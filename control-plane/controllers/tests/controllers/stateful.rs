//! Pods with names of their own, in order.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, controlled_by, names, pod, template};
use crate::node::BROKEN;
use crate::volumes::{VOLUMES, volume};

const PLACE: (&str, &str, &str) = ("apps", "statefulsets", "db");

/// A cluster with a volume for each of three claims: a pod is scheduled only once its claim is bound.
async fn start() -> Cluster {
    let cluster = Cluster::start().await;
    for name in ["a", "b", "c"] {
        cluster.create("", VOLUMES, volume(name, "1Gi", json!({}))).await;
    }
    cluster
}

fn set(replicas: u32, image: &str) -> Value {
    json!({
        "metadata": { "name": "db" },
        "spec": {
            "replicas": replicas, "serviceName": "db",
            "selector": { "matchLabels": { "app": "db" } },
            "template": template("db", image),
            "volumeClaimTemplates": [{
                "metadata": { "name": "data" },
                "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
            }],
        },
    })
}

fn ready(count: u32) -> impl Fn(&Value) -> bool {
    move |set| {
        set["status"]["availableReplicas"] == count
            && set["status"]["replicas"] == count
            && set["status"]["observedGeneration"] == set["metadata"]["generation"]
    }
}

#[tokio::test]
async fn pods_come_and_go_in_order_and_keep_their_volumes() {
    let cluster = start().await;
    let pods = cluster.client.cache(&cluster.client.resource("", "pods").unwrap()).unwrap();
    let mut changes = pods.follow(pods.objects("").await.unwrap().1);
    cluster.create("apps", "statefulsets", set(3, "i")).await;
    cluster.until(PLACE, ready(3)).await;
    cluster.edit(PLACE, |set| set["spec"]["replicas"] = 1.into()).await;
    cluster.until(PLACE, ready(1)).await;
    let mut told = Vec::new();
    while told.len() < 5 {
        for change in changes.next().await.unwrap().changes {
            match (&change.before, &change.after) {
                (None, Some(pod)) => told.push(format!("+{}", pod.name())),
                (Some(pod), None) => told.push(format!("-{}", pod.name())),
                _ => {}
            }
        }
    }
    assert_eq!(told, ["+db-0", "+db-1", "+db-2", "-db-2", "-db-1"]);
    let claims = cluster.list("", "persistentvolumeclaims").await;
    assert_eq!(names(&claims), ["data-db-0", "data-db-1", "data-db-2"], "data outlive their pods");
    let pod = &cluster.list("", "pods").await[0];
    assert_eq!((&pod["spec"]["hostname"], &pod["spec"]["subdomain"]), (&json!("db-0"), &json!("db")));
    let volumes = pod["spec"]["volumes"].as_array().unwrap();
    assert!(volumes.iter().any(|volume| volume["persistentVolumeClaim"]["claimName"] == "data-db-0"));
}

#[tokio::test]
async fn a_new_template_begins_at_the_end_and_stops_where_it_is_broken() {
    let cluster = start().await;
    cluster.create("apps", "statefulsets", set(3, "one")).await;
    cluster.until(PLACE, ready(3)).await;
    let image = |image: &'static str| {
        move |set: &mut Value| set["spec"]["template"]["spec"]["containers"][0]["image"] = image.into()
    };
    cluster.edit(PLACE, image("two")).await;
    let updated = |set: &Value| {
        set["status"]["updatedReplicas"] == 3
            && set["status"]["currentRevision"] == set["status"]["updateRevision"]
    };
    cluster.until(PLACE, |set| updated(set) && ready(3)(set)).await;

    cluster.edit(PLACE, image(BROKEN)).await;
    cluster
        .until(PLACE, |set| set["status"]["updatedReplicas"] == 1 && set["status"]["readyReplicas"] == 2)
        .await;
    let images = |pods: &[Value]| -> Vec<String> {
        pods.iter().map(|pod| pod["spec"]["containers"][0]["image"].as_str().unwrap().to_owned()).collect()
    };
    assert_eq!(images(&cluster.list("", "pods").await), ["two", "two", BROKEN]);
}

#[tokio::test]
async fn volumes_stay_when_the_user_has_thought_better_of_it() {
    let cluster = start().await;
    let mut db = set(1, "i");
    db["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
    cluster.create("apps", "statefulsets", db).await;
    let claim = ("", "persistentvolumeclaims", "data-db-0");
    cluster.until(claim, |claim| claim["metadata"]["ownerReferences"][0]["kind"] == "StatefulSet").await;
    let keep = |set: &mut Value| {
        set["spec"]["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] = "Retain".into();
    };
    cluster.edit(PLACE, keep).await;
    cluster.until(claim, |claim| claim["metadata"].get("ownerReferences").is_none()).await;
}

#[tokio::test]
async fn only_pods_with_its_names_are_adopted_and_their_identity_is_restored() {
    let cluster = start().await;
    for name in ["db-0", "other-0"] {
        cluster.create("", "pods", pod(name, "db", "i")).await;
    }
    let mut db = set(2, "i");
    db["spec"]["updateStrategy"] = json!({ "type": "OnDelete" });
    cluster.create("apps", "statefulsets", db).await;
    cluster.until(PLACE, ready(2)).await;
    cluster
        .until(("", "pods", "db-0"), |pod| {
            pod["metadata"]["labels"]["statefulset.kubernetes.io/pod-name"] == "db-0"
        })
        .await;
    let other = cluster.until(("", "pods", "other-0"), |_| true).await;
    assert!(other["metadata"]["ownerReferences"].is_null(), "{other:#}");
    let is_told = |event: &Value| event["message"] == "Create Pod db-1 in StatefulSet db successful";
    cluster.until_all("", "events", |events| events.iter().any(is_told)).await;
}

#[tokio::test]
async fn a_pending_pod_gets_its_missing_claim_back() {
    let (cluster, mut db) = (start().await, set(1, "i"));
    db["spec"]["template"]["spec"]["nodeSelector"] = json!({ "no": "node" });
    cluster.create("apps", "statefulsets", db).await;
    cluster.until(("", "pods", "db-0"), |_| true).await;
    let claim = ("", "persistentvolumeclaims", "data-db-0");
    let first = cluster.until(claim, |_| true).await;
    cluster.delete(claim, Propagation::Background).await;
    cluster.until(claim, |claim| claim["metadata"]["uid"] != first["metadata"]["uid"]).await;
}

#[tokio::test]
async fn a_claim_with_another_controller_is_left_to_it() {
    let (cluster, mut db) = (start().await, set(2, "i"));
    let owner = cluster.create("", "configmaps", json!({ "metadata": { "name": "owner" } })).await;
    let mut claim = db["spec"]["volumeClaimTemplates"][0].clone();
    claim["metadata"] = json!({ "name": "data-db-0", "ownerReferences": controlled_by(&owner) });
    cluster.create("", "persistentvolumeclaims", claim).await;
    db["spec"]["persistentVolumeClaimRetentionPolicy"] =
        json!({ "whenDeleted": "Delete", "whenScaled": "Delete" });
    cluster.create("apps", "statefulsets", db).await;
    let own = ("", "persistentvolumeclaims", "data-db-1");
    cluster.until(own, |claim| claim["metadata"]["ownerReferences"][0]["controller"] == true).await;
    cluster.until_event("db", "ConflictingController").await;
    cluster.edit(PLACE, |set| set["spec"]["replicas"] = 0.into()).await;
    cluster.until(PLACE, ready(0)).await;
    let claims = cluster.until_all("", "persistentvolumeclaims", |claims| claims.len() == 1).await;
    assert_eq!(claims[0]["metadata"]["ownerReferences"], controlled_by(&owner));
}
