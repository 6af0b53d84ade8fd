//! What webhooks see, and when: subresources, the order of the phases, reinvocation.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{pod, send, start};
use crate::client::Server;
use crate::webhooks::program;

const CORE: &str = "/api/v1/namespaces/default";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Registers a `mutating` or `validating` webhook for all operations on some resources.
async fn register(server: &Server, phase: &str, resources: &[&str], answer: fn(&Value) -> Value) {
    let (url, ca) = program(answer).await;
    let webhook = json!({
        "name": "test.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": url, "caBundle": ca },
        "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": resources }],
    });
    let request = format!("POST /apis/admissionregistration.k8s.io/v1/{phase}webhookconfigurations");
    send(server, &request, json!({ "metadata": { "name": "test" }, "webhooks": [webhook] })).await.good();
}

/// Denies a request with a description of it.
fn describe(request: &Value) -> Value {
    let fields = ["/operation", "/subResource", "/kind/kind", "/object/kind", "/oldObject/kind"];
    let fields = fields.map(|field| {
        request.pointer(field).and_then(Value::as_str).filter(|text| !text.is_empty()).unwrap_or("-")
    });
    json!({ "allowed": false, "status": { "code": 403, "message": fields.join(" ") } })
}

fn patched(patch: &Value) -> Value {
    json!({ "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch.to_string()) })
}

/// A server with the service account `default`, the pod `p` and the deployment `d`.
async fn populated() -> Server {
    let server = start(&json!({})).await;
    server
        .post(&format!("{CORE}/serviceaccounts"), json!({ "metadata": { "name": "default" } }))
        .await
        .good();
    server.post(&format!("{CORE}/pods"), pod("p", json!({}))).await.good();
    let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": pod("", json!({}))["spec"] });
    let spec = json!({ "selector": { "matchLabels": { "a": "b" } }, "template": template });
    server.post(DEPLOYMENTS, json!({ "metadata": { "name": "d" }, "spec": spec })).await.good();
    server
}

#[tokio::test]
async fn both_phases_see_each_subresource_as_its_own_kind() {
    for phase in ["mutating", "validating"] {
        let server = populated().await;
        register(&server, phase, &["pods/*", "serviceaccounts/*", "deployments/*"], describe).await;
        let binding = json!({ "metadata": { "name": "p" }, "target": { "name": "n1" } });
        let scale = json!({ "spec": { "replicas": 2 } });
        for (request, body, seen) in [
            (format!("POST {CORE}/pods/p/binding"), binding.clone(), "CREATE binding Binding Binding -"),
            (format!("POST {CORE}/bindings"), binding, "CREATE binding Binding Binding -"),
            (
                format!("POST {CORE}/pods/p/eviction"),
                json!({ "metadata": { "name": "p" } }),
                "CREATE eviction Eviction Eviction -",
            ),
            (
                format!("POST {CORE}/serviceaccounts/default/token"),
                json!({ "spec": {} }),
                "CREATE token TokenRequest TokenRequest -",
            ),
            (
                format!("PATCH merge-patch+json {DEPLOYMENTS}/d/scale"),
                scale,
                "UPDATE scale Scale Scale Scale",
            ),
            (format!("PATCH merge-patch+json {CORE}/pods/p/status"), json!({}), "UPDATE status Pod Pod Pod"),
            (format!("DELETE {CORE}/pods"), Value::Null, "DELETE - Pod - Pod"),
        ] {
            let reply = send(&server, &request, body).await;
            assert_eq!(
                reply.bad().2.split_once("denied the request: ").map(|(_, why)| why),
                Some(seen),
                "{phase} {request}"
            );
        }
    }
}

#[tokio::test]
async fn validation_comes_before_validating_webhooks_and_an_eviction_is_no_delete_or_update() {
    let server = populated().await;
    register(&server, "validating", &["pods", "pods/status"], describe).await;
    let invalid = pod("q", json!({ "containers": [{ "name": "c" }] }));
    assert_eq!(server.post(&format!("{CORE}/pods"), invalid).await.code, 422);
    let immutable = r#"{"spec":{"hostPID":true}}"#;
    assert_eq!(server.patch(&format!("{CORE}/pods/p"), "merge-patch+json", immutable).await.code, 422);
    assert_eq!(server.delete(&format!("{CORE}/pods/p"), json!({})).await.code, 403);
    server.post(&format!("{CORE}/pods/p/eviction"), json!({ "metadata": { "name": "p" } })).await.good();
}

#[tokio::test]
async fn a_failed_webhook_leaks_no_node_port() {
    let server = start(&json!({})).await;
    let answer =
        |request: &Value| if request["name"] == "good" { json!({ "allowed": true }) } else { Value::Null };
    register(&server, "validating", &["services"], answer).await;
    for (name, code) in [("bad", 500), ("good", 201)] {
        let spec = json!({ "type": "NodePort", "ports": [{ "port": 80, "nodePort": 30_001 }] });
        let reply = server
            .post(&format!("{CORE}/services"), json!({ "metadata": { "name": name }, "spec": spec }))
            .await;
        assert_eq!(reply.code, code, "{}", reply.body);
    }
}

#[tokio::test]
async fn an_injected_sidecar_gets_the_token_and_a_scale_can_be_changed() {
    let server = populated().await;
    register(&server, "mutating", &["pods", "deployments/scale"], |request| match request["subResource"].as_str() {
        Some("scale") => patched(&json!([{ "op": "replace", "path": "/spec/replicas", "value": 3 }])),
        _ => patched(&json!([{ "op": "add", "path": "/spec/containers/-", "value": { "name": "sidecar", "image": "i" } }])),
    })
    .await;
    let spec = server.post(&format!("{CORE}/pods"), pod("q", json!({}))).await.good()["spec"].take();
    assert_eq!(spec["volumes"].as_array().unwrap().len(), 1);
    assert_eq!(spec["containers"][1]["volumeMounts"][0]["name"], spec["volumes"][0]["name"]);
    server
        .patch(&format!("{DEPLOYMENTS}/d/scale"), "merge-patch+json", r#"{"spec":{"replicas":9}}"#)
        .await
        .good();
    assert_eq!(server.get(&format!("{DEPLOYMENTS}/d")).await.good()["spec"]["replicas"], 3);
}
