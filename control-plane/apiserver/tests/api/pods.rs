//! The `binding`, `eviction` and `resize` subresources of pods.

use serde_json::{Value, json};

use crate::client::{Reply, Server, text};

const PODS: &str = "/api/v1/namespaces/default/pods";
const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
const MERGE: &str = "merge-patch+json";

async fn start() -> Server {
    let server = Server::start().await;
    let account = json!({ "metadata": { "name": "default" } });
    server.post("/api/v1/namespaces/default/serviceaccounts", account).await.good();
    server
}

async fn create_pod(server: &Server, name: &str, mut spec: Value, status: Value) {
    spec["containers"] = json!([{ "name": "c", "image": "i" }]);
    server
        .post(PODS, json!({ "metadata": { "name": name, "labels": { "a": "b" } }, "spec": spec }))
        .await
        .good();
    server
        .patch(&format!("{PODS}/{name}/status"), MERGE, &json!({ "status": status }).to_string())
        .await
        .good();
}

async fn create_running_pod(server: &Server, name: &str, ready: &str) {
    let status = json!({ "phase": "Running", "conditions": [{ "type": "Ready", "status": ready }] });
    create_pod(server, name, json!({ "nodeName": "n1" }), status).await;
}

async fn create_budget(server: &Server, name: &str, policy: &str) {
    let selector = json!({ "matchLabels": { "a": "b" } });
    let spec = json!({ "minAvailable": 1, "selector": selector, "unhealthyPodEvictionPolicy": policy });
    server.post(BUDGETS, json!({ "metadata": { "name": name }, "spec": spec })).await.good();
}

async fn evict(server: &Server, name: &str, options: Value) -> Reply {
    let eviction = json!({ "metadata": { "name": name }, "deleteOptions": options });
    server.post(&format!("{PODS}/{name}/eviction"), eviction).await
}

#[tokio::test]
async fn a_binding_waits_for_the_gates_and_clears_the_nomination() {
    let server = start().await;
    let gated = json!({ "schedulingGates": [{ "name": "g" }] });
    create_pod(&server, "p", gated, json!({ "nominatedNodeName": "n2" })).await;
    let bind = async |mut metadata: Value, target: Value| {
        metadata["name"] = "p".into();
        server.post(&format!("{PODS}/p/binding"), json!({ "metadata": metadata, "target": target })).await
    };
    let node = || json!({ "name": "n1" });
    let why =
        r#"Operation cannot be fulfilled on pods/binding "p": pod p has non-empty .spec.schedulingGates"#;
    assert_eq!(bind(json!({}), node()).await.bad(), (409, "Conflict", why));
    let open = server.patch(&format!("{PODS}/p"), MERGE, r#"{"spec":{"schedulingGates":null}}"#).await.good();

    assert_eq!(bind(json!({}), json!({})).await.body["message"], "target.name: Required value");
    assert_eq!(bind(json!({}), json!({ "kind": "Pod", "name": "n1" })).await.code, 500);
    assert_eq!(bind(json!({ "uid": "other" }), node()).await.code, 409);
    assert_eq!(bind(json!({ "resourceVersion": "1" }), node()).await.code, 409);
    bind(json!({ "labels": { "zone": "a" } }), node()).await.good();
    let pod = server.get(&format!("{PODS}/p")).await.good();
    assert_eq!((text(&pod, "/spec/nodeName"), text(&pod, "/metadata/labels/zone")), ("n1", "a"));
    assert_eq!(pod["metadata"]["generation"], open["metadata"]["generation"]);
    assert_eq!(pod["status"].get("nominatedNodeName"), None);
    let scheduled = &pod["status"]["conditions"][0];
    assert_eq!((text(scheduled, "/status"), scheduled.get("reason")), ("True", None));
}

#[tokio::test]
async fn an_eviction_is_charged_to_the_budget_and_marks_the_pod() {
    let server = start().await;
    create_running_pod(&server, "p", "True").await;
    create_running_pod(&server, "q", "True").await;
    create_budget(&server, "b", "IfHealthyBudget").await;
    let early = evict(&server, "p", json!({})).await;
    assert_eq!((early.code, &early.body["details"]["retryAfterSeconds"]), (429, &json!(10)));

    let status =
        json!({ "observedGeneration": 1, "disruptionsAllowed": 1, "currentHealthy": 2, "desiredHealthy": 1 });
    server
        .patch(&format!("{BUDGETS}/b/status"), MERGE, &json!({ "status": status }).to_string())
        .await
        .good();
    evict(&server, "q", json!({ "dryRun": ["All"] })).await.good();
    evict(&server, "p", json!({})).await.good();
    let pod = server.get(&format!("{PODS}/p")).await.good();
    assert_eq!(text(&pod, "/status/conditions/1/type"), "DisruptionTarget");
    assert_eq!(pod["metadata"]["deletionGracePeriodSeconds"], 30);
    let status = server.get(&format!("{BUDGETS}/b")).await.good()["status"].take();
    assert_eq!(status["disruptedPods"].as_object().unwrap().keys().collect::<Vec<_>>(), ["p"]);
    assert_eq!(text(&status, "/conditions/0/reason"), "InsufficientPods");

    let refused = evict(&server, "q", json!({})).await;
    let why = "The disruption budget b does not allow evicting pods currently";
    assert_eq!((refused.code, text(&refused.body, "/details/causes/0/message")), (429, why));
    assert_eq!(server.get(&format!("{PODS}/q")).await.good()["status"]["conditions"].get(1), None);
    evict(&server, "p", json!({})).await.good();
}

#[tokio::test]
async fn pending_pods_and_by_policy_unready_ones_cost_no_disruption() {
    let server = start().await;
    create_pod(&server, "pending", json!({}), json!({})).await;
    for name in ["p", "q"] {
        create_running_pod(&server, name, "False").await;
    }
    create_budget(&server, "b", "AlwaysAllow").await;
    assert_eq!(evict(&server, "p", json!({ "preconditions": { "uid": "other" } })).await.code, 409);
    evict(&server, "p", json!({})).await.good();
    create_budget(&server, "c", "AlwaysAllow").await;
    assert!(
        text(&evict(&server, "q", json!({})).await.body, "/message")
            .starts_with("This pod has more than one")
    );
    evict(&server, "pending", json!({})).await.good();
}

#[tokio::test]
async fn a_resize_ignores_other_fields_and_refuses_other_containers() {
    let server = start().await;
    create_pod(&server, "p", json!({}), json!({})).await;
    let resize = async |name: &str| {
        let patch =
            json!({ "spec": { "hostPID": true, "containers": [{ "name": name, "image": "other" }] } });
        server.patch(&format!("{PODS}/p/resize"), MERGE, &patch.to_string()).await
    };
    assert_eq!(text(&resize("d").await.body, "/details/causes/0/field"), "spec.containers[0].name");
    let spec = resize("c").await.good()["spec"].take();
    assert_eq!((spec.get("hostPID"), text(&spec, "/containers/0/image")), (None, "i"));
}

#[tokio::test]
async fn a_strategic_patch_replaces_the_selector_of_a_budget() {
    let server = start().await;
    create_budget(&server, "b", "AlwaysAllow").await;
    let patch = json!({ "spec": { "selector": { "matchLabels": { "c": "d" } } } });
    let (path, strategic) = (format!("{BUDGETS}/b"), "strategic-merge-patch+json");
    let patched = server.patch(&path, strategic, &patch.to_string()).await.good();
    assert_eq!(patched["spec"]["selector"], patch["spec"]["selector"]);
}
