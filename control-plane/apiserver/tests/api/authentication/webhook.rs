//! A mock token webhook on loopback.

use std::sync::Arc;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{API, assert_rejected, file, review, start, whoami};
use crate::client::text;
use crate::program;

type Seen = Arc<Mutex<Vec<Value>>>;

/// Starts one; answers the flag for it, and the reviews that it gets.
async fn webhook(dir: &TempDir) -> (String, Seen) {
    let seen = Seen::default();
    let reviews = seen.clone();
    let answer = move |headers: &HeaderMap, body: &str| {
        if headers.get("authorization").is_none_or(|shown| shown != "Bearer the-api-server") {
            return Err(StatusCode::FORBIDDEN);
        }
        let review: Value = serde_json::from_str(body).unwrap();
        let token = text(&review, "/spec/token").to_owned();
        let is_first = !reviews.lock().iter().any(|earlier| earlier["spec"]["token"] == token);
        reviews.lock().push(review);
        let user = json!({ "username": "jane", "uid": "1", "groups": ["a"], "extra": { "k": ["v"] } });
        let status = match token.as_str() {
            "flaky" if is_first => return Err(StatusCode::SERVICE_UNAVAILABLE),
            "good" | "flaky" => json!({ "authenticated": true, "user": user, "audiences": null }),
            "vault" => json!({ "authenticated": true, "user": user, "audiences": ["vault"] }),
            "nameless" => json!({ "authenticated": true, "user": {} }),
            "broken" => return Err(StatusCode::NOT_FOUND),
            _ => json!({ "user": user, "error": format!("{token} is unknown") }),
        };
        Ok(json!({ "kind": "TokenReview", "status": status }).to_string())
    };
    let handler = move |headers: HeaderMap, body: String| std::future::ready(answer(&headers, &body));
    let (address, ca) = program::start(&["127.0.0.1"], Router::new().route("/review", post(handler))).await;
    file(dir, "token", "the-api-server\n");
    let kubeconfig = format!(
        "apiVersion: v1\nkind: Config\ncurrent-context: c\n\
         contexts: [{{name: c, context: {{cluster: hook, user: api}}}}]\n\
         clusters: [{{name: hook, cluster: {{server: 'https://{address}/review', certificate-authority-data: {ca}}}}}]\n\
         users: [{{name: api, user: {{tokenFile: token}}}}]\n"
    );
    (format!("authentication-token-webhook-config-file={}", file(dir, "kubeconfig", kubeconfig)), seen)
}

#[tokio::test]
async fn a_webhook_reviews_tokens_and_its_verdicts_are_cached() {
    let dir = tempfile::tempdir().unwrap();
    let (flag, seen) = webhook(&dir).await;
    let server = start(&[&flag, "authentication-token-webhook-cache-ttl=1h"]).await;
    let calls = |token: &str| seen.lock().iter().filter(|review| review["spec"]["token"] == token).count();
    let jane = json!({ "username": "jane", "uid": "1", "groups": ["a", "system:authenticated"], "extra": { "k": ["v"] } });
    for token in ["good", "good", "flaky"] {
        assert_eq!(whoami(&server, token).await, Some(jane.clone()));
    }
    let first = seen.lock()[0].clone();
    assert_eq!(first["apiVersion"], "authentication.k8s.io/v1beta1");
    assert_eq!(first["spec"], json!({ "token": "good", "audiences": [API] }));
    assert_rejected(&server, "wrong", "[redacted] is unknown").await;
    assert_rejected(&server, "nameless", "invalid bearer token").await;
    assert_rejected(&server, "broken", "404").await;
    assert_eq!(["good", "flaky", "wrong", "broken"].map(calls), [1, 2, 1, 2]);

    assert_eq!(review(&server, "vault", &["db", "vault"]).await["audiences"], json!(["vault"]));
    assert_eq!(whoami(&server, "vault").await, None);
    assert!(review(&server, "good", &["vault"]).await["authenticated"].is_null());
}

#[tokio::test]
async fn version_and_cache_ttl_are_honoured() {
    let dir = tempfile::tempdir().unwrap();
    let (flag, seen) = webhook(&dir).await;
    let server = start(&[
        &flag,
        "authentication-token-webhook-cache-ttl=0s",
        "authentication-token-webhook-version=v1",
    ])
    .await;
    assert!(whoami(&server, "good").await.is_some() && whoami(&server, "good").await.is_some());
    let versions: Vec<Value> = seen.lock().iter().map(|review| review["apiVersion"].clone()).collect();
    assert_eq!(versions, ["authentication.k8s.io/v1"; 2]);
}
