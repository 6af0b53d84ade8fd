//! Failed logins are in the audit log; tokens and the values of Secrets are not.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::json;
use skiff_apiserver::audit::Audit;

use super::{review, whoami};
use crate::audits::Kept;
use crate::client::{Server, text};
use crate::node::ADMIN;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

async fn audited(rules: &str) -> (Server, Kept) {
    let kept = Kept::default();
    let policy = format!("{{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{rules}]}}");
    let audit = Audit::new(policy.as_bytes(), Box::new(kept.clone())).unwrap();
    (Server::with_audit(Some(audit)).await, kept)
}

#[tokio::test]
async fn a_failed_login_is_one_event_without_a_user() {
    let rules = "{level: None, userGroups: ['system:unauthenticated']}, {level: None, nonResourceURLs: [/version]}, \
                 {level: Metadata}";
    let (server, kept) = audited(rules).await;
    for headers in [&["authorization: Bearer hush"][..], &[]] {
        assert_eq!(server.call("GET", "/version", headers, Bytes::new()).await.code, 401);
        let reply = server.call("GET", &format!("{SECRETS}/x"), headers, Bytes::new()).await;
        let [mut event] = <[_; 1]>::try_from(kept.take()).unwrap();
        let fields = event.as_object_mut().unwrap();
        assert_eq!(fields.remove("auditID").unwrap(), reply.headers["audit-id"].to_str().unwrap());
        for varying in ["sourceIPs", "userAgent", "requestReceivedTimestamp", "stageTimestamp"] {
            assert!(fields.remove(varying).is_some(), "{varying}");
        }
        // As kube-apiserver 1.34 writes it.
        let expected = json!({
            "kind": "Event", "apiVersion": "audit.k8s.io/v1", "level": "Metadata", "stage": "ResponseStarted",
            "requestURI": format!("{SECRETS}/x"), "verb": "get", "user": {},
            "objectRef": { "resource": "secrets", "namespace": "default", "name": "x", "apiVersion": "v1" },
            "responseStatus": {
                "metadata": {}, "status": "Failure", "message": "Unauthorized", "reason": "Unauthorized", "code": 401,
            },
        });
        assert_eq!(event, expected);
    }
}

#[tokio::test]
async fn no_level_writes_a_token_or_a_secrets_value() {
    let (server, kept) = audited("{level: RequestResponse}").await;
    let (plain, encoded) = ("hush-hush", STANDARD.encode("hush-hush"));
    let applied = json!({ "kubectl.kubernetes.io/last-applied-configuration": plain });
    let secret = json!({
        "metadata": { "name": "s", "annotations": applied },
        "data": { "a": encoded }, "stringData": { "b": plain }, "misspelt": { "c": plain },
    });
    server.post(SECRETS, secret).await.good();
    let path = format!("{SECRETS}/s");
    server.get(SECRETS).await.good();
    let table = "accept: application/json;as=Table;v=v1;g=meta.k8s.io";
    server
        .call("GET", &format!("{SECRETS}?includeObject=Object"), &[ADMIN, table], Bytes::new())
        .await
        .good();
    let add = json!([{ "op": "add", "path": "/data/c", "value": encoded }]);
    server.patch(&path, "json-patch+json", &add.to_string()).await.good();
    server.patch(&path, "merge-patch+json", &json!({ "data": { "d": plain } }).to_string()).await.bad();
    // The manifests folder is applied this way, and its errors are logged.
    let mistyped =
        json!({ "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "s" }, "stringData": [plain] });
    let refused =
        server.patch(&format!("{path}?fieldManager=m"), "apply-patch+yaml", &mistyped.to_string()).await;
    assert!(refused.bad().2.ends_with(".stringData: expected map"), "{refused:?}");
    server.delete(&path, json!({})).await.good();
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    server.post(accounts, json!({ "metadata": { "name": "robot" } })).await.good();
    let made = server.post(&format!("{accounts}/robot/token"), json!({ "spec": {} })).await.good();
    let token = text(&made, "/status/token");
    assert_eq!(review(&server, token, &[]).await["authenticated"], true);
    assert!(whoami(&server, token).await.is_some() && whoami(&server, plain).await.is_none());

    let events = kept.take();
    assert_eq!(events[1]["responseObject"]["data"], json!({ "a": "[redacted]", "b": "[redacted]" }));
    for event in events.iter().map(ToString::to_string) {
        assert!([plain, &encoded, token].iter().all(|secret| !event.contains(secret)), "{event}");
    }
}
