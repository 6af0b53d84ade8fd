//! Bound tokens, their requests and reviews, and the legacy tokens of Secrets.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};
use skiff_apiserver::object;
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use skiff_test_support::wait::expect_eq;

use super::{API, assert_rejected, review, start, whoami};
use crate::client::{Reply, Server, text};
use crate::node::eventually;

const DEFAULT: &str = "/api/v1/namespaces/default";
const ROBOT: &str = "/api/v1/namespaces/default/serviceaccounts/robot";
const INVALIDATED: &str = "service account token has been invalidated";

async fn create_robot(server: &Server) -> Value {
    let account = json!({ "metadata": { "name": "robot" } });
    server.post(&format!("{DEFAULT}/serviceaccounts"), account).await.good()
}

fn pod() -> Value {
    let spec = json!({ "serviceAccountName": "robot", "nodeName": "x", "containers": [{ "name": "c", "image": "i" }] });
    json!({ "metadata": { "name": "x" }, "spec": spec })
}

async fn request(server: &Server, spec: Value) -> Reply {
    server.post(&format!("{ROBOT}/token"), json!({ "spec": spec })).await
}

async fn token(server: &Server, spec: Value) -> String {
    text(&request(server, spec).await.good(), "/status/token").to_owned()
}

fn bound_to(kind: &str) -> Value {
    json!({ "boundObjectRef": { "apiVersion": "v1", "kind": kind, "name": "x" } })
}

fn claims(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

/// Gives a stored object a deletionTimestamp so many seconds in the past.
async fn age(server: &Server, key: &str, seconds: i64) {
    let key = bytes::Bytes::from(format!("/registry/{key}"));
    let found = server.store.range(RangeRequest { key: key.clone(), ..Default::default() }).await.unwrap();
    let mut stored: Value = serde_json::from_slice(&found.kvs[0].value).unwrap();
    stored["metadata"]["deletionTimestamp"] = object::timestamp(object::now() - seconds).into();
    server
        .store
        .put(PutRequest { key, value: stored.to_string().into(), ..Default::default() })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_bound_token_ends_a_minute_after_its_objects_deletion_timestamp() {
    let server = start(&[]).await;
    create_robot(&server).await;
    let named = json!({ "metadata": { "name": "x" } });
    for (kind, path, key, object) in [
        ("Node", "/api/v1/nodes".to_owned(), "minions/x", named.clone()),
        ("Secret", format!("{DEFAULT}/secrets"), "secrets/default/x", named),
        ("Pod", format!("{DEFAULT}/pods"), "pods/default/x", pod()),
    ] {
        let delete =
            async || server.delete(&format!("{path}/x"), json!({ "gracePeriodSeconds": 0 })).await.good();
        server.post(&path, object.clone()).await.good();
        let first = token(&server, bound_to(kind)).await;
        assert!(whoami(&server, &first).await.is_some(), "{kind}");
        delete().await;
        assert_rejected(&server, &first, INVALIDATED).await;
        server.post(&path, object).await.good();
        assert_rejected(&server, &first, INVALIDATED).await;

        let second = token(&server, bound_to(kind)).await;
        age(&server, key, 0).await;
        assert!(whoami(&server, &second).await.is_some(), "{kind} within the leeway");
        age(&server, key, 61).await;
        assert_rejected(&server, &second, INVALIDATED).await;
    }
    let unbound = token(&server, json!({})).await;
    assert!(whoami(&server, &unbound).await.is_some());
    age(&server, "serviceaccounts/default/robot", 61).await;
    assert_rejected(&server, &unbound, INVALIDATED).await;
}

#[tokio::test]
async fn a_pods_token_names_its_node_and_outlives_it() {
    let server = start(&[]).await;
    let account = create_robot(&server).await;
    let node = server.post("/api/v1/nodes", json!({ "metadata": { "name": "x" } })).await.good();
    let pod = server.post(&format!("{DEFAULT}/pods"), pod()).await.good();
    let token = token(&server, bound_to("Pod")).await;
    server.delete("/api/v1/nodes/x", json!({})).await.good();
    let expected = json!({
        "username": "system:serviceaccount:default:robot",
        "uid": account["metadata"]["uid"],
        "groups": ["system:serviceaccounts", "system:serviceaccounts:default", "system:authenticated"],
        "extra": {
            "authentication.kubernetes.io/credential-id": [format!("JTI={}", text(&claims(&token), "/jti"))],
            "authentication.kubernetes.io/node-name": ["x"],
            "authentication.kubernetes.io/node-uid": [node["metadata"]["uid"]],
            "authentication.kubernetes.io/pod-name": ["x"],
            "authentication.kubernetes.io/pod-uid": [pod["metadata"]["uid"]],
        },
    });
    assert_eq!(whoami(&server, &token).await, Some(expected));
}

#[tokio::test]
async fn a_review_answers_the_audiences_that_the_token_has() {
    let server = start(&[]).await;
    create_robot(&server).await;
    let vault = token(&server, json!({ "audiences": ["vault", "other"] })).await;
    assert_eq!(review(&server, &vault, &["db", "vault"]).await["audiences"], json!(["vault"]));
    assert!(review(&server, &vault, &["db"]).await["authenticated"].is_null());
    assert_rejected(&server, &vault, "is invalid for the target audiences").await;
    assert_eq!(review(&server, &token(&server, json!({})).await, &[]).await["audiences"], json!([API]));
    assert_eq!(review(&server, "wrong", &[]).await, json!({ "user": {}, "error": "invalid bearer token" }));
    let empty = server.post("/apis/authentication.k8s.io/v1/tokenreviews", json!({ "spec": {} })).await;
    assert_eq!(empty.bad().0, 400);

    let (header, rest) = vault.split_once('.').unwrap();
    let mut forged = claims(&vault);
    forged["aud"] = json!([API]);
    let forged = URL_SAFE_NO_PAD.encode(forged.to_string());
    let signature = rest.split_once('.').unwrap().1;
    assert_rejected(&server, &format!("{header}.{forged}.{signature}"), "invalid signature").await;
    let unsigned = URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#);
    assert_rejected(&server, &format!("{unsigned}.{forged}."), "invalid signature").await;
}

#[tokio::test]
async fn a_token_request_is_validated() {
    let server = start(&[]).await;
    create_robot(&server).await;
    server.post("/api/v1/nodes", json!({ "metadata": { "name": "x" } })).await.good();
    let bound = |reference: Value| json!({ "spec": { "boundObjectRef": reference } });
    for (body, code, message) in [
        (json!({ "spec": { "expirationSeconds": 599 } }), 422, "less than 10 minutes"),
        (json!({ "spec": { "expirationSeconds": (1_i64 << 32) + 1 } }), 422, "larger than 2^32 seconds"),
        (json!({ "metadata": { "name": "other" }, "spec": {} }), 422, "must match the service account name"),
        (json!({ "metadata": { "uid": "other" }, "spec": {} }), 409, "the UID of the service account"),
        (
            bound(json!({ "apiVersion": "apps/v1", "kind": "Pod", "name": "x" })),
            400,
            "type apps/v1, Kind=Pod",
        ),
        (bound(json!({ "apiVersion": "v1", "kind": "Pod", "name": "x" })), 404, "not found"),
        (bound(json!({ "apiVersion": "v1", "kind": "Node", "name": "x", "uid": "1" })), 409, "UID in record"),
    ] {
        let reply = server.post(&format!("{ROBOT}/token"), body).await;
        assert!(reply.bad().0 == code && reply.bad().2.contains(message), "{message}: {reply:?}");
    }
}

#[tokio::test]
async fn flags_set_issuer_audiences_and_lifetimes() {
    let lifetime =
        |token: &str| claims(token)["exp"].as_i64().unwrap() - claims(token)["iat"].as_i64().unwrap();
    let injected = |audiences: &[&str]| json!({ "expirationSeconds": 3607, "audiences": audiences, "boundObjectRef": bound_to("Pod")["boundObjectRef"] });
    let ten_years = json!({ "expirationSeconds": 315_360_000 });
    let usual = start(&[]).await;
    let strict = start(&[
        "service-account-issuer=https://new.example",
        "service-account-issuer=https://old.example",
        "service-account-jwks-uri=https://keys.example/jwks",
        "api-audiences=a,b",
        "service-account-max-token-expiration=2h",
        "service-account-extend-token-expiration=false",
    ])
    .await;
    for server in [&usual, &strict] {
        create_robot(server).await;
        server.post(&format!("{DEFAULT}/pods"), pod()).await.good();
    }
    assert_eq!(lifetime(&token(&usual, ten_years.clone()).await), 315_360_000);
    assert_eq!(lifetime(&token(&usual, injected(&["vault"])).await), 3607);
    let extended = request(&usual, injected(&[])).await.good();
    let made = text(&extended, "/status/token");
    assert_eq!(lifetime(made), 365 * 24 * 3600);
    let told = object::time(&extended, "status.expirationTimestamp");
    assert_eq!(told, claims(made)["kubernetes.io"]["warnafter"].as_i64(), "the kubelet renews it in time");

    assert_eq!(lifetime(&token(&strict, injected(&[])).await), 3607);
    let shortened = request(&strict, ten_years).await;
    assert!(shortened.headers["warning"].to_str().unwrap().contains("shortened to 7200 seconds"));
    let made = text(&shortened.body, "/status/token");
    assert_eq!((lifetime(made), &claims(made)["iss"]), (7200, &json!("https://new.example")));
    assert_eq!(review(&strict, made, &[]).await["audiences"], json!(["a", "b"]));
    let discovery = strict.get("/.well-known/openid-configuration").await.good();
    assert_eq!(discovery["issuer"], "https://new.example");
    assert_eq!(discovery["jwks_uri"], "https://keys.example/jwks");
}

/// Creates a token Secret; answers its path.
async fn create_token_secret(server: &Server, name: &str, account: &str) -> String {
    let metadata = json!({ "name": name, "annotations": { "kubernetes.io/service-account.name": account } });
    let secret = json!({ "metadata": metadata, "type": "kubernetes.io/service-account-token" });
    server.post(&format!("{DEFAULT}/secrets"), secret).await.good();
    format!("{DEFAULT}/secrets/{name}")
}

fn data(secret: &Value, key: &str) -> Option<String> {
    String::from_utf8(STANDARD.decode(secret["data"][key].as_str()?).unwrap()).ok()
}

async fn token_of(server: &Server, secret: &str) -> String {
    eventually("the Secret has a token", async || {
        let secret = server.get(secret).await.good();
        data(&secret, "token").ok_or_else(|| secret.to_string())
    })
    .await
}

#[tokio::test]
async fn a_token_secret_is_filled_and_its_token_ends_with_it() {
    let server = start(&[]).await;
    let account = create_robot(&server).await;
    let path = create_token_secret(&server, "s", "robot").await;
    let token = token_of(&server, &path).await;
    assert_eq!(whoami(&server, &token).await.unwrap()["username"], "system:serviceaccount:default:robot");
    assert!(review(&server, &token, &["vault"]).await["authenticated"].is_null());
    let secret = server.get(&path).await.good();
    assert_eq!(data(&secret, "namespace").unwrap(), "default");
    assert_eq!(data(&secret, "ca.crt").unwrap(), "the authorities");
    assert_eq!(
        secret["metadata"]["annotations"]["kubernetes.io/service-account.uid"],
        account["metadata"]["uid"]
    );
    assert!(secret["metadata"]["labels"]["kubernetes.io/legacy-token-last-used"].is_string(), "{secret}");

    let label = r#"{"metadata":{"labels":{"kubernetes.io/legacy-token-invalid-since":"2026-01-01"}}}"#;
    server.patch(&path, "merge-patch+json", label).await.good();
    assert_rejected(&server, &token, "marked invalid").await;
    server.patch(ROBOT, "merge-patch+json", r#"{"secrets":[{"name":"s"},{"name":"other"}]}"#).await.good();
    server.delete(&path, json!({})).await.good();
    assert_rejected(&server, &token, INVALIDATED).await;
    eventually("only the other Secret is listed", async || {
        expect_eq(&server.get(ROBOT).await.good()["secrets"], &json!([{ "name": "other" }]))
    })
    .await;

    let second = token_of(&server, &create_token_secret(&server, "s", "robot").await).await;
    assert_rejected(&server, &token, INVALIDATED).await;
    let orphan = create_token_secret(&server, "orphan", "nobody").await;
    server.delete(ROBOT, json!({})).await.good();
    assert_rejected(&server, &second, INVALIDATED).await;
    for path in [path, orphan] {
        eventually("the Secret is gone", async || server.get(&path).await.with_code(404)).await;
    }
}

#[tokio::test]
async fn without_lookup_a_legacy_token_outlives_its_secret() {
    let server = start(&["service-account-lookup=false"]).await;
    create_robot(&server).await;
    let path = create_token_secret(&server, "s", "robot").await;
    let token = token_of(&server, &path).await;
    server.delete(&path, json!({})).await.good();
    assert!(whoami(&server, &token).await.is_some());
}
