//! What a webhook is sent, and what is recorded of its patch.

use std::sync::Arc;

use axum::Router;
use axum::http::HeaderMap;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_apiserver::audit::Audit;

use super::audit_annotations::{MAPS, REGISTER};
use super::policy_inputs::{REVIEWS, everything, named};
use super::{send, start};
use crate::audits::Kept;
use crate::client::Server;
use crate::node::LONG;
use crate::program;

/// Registers a webhook that answers everything with a patch. Returns its requests, each with its `authorization`.
async fn register(server: &Server, patch: &Value) -> Arc<Mutex<Vec<Value>>> {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let (requests, patch) = (seen.clone(), STANDARD.encode(patch.to_string()));
    let handler = async move |headers: HeaderMap, body: String| {
        let mut request = serde_json::from_str::<Value>(&body).unwrap()["request"].take();
        request["authorization"] = headers.get("authorization").map(|value| value.to_str().unwrap()).into();
        requests.lock().push(request);
        json!({ "response": { "allowed": true, "patch": patch } }).to_string()
    };
    let (address, ca) = program::start(&["127.0.0.1"], Router::new().fallback(handler)).await;
    let configuration = json!({ "metadata": { "name": "c" }, "webhooks": [{
        "name": "w.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1beta1"],
        "rules": everything(), "clientConfig": { "url": format!("https://{address}"), "caBundle": ca },
    }] });
    send(server, &format!("{REGISTER}/mutatingwebhookconfigurations"), configuration).await.good();
    seen
}

#[tokio::test]
async fn a_request_has_the_kind_name_and_namespace_that_upstream_sends() {
    let server = Server::start().await;
    let seen = register(&server, &json!([])).await;
    for (method, path, body, expected) in [
        ("POST", MAPS, named("m"), json!(["configmaps", "ConfigMap", "default", "m"])),
        ("DELETE", MAPS, Value::Null, json!(["configmaps", null, "default", null])),
        ("POST", "/api/v1/namespaces", named("n"), json!(["namespaces", "Namespace", "n", "n"])),
        ("POST", REVIEWS, json!({}), json!(["selfsubjectreviews", "SelfSubjectReview", "", ""])),
        ("POST", "/api/v1/namespaces/n/bindings", named("p"), json!(["bindings", "Binding", "n", "p"])),
    ] {
        send(&server, &format!("{method} {path}"), body).await;
        let request = std::mem::take(&mut *seen.lock()).remove(0);
        let fields =
            ["/resource/resource", "/object/kind", "/namespace", "/name"].map(|at| request.pointer(at));
        assert_eq!(json!(fields), expected);
    }
}

#[tokio::test]
async fn a_server_becomes_ready_while_a_webhook_fails_every_write() {
    let server = Server::start().await;
    register(&server, &json!([{ "op": "remove", "path": "/absent" }])).await;
    assert_eq!(server.post(MAPS, named("m")).await.code, 500);
    tokio::time::timeout(LONG, server.peer("192.0.2.2:6443", Config::default())).await.expect("it starts");
}

#[tokio::test]
async fn a_webhook_gets_the_credentials_of_its_own_plugin_and_port() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let users = ["127.0.0.1", "*"].map(|name| json!({ "name": name, "user": { "token": name } }));
    std::fs::write(&file, json!({ "users": users }).to_string()).unwrap();
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "WebhookAdmissionConfiguration", "kubeConfigFile": file.path(),
    });
    for (plugin, expected) in
        [("MutatingAdmissionWebhook", Some("Bearer *")), ("ValidatingAdmissionWebhook", None)]
    {
        let server = start(&json!({ "plugins": [{ "name": plugin, "configuration": configuration }] })).await;
        let seen = register(&server, &json!([])).await;
        server.post(MAPS, named("m")).await.good();
        assert_eq!(seen.lock()[0]["authorization"].as_str(), expected);
    }
}

#[tokio::test]
async fn broken_managed_fields_and_repeated_owners_are_repaired_with_warnings() {
    let server = Server::start().await;
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1" });
    let patch = json!([
        { "op": "remove", "path": "/metadata/managedFields/0/apiVersion" },
        { "op": "add", "path": "/metadata/ownerReferences", "value": [owner, owner] },
    ]);
    register(&server, &patch).await;
    let reply = server.post(MAPS, json!({ "metadata": { "name": "m" }, "data": { "a": "b" } })).await;
    let headers = format!("{:?}", reply.headers);
    assert!(
        headers.contains("invalid state after admission") && headers.contains("after mutating admission"),
        "{headers}"
    );
    assert_eq!(reply.good()["metadata"]["managedFields"][0]["apiVersion"], "v1");
}

#[tokio::test]
async fn a_mutation_is_audited_and_its_patch_only_with_a_body_that_is_no_secret() {
    let policy = b"apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Request, namespaces: [default]}, {level: Metadata}]";
    let (kept, patch) = (Kept::default(), json!([{ "op": "add", "path": "/immutable", "value": true }]));
    let server = Server::with_audit(Some(Audit::new(policy, Box::new(kept.clone())).unwrap())).await;
    register(&server, &patch).await;
    for (path, shows_patch) in
        [("default/configmaps", true), ("default/secrets", false), ("kube-public/configmaps", false)]
    {
        server.post(&format!("/api/v1/namespaces/{path}"), named("m")).await.good();
        let event = kept.take().pop().unwrap();
        let [mutation, recorded] = ["mutation", "patch"].map(|kind| {
            let text =
                event["annotations"][format!("{kind}.webhook.admission.k8s.io/round_0_index_0")].as_str();
            text.map(|text| serde_json::from_str::<Value>(text).unwrap())
        });
        assert_eq!(
            mutation,
            Some(json!({ "configuration": "c", "webhook": "w.example.com", "mutated": true }))
        );
        assert_eq!(recorded.as_ref().map(|value| &value["patch"]), shows_patch.then_some(&patch), "{path}");
    }
}
