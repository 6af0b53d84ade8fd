//! How admission webhooks are called: timeouts, reinvocation and review versions.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::http::Uri;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_apiserver::Config;

use super::MAPS;
use crate::client::{Reply, Server};
use crate::program;

/// Mutating webhooks for ConfigMaps, which behave as their names say.
struct Webhooks {
    server: Server,
    /// The URI of each call.
    calls: Arc<Mutex<Vec<String>>>,
}

async fn answer(name: &str, review: Value) -> Value {
    let mut response = json!({ "uid": review["request"]["uid"], "allowed": true });
    let patch = json!([{ "op": "add", "path": format!("/data/{name}"), "value": "yes" }]);
    match name {
        "hangs" => std::future::pending().await,
        "adds" | "untyped" => response["patch"] = STANDARD.encode(patch.to_string()).into(),
        "denies" => {
            response = json!({ "uid": response["uid"], "warnings": ["über"], "status": { "code": 422, "reason": "Conflict" } })
        }
        _ => {}
    }
    if name == "adds" {
        response["patchType"] = "JSONPatch".into();
    }
    json!({ "apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response })
}

impl Webhooks {
    /// Registers webhooks, each by its name and more fields, and waits until they are called.
    async fn start(config: Config, webhooks: &[(&str, Value)]) -> Webhooks {
        let calls = Arc::new(Mutex::new(Vec::new()));
        let seen = calls.clone();
        let router = Router::new().fallback(async move |uri: Uri, body: Bytes| {
            seen.lock().push(uri.to_string());
            let review: Value = serde_json::from_slice(&body).unwrap();
            let name = if review["request"]["name"] == "probe" { "" } else { &uri.path()[1..] };
            answer(name, review).await.to_string()
        });
        let (address, authority) = program::start(&["127.0.0.1"], router).await;
        let webhooks = webhooks.iter().map(|(name, more)| {
            let mut webhook = json!({
                "name": format!("{name}.example.com"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
                "clientConfig": { "url": format!("https://{address}/{name}"), "caBundle": authority },
                "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"] }],
            });
            webhook.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            webhook
        });
        let configuration = json!({ "metadata": { "name": "a" }, "webhooks": webhooks.collect::<Value>() });
        let server = Server::with_config(config).await;
        server
            .post("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations", configuration)
            .await
            .good();
        while calls.lock().is_empty() {
            server
                .post(&format!("{MAPS}?dryRun=All"), json!({ "metadata": { "name": "probe" } }))
                .await
                .good();
        }
        Webhooks { server, calls }
    }

    /// Tries to create a ConfigMap; returns the calls that it caused too.
    async fn create(&self, query: &str, data: Value) -> (Reply, Vec<String>) {
        self.calls.lock().clear();
        let object = json!({ "metadata": { "name": "a" }, "data": data });
        (self.server.post(&format!("{MAPS}?dryRun=All&{query}"), object).await, self.calls.lock().clone())
    }
}

#[tokio::test]
async fn a_webhook_is_told_the_time_that_is_left() {
    let webhooks = Webhooks::start(Config::default(), &[("looks", json!({ "timeoutSeconds": 30 }))]).await;
    assert_eq!(webhooks.create("", json!({})).await.1, ["/looks?timeout=30s"]);
    let (_, calls) = webhooks.create("timeout=9s", json!({})).await;
    let seconds: u8 = calls[0].trim_start_matches("/looks?timeout=").trim_end_matches('s').parse().unwrap();
    assert!((1..=9).contains(&seconds), "{calls:?}");
}

#[tokio::test]
async fn a_request_ends_at_its_own_timeout_or_the_servers() {
    // Without either timeout the webhook's own would end the request, with another error.
    for (query, servers, least) in [("timeout=100ms", None, 100), ("timeout=1h", Some(4), 4000)] {
        let mut config = Config::default();
        config.request_timeout = servers.map(Duration::from_secs);
        let webhooks = Webhooks::start(config, &[("hangs", json!({ "timeoutSeconds": 30 }))]).await;
        let began = std::time::Instant::now();
        let (reply, _) = webhooks.create(query, json!({})).await;
        assert_eq!(
            reply.bad(),
            (504, "Timeout", "Timeout: request did not complete within the allotted timeout")
        );
        assert_eq!(reply.headers["content-type"], "text/plain; charset=utf-8");
        assert!(began.elapsed() >= Duration::from_millis(least), "{query}: {:?}", began.elapsed());
    }
}

#[tokio::test]
async fn a_webhook_is_reinvoked_if_it_asks_and_a_later_one_changes_the_object() {
    let again = json!({ "reinvocationPolicy": "IfNeeded" });
    let all = [("before", again.clone()), ("once", json!({})), ("adds", again.clone()), ("after", again)];
    let webhooks = Webhooks::start(Config::default(), &all).await;
    let names = |calls: Vec<String>| calls.concat().replace("?timeout=10s", "");
    let (reply, calls) = webhooks.create("", json!({ "a": "b" })).await;
    assert_eq!(
        (names(calls).as_str(), &reply.good()["data"]["adds"]),
        ("/before/once/adds/after/before", &json!("yes"))
    );
    // A patch that changes nothing needs no second round.
    assert_eq!(names(webhooks.create("", json!({ "adds": "yes" })).await.1), "/before/once/adds/after");
}

#[tokio::test]
async fn only_a_v1beta1_response_may_omit_its_patch_type() {
    let webhooks = Webhooks::start(Config::default(), &[("untyped", json!({}))]).await;
    let message = "Internal error occurred: failed calling webhook \"untyped.example.com\": received invalid webhook \
                   response: webhook returned response.patch but not response.patchType";
    assert_eq!(webhooks.create("", json!({ "a": "b" })).await.0.bad(), (500, "InternalError", message));
    let old = json!({ "admissionReviewVersions": ["v1beta1", "v1"] });
    let webhooks = Webhooks::start(Config::default(), &[("untyped", old)]).await;
    assert_eq!(webhooks.create("", json!({ "a": "b" })).await.0.good()["data"]["untyped"], "yes");
}

#[tokio::test]
async fn a_denial_keeps_its_reason_and_its_warnings() {
    let webhooks = Webhooks::start(Config::default(), &[("denies", json!({}))]).await;
    let (reply, _) = webhooks.create("", json!({})).await;
    assert_eq!(
        reply.bad(),
        (422, "Conflict", "admission webhook \"denies.example.com\" denied the request: Conflict")
    );
    assert_eq!(super::warnings(&reply), ["299 - \"über\""]);
}
