//! Workloads that an earlier release stored, with its defaults and hashes, keep their pods.

use serde_json::{Value, json};

use crate::cluster::{Cluster, controlled_by, is_observed, names};

const HASH: &str = "6dbbdc6579";

/// With requests from limits, and without the defaults of `fieldRef`, `divisor` and `volumeMode` or rounding.
fn earlier_template() -> Value {
    let resources = json!({ "cpu": "100100u" });
    let env = json!([{ "name": "M", "valueFrom": { "resourceFieldRef": { "resource": "limits.cpu" } } }]);
    let claim =
        json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let items = json!([{ "path": "name", "fieldRef": { "fieldPath": "metadata.name" } }]);
    json!({
        "metadata": { "creationTimestamp": null, "labels": { "app": "old" } },
        "spec": {
            "volumes": [
                { "name": "info", "downwardAPI": { "items": items, "defaultMode": 420 } },
                { "name": "scratch", "ephemeral": { "volumeClaimTemplate": { "metadata": {}, "spec": claim } } },
            ],
            "containers": [{
                "name": "c", "image": "i", "env": env, "resources": { "limits": resources, "requests": resources },
                "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
                "imagePullPolicy": "Always",
            }],
            "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "dnsPolicy": "ClusterFirst",
            "securityContext": {}, "schedulerName": "default-scheduler", "enableServiceLinks": true,
        },
    })
}

fn stored(kind: &str, name: &str, owner: Option<&Value>) -> Value {
    let mut object = json!({
        "apiVersion": "apps/v1", "kind": kind,
        "metadata": {
            "name": name, "namespace": "default", "uid": format!("{kind}-{name}"), "generation": 1,
            "creationTimestamp": "2026-01-01T00:00:00Z", "labels": { "app": "old" },
        },
    });
    if let Some(owner) = owner {
        object["metadata"]["ownerReferences"] = controlled_by(owner);
    }
    if kind != "ControllerRevision" {
        object["spec"] =
            json!({ "selector": { "matchLabels": { "app": "old" } }, "template": earlier_template() });
    }
    object
}

/// Starts the controllers beside a workload's one pod, and has them reconcile it before and after it is rewritten.
async fn assert_pod_is_kept(cluster: &Cluster, plural: &str, owner: &Value, labels: Value) {
    let metadata = json!({ "name": "old-0", "labels": labels, "ownerReferences": controlled_by(owner) });
    let mut spec = earlier_template()["spec"].take();
    spec["nodeName"] = "n1".into();
    let pod = cluster.create("", "pods", json!({ "metadata": metadata, "spec": spec })).await;
    cluster.until(("", "pods", "old-0"), |pod| pod["status"]["phase"] == "Running").await;
    cluster.manage("a");
    let place = ("apps", plural, "old");
    cluster.until(place, is_observed).await;
    cluster.edit(place, |set| set["spec"]["revisionHistoryLimit"] = 5.into()).await;
    let set = cluster.until(place, is_observed).await;
    let volume = &set["spec"]["template"]["spec"]["volumes"][0];
    assert_eq!(volume["downwardAPI"]["items"][0]["fieldRef"]["apiVersion"], "v1", "it has the new defaults");
    assert!(set["status"]["updatedReplicas"] == 1 || set["status"]["updatedNumberScheduled"] == 1, "{set:#}");
    let pods = cluster.list("", "pods").await;
    assert_eq!((names(&pods), &pods[0]["metadata"]["uid"]), (vec!["old-0"], &pod["metadata"]["uid"]));
}

#[tokio::test]
async fn a_deployment_keeps_the_replica_set_that_has_its_pods() {
    let cluster = Cluster::idle().await;
    let deployment = stored("Deployment", "old", None);
    cluster.store(("apps", "deployments", "old"), &deployment).await;
    let mut set = Value::Null;
    // The first differs only by a default, so the two are equal now.
    for (hash, revision, replicas) in [("2222", "1", 0), (HASH, "2", 1)] {
        let name = format!("old-{hash}");
        set = stored("ReplicaSet", &name, Some(&deployment));
        set["metadata"]["annotations"] = json!({ "deployment.kubernetes.io/revision": revision });
        let spec = &mut set["spec"];
        spec["replicas"] = replicas.into();
        spec["selector"]["matchLabels"]["pod-template-hash"] = hash.into();
        spec["template"]["metadata"]["labels"]["pod-template-hash"] = hash.into();
        if replicas == 0 {
            spec["template"]["spec"]["volumes"][0]["downwardAPI"]["items"][0]["fieldRef"]["apiVersion"] =
                "v1".into();
        }
        set["status"] = json!({ "replicas": replicas });
        cluster.store(("apps", "replicasets", &name), &set).await;
    }
    assert_pod_is_kept(&cluster, "deployments", &set, json!({ "app": "old", "pod-template-hash": HASH }))
        .await;
    let sets = cluster.list("apps", "replicasets").await;
    assert_eq!(sets.iter().map(|set| &set["spec"]["replicas"]).collect::<Vec<_>>(), [0, 1]);
}

#[tokio::test]
async fn stateful_sets_and_daemon_sets_keep_their_revision() {
    let name = format!("old-{HASH}");
    for (kind, plural, label) in
        [("StatefulSet", "statefulsets", name.as_str()), ("DaemonSet", "daemonsets", HASH)]
    {
        let (cluster, set) = (Cluster::idle().await, stored(kind, "old", None));
        cluster.store(("apps", plural, "old"), &set).await;
        let mut revision = stored("ControllerRevision", &name, Some(&set));
        revision["metadata"]["labels"]["controller-revision-hash"] = HASH.into();
        revision["revision"] = 1.into();
        revision["data"] = json!({ "spec": { "template": earlier_template() } });
        revision["data"]["spec"]["template"]["$patch"] = "replace".into();
        cluster.store(("apps", "controllerrevisions", &name), &revision).await;
        assert_pod_is_kept(
            &cluster,
            plural,
            &set,
            json!({ "app": "old", "controller-revision-hash": label }),
        )
        .await;
        assert_eq!(names(&cluster.list("apps", "controllerrevisions").await), [&name]);
    }
}
