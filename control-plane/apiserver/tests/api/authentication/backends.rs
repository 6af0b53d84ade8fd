//! Mock authorization and audit webhooks on loopback.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::StatusCode;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_apiserver::audit::{Audit, AuditWebhook, WebhookMode, WebhookOptions};
use skiff_apiserver::auth::AuthorizationConfig;
use tempfile::TempDir;

use super::file;
use crate::client::{Reply, Server, text};
use crate::node::eventually;
use crate::program;

type Seen = Arc<Mutex<Vec<Value>>>;

/// Starts one that answers 404 for `None`; returns its kubeconfig and the bodies that it gets.
async fn webhook(dir: &TempDir, respond: fn(&Value) -> Option<Value>) -> (String, Seen) {
    let seen = Seen::default();
    let bodies = seen.clone();
    let handler = move |body: String| {
        let body: Value = serde_json::from_str(&body).unwrap();
        let response = respond(&body).map(|response| response.to_string()).ok_or(StatusCode::NOT_FOUND);
        bodies.lock().push(body);
        std::future::ready(response)
    };
    let (address, ca) = program::start(&["127.0.0.1"], Router::new().fallback(handler)).await;
    let cluster = json!({ "server": format!("https://{address}"), "certificate-authority-data": ca });
    let kubeconfig = json!({
        "current-context": "c",
        "contexts": [{ "name": "c", "context": { "cluster": "hook" } }],
        "clusters": [{ "name": "hook", "cluster": cluster }],
    });
    (file(dir, "kubeconfig", kubeconfig.to_string()), seen)
}

fn verdict(review: &Value) -> Option<Value> {
    match text(review, "/spec/user") {
        "system:allowed" => Some(json!({ "status": { "allowed": true } })),
        "system:denied" => Some(json!({ "status": { "denied": true, "reason": "not today" } })),
        "system:broken" => None,
        _ => Some(json!({ "status": { "allowed": false } })),
    }
}

async fn authorizing(flags: &[(&str, &str)]) -> Server {
    let flags: Vec<_> =
        flags.iter().map(|(name, value)| (format!("authorization-{name}"), (*value).to_owned())).collect();
    let mut config = Config::default();
    config.authorization = AuthorizationConfig::from_flags(&flags).unwrap();
    Server::with_config(config).await
}

async fn get(server: &Server, user: &str, path: &str) -> Reply {
    server.call("GET", path, &[&format!("x-test-certificate: {user}")], Bytes::new()).await
}

#[tokio::test]
async fn a_webhook_after_rbac_decides_the_rest_and_is_cached() {
    let dir = tempfile::tempdir().unwrap();
    let (kubeconfig, seen) = webhook(&dir, verdict).await;
    let server =
        authorizing(&[("mode", "Node,RBAC,Webhook"), ("webhook-config-file", kubeconfig.as_str())]).await;
    for (user, code) in [("allowed", 200), ("allowed", 200), ("other", 403), ("broken", 500), ("admin", 200)]
    {
        assert_eq!(get(&server, user, "/api/v1/pods").await.code, code, "{user}");
    }
    let seen = seen.lock().clone();
    let attributes = json!({ "verb": "list", "version": "v1", "resource": "pods" });
    assert_eq!((seen.len(), &seen[0]["spec"]["resourceAttributes"]), (3, &attributes));
    assert_eq!(seen[0]["spec"]["group"], json!(["system:authenticated"]));
}

#[tokio::test]
async fn a_webhook_before_rbac_denies_what_matches_its_conditions() {
    let dir = tempfile::tempdir().unwrap();
    let hook = json!({
        "timeout": "30s", "failurePolicy": "Deny",
        "subjectAccessReviewVersion": "v1", "matchConditionSubjectAccessReviewVersion": "v1",
        "connectionInfo": { "type": "KubeConfigFile", "kubeConfigFile": webhook(&dir, verdict).await.0 },
        "matchConditions": [{ "expression": "request.nonResourceAttributes.path == '/version'" }],
    });
    let config = json!({
        "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthorizationConfiguration",
        "authorizers": [{ "type": "Webhook", "name": "w", "webhook": hook }, { "type": "RBAC", "name": "r" }],
    });
    let server = authorizing(&[("config", file(&dir, "config", config.to_string()).as_str())]).await;
    eventually("the token is accepted", async || get(&server, "denied", "/api").await.with_code(200)).await;
    for (user, code) in [("other", 200), ("denied", 403), ("broken", 500)] {
        assert_eq!(get(&server, user, "/version").await.code, code, "{user}");
    }
    let spec =
        json!({ "user": "system:denied", "nonResourceAttributes": { "verb": "get", "path": "/version" } });
    let review =
        server.post("/apis/authorization.k8s.io/v1/subjectaccessreviews", json!({ "spec": spec })).await;
    assert_eq!(review.good()["status"], json!({ "allowed": false, "denied": true, "reason": "not today" }));
}

async fn auditing(kubeconfig: &str, mode: WebhookMode) -> Server {
    let mut options = WebhookOptions::default();
    (options.mode, options.max_size, options.max_wait) = (mode, 4, Duration::from_secs(3600));
    let policy = b"apiVersion: audit.k8s.io/v1\nkind: Policy\n\
                   rules: [{level: None, userGroups: ['system:serviceaccounts']}, {level: Metadata}]\n";
    let audit = Audit::new(policy, Box::new(std::io::sink())).unwrap();
    let audit = audit.with_webhook(AuditWebhook::load(std::path::Path::new(kubeconfig), options).unwrap());
    let server = Server::with_audit(Some(audit)).await;
    let api = server.api.clone();
    tokio::spawn(async move { api.run_audit_webhook().await });
    server
}

#[tokio::test]
async fn audit_events_arrive_in_batches() {
    let dir = tempfile::tempdir().unwrap();
    let (kubeconfig, seen) = webhook(&dir, |_| Some(Value::Null)).await;
    let server = auditing(&kubeconfig, WebhookMode::Batch).await;
    for path in ["/version", "/api", "/apis"] {
        server.get(path).await.good();
    }
    let list = eventually("the webhook is called", async || {
        seen.lock().first().cloned().ok_or_else(|| "no call".to_owned())
    })
    .await;
    let paths: Vec<_> =
        list["items"].as_array().unwrap().iter().map(|event| text(event, "/requestURI")).collect();
    assert_eq!((text(&list, "/kind"), paths), ("EventList", vec!["/version", "/version", "/api", "/api"]));
}

#[tokio::test]
async fn a_lost_audit_event_fails_its_request_only_in_the_strict_mode() {
    let dir = tempfile::tempdir().unwrap();
    let (kubeconfig, _) = webhook(&dir, |_| None).await;
    for (mode, code) in [(WebhookMode::Blocking, 200), (WebhookMode::BlockingStrict, 500)] {
        assert_eq!(auditing(&kubeconfig, mode).await.get("/version").await.code, code);
    }
}
