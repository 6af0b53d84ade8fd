//! The ControllerRevisions of StatefulSets and DaemonSets, as upstream's controllers and kubectl read them.

use serde_json::{Value, json};

use crate::cluster::{Cluster, condition, is_observed, names, workload};

/// What upstream's controllers compute for the template below, but for Go's escapes of `&` and `>`.
const DATA: &str = concat!(
    r#"{"spec":{"template":{"$patch":"replace","metadata":{"labels":{"app":"db"}},"spec":{"containers":[{"args":"#,
    r#"["a && b > c"],"image":"i","imagePullPolicy":"Always","name":"c","resources":{"limits":{"cpu":"500m"}},"#,
    r#""terminationMessagePath":"/dev/termination-log","terminationMessagePolicy":"File"}],"dnsPolicy":"ClusterFirst","#,
    r#""restartPolicy":"Always","schedulerName":"default-scheduler","securityContext":{},"#,
    r#""terminationGracePeriodSeconds":30}}}}"#,
);

fn db() -> Value {
    let mut set = workload("db", "i");
    set["metadata"]["annotations"] = json!({ "kubernetes.io/change-cause": "first" });
    set["spec"]["template"]["spec"]["containers"] = json!([{ "name": "c", "image": "i", "args": ["a && b > c"], "resources": { "limits": { "cpu": "0.5" } } }]);
    set
}

#[tokio::test]
async fn a_revision_has_upstreams_data_labels_and_annotations() {
    for (plural, label) in
        [("statefulsets", "controller.kubernetes.io/hash"), ("daemonsets", "controller-revision-hash")]
    {
        let cluster = Cluster::start().await;
        cluster.create("apps", plural, db()).await;
        let revisions = cluster.until_all("apps", "controllerrevisions", |all| !all.is_empty()).await;
        let (data, metadata) = (&revisions[0]["data"], &revisions[0]["metadata"]);
        assert_eq!(data.to_string(), DATA);
        assert_eq!(names(&revisions), ["db-74b796f"]);
        assert_eq!(metadata["labels"], json!({ "app": "db", label: "74b796f" }));
        assert_eq!(metadata["annotations"]["kubernetes.io/change-cause"], "first");
    }
}

#[tokio::test]
async fn a_collision_is_counted_and_conditions_of_others_stay() {
    for plural in ["statefulsets", "daemonsets"] {
        let (cluster, place) = (Cluster::idle().await, ("apps", plural, "db"));
        let taken = json!({ "metadata": { "name": "db-74b796f" }, "revision": 1, "data": { "other": true } });
        cluster.create("apps", "controllerrevisions", taken).await;
        cluster.create("apps", plural, db()).await;
        cluster
            .edit_status(place, |status| status["conditions"] = json!([{ "type": "Mine", "status": "True" }]))
            .await;
        cluster.manage("a");
        let set = cluster.until(place, is_observed).await;
        assert_eq!(set["status"]["collisionCount"], 1, "{set:#}");
        assert_eq!(condition(&set, "Mine")["status"], "True");
    }
}

#[tokio::test]
async fn an_orphan_with_the_same_data_is_no_collision() {
    let (cluster, data) = (Cluster::start().await, DATA.parse::<Value>().unwrap());
    let orphan = json!({ "metadata": { "name": "db-74b796f" }, "revision": 1, "data": data });
    cluster.create("apps", "controllerrevisions", orphan).await;
    cluster.create("apps", "statefulsets", db()).await;
    let set = cluster.until(("apps", "statefulsets", "db"), is_observed).await;
    assert_eq!(set["status"]["updateRevision"], "db-74b796f");
}

/// Gives a workload a memory limit and an argument; returns how many objects of `history` there are then.
async fn revise(cluster: &Cluster, plural: &str, history: &str, memory: &str, argument: &str) -> usize {
    let container = json!({ "name": "c", "image": "i", "args": [argument], "resources": { "limits": { "memory": memory } } });
    let place = ("apps", plural, "db");
    cluster
        .edit(place, move |set| set["spec"]["template"]["spec"]["containers"][0] = container.clone())
        .await;
    cluster.until(place, is_observed).await;
    // A write of its own shows that the cache has those of the controller.
    let oldest = cluster.until_all("apps", history, |all| !all.is_empty()).await;
    let mark = json!(format!("{memory} {argument}"));
    cluster
        .edit(("apps", history, names(&oldest)[0]), move |object| {
            object["metadata"]["annotations"]["mark"] = mark.clone()
        })
        .await;
    cluster.list("apps", history).await.len()
}

#[tokio::test]
async fn another_spelling_of_a_quantity_is_no_new_revision() {
    let revisions = "controllerrevisions";
    for (plural, history) in
        [("deployments", "replicasets"), ("statefulsets", revisions), ("daemonsets", revisions)]
    {
        let cluster = Cluster::start().await;
        cluster.create("apps", plural, db()).await;
        let before = revise(&cluster, plural, history, "1Gi", "1Ki").await;
        for (memory, argument, added) in [("1073741824", "1Ki", 0), ("1G", "1Ki", 1), ("1G", "1024", 2)] {
            assert_eq!(
                revise(&cluster, plural, history, memory, argument).await,
                before + added,
                "{plural} {memory}"
            );
        }
    }
}

#[tokio::test]
async fn a_negative_history_limit_keeps_every_revision() {
    let (cluster, mut set) = (Cluster::start().await, db());
    set["spec"]["replicas"] = 0.into();
    set["spec"]["revisionHistoryLimit"] = (-1).into();
    cluster.create("apps", "statefulsets", set).await;
    cluster.until(("apps", "statefulsets", "db"), is_observed).await;
    for count in 2..=14 {
        assert_eq!(
            revise(&cluster, "statefulsets", "controllerrevisions", "1Gi", &count.to_string()).await,
            count
        );
    }
}
