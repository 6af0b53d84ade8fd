//! Other programs that are asked: about writes, and to convert objects.

use axum::Router;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::client::Server;
use crate::program;

const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// A program that answers reviews over HTTPS, and nonsense where `answer` has nothing; answers its URL and authority.
pub(crate) async fn program(answer: fn(&Value) -> Value) -> (String, String) {
    let reviews = Router::new().fallback(async move |body: Bytes| {
        let review: Value = serde_json::from_slice(&body).expect("a review");
        let mut response = answer(&review["request"]);
        if response.is_null() {
            return json!(["nonsense"]).to_string();
        }
        response["uid"] = review["request"]["uid"].clone();
        json!({ "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response })
            .to_string()
    });
    let (address, authority) = program::start(&["127.0.0.1"], reviews).await;
    (format!("https://{address}/review"), authority)
}

pub(crate) async fn register(
    server: &Server,
    kind: &str,
    url: &str,
    authority: &str,
    more: Value,
) -> crate::client::Reply {
    let mut webhook = json!({
        "name": "maps.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": { "url": url, "caBundle": authority },
        "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"] }],
        "matchConditions": [{ "name": "not-mine", "expression": "object.metadata.name != 'mine'" }],
    });
    webhook.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let configuration = json!({ "metadata": { "name": kind }, "webhooks": [webhook] });
    server.post(&format!("{REGISTRATION}/{kind}webhookconfigurations"), configuration).await
}

/// Has a webhook without a Service judge the deletions of the objects with a name; `path` is one of them.
pub(crate) async fn block_deletion(server: &Server, name: &str, path: &str) {
    let dead = json!({
        "clientConfig": { "service": { "namespace": "default", "name": "missing" } },
        "rules": [{ "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["DELETE"], "resources": ["*"] }],
        "matchConditions": [{ "name": "named", "expression": format!("request.name == '{name}'") }],
    });
    register(server, "validating", "", "", dead).await.good();
    while server.delete(path, json!({ "dryRun": ["All"] })).await.code != 500 {}
}

async fn map(server: &Server, name: &str) -> crate::client::Reply {
    server.post(MAPS, json!({ "metadata": { "name": name }, "data": { "from": "client" } })).await
}

#[tokio::test]
async fn a_webhook_changes_objects() {
    let (url, authority) = program(|request| {
        assert_eq!((&request["operation"], &request["object"]["data"]["from"]), (&json!("CREATE"), &json!("client")));
        let patch = r#"[{"op":"add","path":"/data/added","value":"yes"}]"#;
        json!({ "allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch), "warnings": ["changed"] })
    })
    .await;
    let server = Server::start().await;
    register(&server, "mutating", &url, &authority, json!({})).await.good();
    for number in 0.. {
        let made = map(&server, &format!("m{number}")).await.good();
        if made["data"]["added"] == "yes" {
            break;
        }
    }
    assert_eq!(
        map(&server, "mine").await.good()["data"],
        json!({ "from": "client" }),
        "it is not asked about this one"
    );
}

#[tokio::test]
async fn a_webhook_refuses_writes() {
    let (url, authority) =
        program(|_| json!({ "allowed": false, "status": { "code": 403, "message": "not today" } })).await;
    let server = Server::start().await;
    register(&server, "validating", &url, &authority, json!({})).await.good();
    for number in 0.. {
        let reply = map(&server, &format!("m{number}")).await;
        if reply.code >= 400 {
            let why = "admission webhook \"maps.example.com\" denied the request: not today";
            assert_eq!(reply.bad(), (403, "Forbidden", why));
            break;
        }
    }
    map(&server, "mine").await.good();
}

#[tokio::test]
async fn who_cannot_be_asked_stops_writes_or_not() {
    let server = Server::start().await;
    let gone = "https://127.0.0.1:1/review";
    register(&server, "mutating", gone, "", json!({ "failurePolicy": "Ignore" })).await.good();
    register(&server, "validating", gone, "", json!({ "failurePolicy": "Fail" })).await.good();
    for number in 0.. {
        let reply = map(&server, &format!("m{number}")).await;
        if reply.code >= 400 {
            let (code, _, message) = reply.bad();
            assert_eq!(code, 500);
            assert!(message.contains("failed calling webhook \"maps.example.com\""), "{message}");
            break;
        }
    }
    let plain =
        register(&server, "validating", "http://127.0.0.1/", "", json!({ "sideEffects": "Some" })).await;
    let message = plain.bad().2.to_owned();
    assert!(message.contains("clientConfig.url") && message.contains("sideEffects"), "{message}");
}
