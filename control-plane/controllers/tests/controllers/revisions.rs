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
