//! Objects one by one: identity, versions, deletion.

use serde_json::{Value, json};

use crate::client::{Server, text};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

#[tokio::test]
async fn an_object_has_an_identity_and_versions() {
    let server = Server::start().await;
    let made = server.post(MAPS, json!({"metadata": {"name": "a"}, "data": {"k": "1"}})).await;
    assert_eq!(made.code, 201);
    let made = made.good();
    assert_eq!((text(&made, "/kind"), text(&made, "/apiVersion")), ("ConfigMap", "v1"));
    assert_eq!(text(&made, "/metadata/uid").len(), 36);
    assert_eq!(text(&made, "/metadata/namespace"), "default");
    let read = server.get(&format!("{MAPS}/a")).await.good();
    assert_eq!(read, made);

    let mut newer = made.clone();
    newer["data"]["k"] = "2".into();
    let changed = server.put(&format!("{MAPS}/a"), &newer).await.good();
    assert_ne!(text(&changed, "/metadata/resourceVersion"), text(&made, "/metadata/resourceVersion"));
    assert_eq!(text(&changed, "/metadata/uid"), text(&made, "/metadata/uid"));
    // Whoever has the old version must read the new one first.
    let late = server.put(&format!("{MAPS}/a"), &newer).await;
    assert_eq!(
        late.bad(),
        (
            409,
            "Conflict",
            "Operation cannot be fulfilled on configmaps \"a\": the object has been modified; please apply your \
             changes to the latest version and try again"
        )
    );
    // What changes nothing is no new version.
    assert_eq!(server.put(&format!("{MAPS}/a"), &changed).await.good(), changed);
}

#[tokio::test]
async fn the_namespace_in_a_cluster_scoped_object_is_dropped() {
    let server = Server::start().await;
    let roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles";
    let mut role = json!({"metadata": {"name": "a", "namespace": "default"}});
    assert_eq!(server.post(roles, role.clone()).await.good()["metadata"].get("namespace"), None);
    role["metadata"]["labels"] = json!({"k": "v"});
    let changed = server.put(&format!("{roles}/a"), &role).await.good();
    assert_eq!(changed["metadata"].get("namespace"), None);
    assert_eq!(text(&changed, "/metadata/labels/k"), "v");
}

#[tokio::test]
async fn refusals_say_what_clients_look_for() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let missing = server.get(&format!("{MAPS}/b")).await;
    assert_eq!(missing.bad(), (404, "NotFound", "configmaps \"b\" not found"));
    assert_eq!(missing.body["details"], json!({"name": "b", "kind": "configmaps"}));
    let twice = server.post(MAPS, json!({"metadata": {"name": "a"}})).await;
    assert_eq!(twice.bad(), (409, "AlreadyExists", "configmaps \"a\" already exists"));
    let held = json!({"metadata": {"name": "held", "finalizers": ["example.com/hold"]}});
    server.post(MAPS, held.clone()).await.good();
    server.delete(&format!("{MAPS}/held"), json!({})).await.good();
    let early = server.post(MAPS, held).await;
    assert_eq!(
        early.bad(),
        (409, "AlreadyExists", "object is being deleted: configmaps \"held\" already exists")
    );
    let nowhere = server.post("/api/v1/namespaces/none/configmaps", json!({"metadata": {"name": "a"}})).await;
    assert_eq!(nowhere.bad(), (404, "NotFound", "namespaces \"none\" not found"));
    let unnamed = server.post(MAPS, json!({"metadata": {"name": "A_b"}})).await;
    let (code, reason, message) = unnamed.bad();
    assert_eq!((code, reason), (422, "Invalid"));
    assert!(
        message
            .starts_with("ConfigMap \"A_b\" is invalid: metadata.name: Invalid value: \"A_b\": a lowercase")
    );
    assert_eq!(unnamed.body["details"]["causes"][0]["field"], "metadata.name");
    let other =
        server.post(MAPS, json!({"kind": "Secret", "apiVersion": "v1", "metadata": {"name": "x"}})).await;
    assert_eq!(other.bad().0, 400);
    let elsewhere = server.post(MAPS, json!({"metadata": {"name": "x", "namespace": "kube-system"}})).await;
    assert_eq!(elsewhere.bad().0, 400);
    assert_eq!(server.get("/api/v1/nothing").await.bad().0, 404);
}

#[tokio::test]
async fn names_are_made_up_where_only_their_beginning_is_given() {
    let server = Server::start().await;
    let object = json!({"metadata": {"generateName": "job-"}});
    let one = server.post(MAPS, object.clone()).await.good();
    let other = server.post(MAPS, object).await.good();
    let (one, other) = (text(&one, "/metadata/name"), text(&other, "/metadata/name"));
    assert!(one != other && one.starts_with("job-") && one.len() == 9, "{one} {other}");
}

#[tokio::test]
async fn a_dry_run_leaves_nothing() {
    let server = Server::start().await;
    let made = server.post(&format!("{MAPS}?dryRun=All"), json!({"metadata": {"name": "a"}})).await.good();
    assert!(made["metadata"].get("resourceVersion").is_none());
    assert_eq!(server.get(&format!("{MAPS}/a")).await.code, 404);
    server.config_map("a", json!({})).await;
    server.delete(&format!("{MAPS}/a?dryRun=All"), json!({})).await.good();
    assert_eq!(server.get(&format!("{MAPS}/a")).await.code, 200);
}

#[tokio::test]
async fn an_object_with_finalizers_waits_for_them() {
    let server = Server::start().await;
    let object = json!({"metadata": {"name": "a", "finalizers": ["example.com/wait"]}});
    server.post(MAPS, object).await.good();
    let path = format!("{MAPS}/a");
    let mut waiting = server.delete(&path, json!({})).await.good();
    assert_eq!(waiting["metadata"]["deletionGracePeriodSeconds"], 0);
    text(&waiting, "/metadata/deletionTimestamp");
    let more = json!(["example.com/wait", "example.com/more"]);
    let refused =
        server.patch(&path, "merge-patch+json", &json!({"metadata": {"finalizers": more}}).to_string()).await;
    assert_eq!(refused.bad().0, 422);
    waiting["metadata"]["finalizers"] = json!([]);
    server.put(&path, &waiting).await.good();
    assert_eq!(server.get(&path).await.code, 404);
}

#[tokio::test]
async fn a_deletion_is_of_the_object_that_is_meant() {
    let server = Server::start().await;
    let made = server.config_map("a", json!({})).await;
    let path = format!("{MAPS}/a");
    let other = json!({"kind": "DeleteOptions", "apiVersion": "v1", "preconditions": {"uid": "other"}});
    assert_eq!(server.delete(&path, other).await.bad().0, 409);
    let gone = server.delete(&path, json!({"preconditions": {"uid": made["metadata"]["uid"]}})).await.good();
    assert_eq!((text(&gone, "/kind"), text(&gone, "/status")), ("Status", "Success"));
    assert_eq!(gone["details"]["uid"], made["metadata"]["uid"]);
    assert_eq!(server.delete(&path, json!({})).await.bad().0, 404);
}

#[tokio::test]
async fn orphans_are_left_to_the_garbage_collector() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let waiting = server.delete(&format!("{MAPS}/a"), json!({"propagationPolicy": "Orphan"})).await.good();
    assert_eq!(waiting["metadata"]["finalizers"], json!(["orphan"]));
    let wrong = server.delete(&format!("{MAPS}/a"), json!({"propagationPolicy": "Sideways"})).await;
    assert_eq!(wrong.bad().0, 422);
}

#[tokio::test]
async fn status_and_specification_are_written_apart() {
    let server = Server::start().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let container = json!({"name": "c", "image": "i"});
    let made = json!({
        "metadata": {"name": "d"},
        "spec": {
            "selector": {"matchLabels": {"a": "b"}},
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}},
        },
        "status": {"replicas": 9},
    });
    let mut made = server.post(deployments, made).await.good();
    assert_eq!((&made["metadata"]["generation"], &made["status"]), (&json!(1), &json!({})));
    assert_eq!(made["spec"]["replicas"], 1, "defaults are filled in");
    let path = format!("{deployments}/d");
    made["status"] = json!({"replicas": 1});
    made["spec"]["replicas"] = 3.into();
    let status = server.put(&format!("{path}/status"), &made).await.good();
    assert_eq!((&status["spec"]["replicas"], &status["status"]["replicas"]), (&json!(1), &json!(1)));
    assert_eq!(status["metadata"]["generation"], 1, "a status is nothing that is wanted");
    let scale = server.get(&format!("{path}/scale")).await.good();
    assert_eq!(scale["status"], json!({"replicas": 1, "selector": "a=b"}));
    let scaled =
        server.patch(&format!("{path}/scale"), "merge-patch+json", r#"{"spec":{"replicas":5}}"#).await;
    assert_eq!((scaled.good()["spec"]["replicas"]).clone(), 5);
    let now = server.get(&path).await.good();
    assert_eq!((&now["spec"]["replicas"], &now["metadata"]["generation"]), (&json!(5), &json!(2)));
    assert_eq!(now["status"]["replicas"], 1);
}

#[tokio::test]
async fn a_namespace_goes_when_its_content_is_gone() {
    let server = Server::start().await;
    let namespaces = "/api/v1/namespaces";
    server.post(namespaces, json!({"metadata": {"name": "a"}})).await.good();
    let mut going = server.delete(&format!("{namespaces}/a"), json!({})).await.good();
    assert_eq!(text(&going, "/status/phase"), "Terminating");
    let late = server.post(&format!("{namespaces}/a/configmaps"), json!({"metadata": {"name": "x"}})).await;
    assert_eq!(late.bad().0, 403);
    assert_eq!(late.body["details"]["causes"][0]["reason"], "NamespaceTerminating");
    going["spec"]["finalizers"] = Value::Null;
    server.put(&format!("{namespaces}/a/finalize"), &going).await.good();
    assert_eq!(server.get(&format!("{namespaces}/a")).await.code, 404);
    assert_eq!(server.delete(&format!("{namespaces}/kube-system"), json!({})).await.bad().0, 403);
}

#[tokio::test]
async fn a_pod_on_a_node_has_time_to_end() {
    let server = Server::start().await;
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    let pods = "/api/v1/namespaces/default/pods";
    let pod = |name: &str| json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(server.post(pods, pod("a")).await.bad().0, 403, "it has no service account yet");
    server.post(accounts, json!({"metadata": {"name": "default"}})).await.good();
    let made = server.post(pods, pod("a")).await.good();
    assert_eq!((text(&made, "/status/phase"), text(&made, "/status/qosClass")), ("Pending", "BestEffort"));
    assert_eq!(
        made["spec"]["containers"][0]["volumeMounts"][0]["mountPath"],
        "/var/run/secrets/kubernetes.io/serviceaccount"
    );
    let binding = json!({"metadata": {"name": "a"}, "target": {"kind": "Node", "name": "n1"}});
    server.post(&format!("{pods}/a/binding"), binding.clone()).await.good();
    assert_eq!(server.post(&format!("{pods}/a/binding"), binding).await.bad().0, 409);
    let never = json!({"gracePeriodSeconds": i64::MAX, "dryRun": ["All"]});
    let marked = server.delete(&format!("{pods}/a"), never).await.good();
    assert_eq!(text(&marked, "/metadata/deletionTimestamp"), "9999-12-31T23:59:59Z");
    let going = server.delete(&format!("{pods}/a"), json!({})).await.good();
    assert_eq!(
        (&going["spec"]["nodeName"], &going["metadata"]["deletionGracePeriodSeconds"]),
        (&json!("n1"), &json!(30))
    );
    assert_eq!(server.get(&format!("{pods}/a")).await.code, 200);
    server.delete(&format!("{pods}/a"), json!({"gracePeriodSeconds": 0})).await.good();
    assert_eq!(server.get(&format!("{pods}/a")).await.code, 404);
    server.post(pods, pod("b")).await.good();
    server.delete(&format!("{pods}/b"), json!({})).await.good();
    assert_eq!(server.get(&format!("{pods}/b")).await.code, 404, "no node has to end it");
}

#[tokio::test]
async fn an_event_is_the_same_in_both_groups() {
    let server = Server::start().await;
    let event = json!({
        "metadata": {"name": "e"},
        "regarding": {"kind": "Pod", "name": "p"},
        "note": "hello",
        "type": "Normal", "action": "Greet", "reason": "Met", "reportingController": "tests", "reportingInstance": "one",
        "eventTime": "2026-01-01T00:00:00.000000Z",
    });
    server.post("/apis/events.k8s.io/v1/namespaces/default/events", event).await.good();
    let core =
        server.get("/api/v1/namespaces/default/events?fieldSelector=involvedObject.name=p").await.good();
    assert_eq!(
        (&core["items"][0]["message"], &core["items"][0]["involvedObject"]["kind"]),
        (&json!("hello"), &json!("Pod"))
    );
    let own = server.get("/apis/events.k8s.io/v1/events?fieldSelector=regarding.name=p").await.good();
    assert_eq!((text(&own, "/kind"), &own["items"][0]["note"]), ("EventList", &json!("hello")));
}

#[tokio::test]
async fn an_autoscaler_is_the_same_in_both_versions() {
    let server = Server::start().await;
    let [old, new] = ["v1", "v2"]
        .map(|version| format!("/apis/autoscaling/{version}/namespaces/default/horizontalpodautoscalers"));
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let scaler = json!({"metadata": {"name": "web"}, "spec": {"scaleTargetRef": target, "maxReplicas": 3}});
    let made = server.post(&old, scaler.clone()).await.good();
    assert_eq!(made["spec"]["targetCPUUtilizationPercentage"], 80, "as nobody says anything else");

    let (old, new) = (format!("{old}/web"), format!("{new}/web"));
    let behavior = r#"{"spec": {"behavior": {"scaleDown": {"selectPolicy": "Disabled"}}}}"#;
    let slow = server.patch(&new, "merge-patch+json", behavior).await.good();
    assert_eq!(slow["spec"]["behavior"]["scaleUp"]["selectPolicy"], "Max");
    let condition = json!({"type": "AbleToScale", "status": "True", "reason": "R", "message": "m"});
    let mut known = slow.clone();
    known["status"] = json!({"currentReplicas": 2, "desiredReplicas": 2, "conditions": [condition]});
    let known = server.put(&format!("{new}/status"), &known).await.good();

    // A client that knows nothing of all that writes it back.
    let mut seen = server.get(&old).await.good();
    assert!(seen["spec"].get("behavior").is_none() && seen["status"].get("conditions").is_none());
    seen["spec"]["targetCPUUtilizationPercentage"] = 50.into();
    server.put(&old, &seen).await.good();
    let mut now = server.get(&new).await.good();
    assert_eq!(now["status"], known["status"]);
    assert_eq!(now["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 50);
    now["spec"]["metrics"] = known["spec"]["metrics"].clone();
    assert_eq!(now["spec"], known["spec"]);

    // Who may write the status has no say in anything else, and loses nothing that stands there.
    let wanted = server.get(&new).await.good()["spec"].take();
    let annotated = |name: &str, text: &str| {
        let name = format!("autoscaling.alpha.kubernetes.io/{name}");
        json!({"metadata": {"annotations": {name: text}}}).to_string()
    };
    let status = format!("{old}/status");
    for (name, text) in [("behavior", "{}"), ("metrics", "[]"), ("metrics", "5")] {
        server.patch(&status, "merge-patch+json", &annotated(name, text)).await.good();
    }
    assert_eq!(server.patch(&status, "merge-patch+json", &annotated("conditions", "5")).await.bad().0, 422);
    assert_eq!(server.get(&new).await.good()["spec"], wanted);

    for (path, version) in [(&old, "v1"), (&new, "v2")] {
        let wrong = server.patch(path, "merge-patch+json", r#"{"spec": {"minReplicas": 4}}"#).await;
        let (code, _, message) = wrong.bad();
        assert!(code == 422 && message.ends_with("equal to `minReplicas`"), "{version}: {message}");
    }
}

#[tokio::test]
async fn a_get_or_an_update_never_starts_from_an_older_revision_in_the_watch_cache() {
    let server = Server::start().await;
    let path = format!("{MAPS}/a");
    let mut written = server.config_map("a", json!({})).await;
    // This fills the cache, which then may or may not have seen each write.
    server.get(&format!("{MAPS}?resourceVersion=0")).await.good();
    for round in 0..50 {
        written["data"] = json!({ "round": round.to_string() });
        written = server.put(&path, &written).await.good();
        assert_eq!(server.get(&path).await.good(), written);
    }
    assert_eq!(server.put(&path, &written).await.good(), written, "a no-op is not written");
    server.delete(&path, json!({})).await.good();
    assert_eq!(server.get(&path).await.code, 404);
}
