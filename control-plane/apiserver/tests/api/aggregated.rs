//! APIs that other programs serve below the server's address.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get};
use bytes::Bytes;
use futures::StreamExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use skiff_kube::Client;
use skiff_test_support::wait::expect_that;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::{Reply, Server, text};
use crate::node::eventually;
use crate::program;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const API: &str = "/apis/extra.example.com/v1";
const THINGS: &str = "/apis/extra.example.com/v1/namespaces/default/things";

fn json_of(value: &Value) -> Response {
    ([("content-type", "application/json")], value.to_string()).into_response()
}

/// A program that has things, and tells who it was asked by.
fn extension(things: Arc<AtomicUsize>, delete_verb: &str) -> Router {
    let described = json!({ "kind": "APIResourceList", "groupVersion": "extra.example.com/v1", "resources": [{
        "name": "things", "singularName": "thing", "namespaced": true, "kind": "Thing",
        "verbs": [delete_verb, "get", "list", "watch"],
    }] });
    let documents = json!({ "paths": { "apis/extra.example.com/v1": {
        "serverRelativeURL": "/openapi/v3/apis/extra.example.com/v1?hash=1"
    } } });
    let (left, at_once) = (things.clone(), delete_verb == "deletecollection");
    let one = async move |method: Method, headers: HeaderMap, body: String| {
        if method == Method::DELETE {
            left.fetch_sub(1, Ordering::Relaxed);
        }
        json_of(&json!({ "type": headers["content-type"].to_str().unwrap(), "body": body }))
    };
    let list = async move |request: Request| {
        if request.uri().query().is_some_and(|query| query.contains("watch")) {
            let event = json!({ "type": "ADDED", "object": { "metadata": { "name": "a" } } });
            let first = futures::stream::iter([Ok::<_, std::io::Error>(Bytes::from(format!("{event}\n")))]);
            return Body::from_stream(first.chain(futures::stream::pending())).into_response();
        }
        if at_once && request.method() == Method::DELETE {
            things.store(0, Ordering::Relaxed);
        }
        let header =
            |name: &str| request.headers().get(name).map(|value| value.to_str().expect("text").to_owned());
        let items = vec![json!({ "metadata": { "name": "a" } }); things.load(Ordering::Relaxed)];
        let asked = json!([header("x-remote-user"), header("x-remote-group"), header("authorization")]);
        json_of(&json!({ "kind": "ThingList", "items": items, "asked": asked }))
    };
    let echo = async |mut request: Request| {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>().expect("another protocol is wanted");
        tokio::spawn(async move {
            let (mut read, mut write) = tokio::io::split(TokioIo::new(upgrade.await.expect("it is spoken")));
            tokio::io::copy(&mut read, &mut write).await
        });
        (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade"), ("upgrade", "echo")])
    };
    Router::new()
        .route(API, get(async move || json_of(&described)))
        .route(&format!("{API}/moved"), get(async || (StatusCode::FOUND, [("location", THINGS)])))
        .route("/openapi/v3", get(async move || json_of(&documents)))
        .route("/apis/extra.example.com/v1/namespaces/{namespace}/things", any(list))
        .route("/apis/extra.example.com/v1/namespaces/{namespace}/things/a", any(one))
        .route("/apis/extra.example.com/v1/namespaces/{namespace}/things/a/echo", any(echo))
}

/// A server that has `things` behind it, checked by `authority` where there is one.
async fn behind(things: usize, is_checked: bool, delete_verb: &str) -> (Server, Arc<AtomicUsize>) {
    let things = Arc::new(AtomicUsize::new(things));
    (in_front_of(extension(things.clone(), delete_verb), is_checked).await, things)
}

async fn in_front_of(extension: Router, is_checked: bool) -> Server {
    let (address, authority) = program::start(&["extra.default.svc"], extension).await;
    let server = Server::start().await;
    server.run();
    let service = json!({
        "metadata": { "name": "extra" },
        "spec": { "type": "ExternalName", "externalName": "localhost", "ports": [{ "port": address.port() }] },
    });
    server.post("/api/v1/namespaces/default/services", service).await.good();
    register(
        &server,
        address.port(),
        if is_checked { json!({ "caBundle": authority }) } else { json!({ "insecureSkipTLSVerify": true }) },
    )
    .await
    .good();
    until(&server, API, |reply| reply.code == 200).await;
    server
}

async fn register(server: &Server, port: u16, more: Value) -> Reply {
    let mut service = json!({ "metadata": { "name": "v1.extra.example.com" }, "spec": {
        "group": "extra.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100,
        "service": { "namespace": "default", "name": "extra", "port": port },
    } });
    service["spec"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    server.post(SERVICES, service).await
}

/// Asks until the answer is as it should become.
async fn until(server: &Server, path: &str, wanted: impl Fn(&Reply) -> bool) -> Reply {
    eventually(&format!("{path} gives what is wanted"), async || expect_that(server.get(path).await, &wanted))
        .await
}

#[tokio::test]
async fn what_another_program_serves_is_found_here() {
    let (server, _) = behind(2, true, "delete").await;
    let list = server.get(THINGS).await.good();
    assert_eq!(list["items"].as_array().unwrap().len(), 2);
    assert_eq!(list["asked"], json!(["system:admin", "system:masters", null]));
    let told = server.client().ask(THINGS).await.unwrap();
    assert_eq!(told["asked"][0], "system:kube-controller-manager");
    let patch = skiff_kube::Request {
        method: Method::PATCH,
        path: format!("{THINGS}/a"),
        content_type: "application/merge-patch+json",
        body: b"{}".into(),
    };
    let echoed: Value = serde_json::from_slice(&server.client().send(patch).await.unwrap()).unwrap();
    assert_eq!(echoed, json!({ "type": "application/merge-patch+json", "body": "{}" }));
    let mut pieces = server.client().watch(format!("{THINGS}?watch=true")).await.unwrap();
    assert!(String::from_utf8_lossy(&pieces.next().await.unwrap().unwrap()).contains("ADDED"));

    let jane = server.call("GET", THINGS, &["x-test-certificate: jane"], Bytes::new()).await;
    let why = "things.extra.example.com is forbidden: User \"system:jane\" cannot list resource \"things\" in API \
               group \"extra.example.com\" in the namespace \"default\"";
    assert_eq!(jane.bad(), (403, "Forbidden", why));

    let group = server.get("/apis/extra.example.com").await.good();
    assert_eq!(text(&group, "/preferredVersion/groupVersion"), "extra.example.com/v1");
    let accept = "accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let all = server.call("GET", "/apis", &["x-test-certificate: admin", accept], Bytes::new()).await.good();
    let last = all["items"].as_array().unwrap().last().unwrap();
    assert_eq!(text(last, "/versions/0/resources/0/responseKind/kind"), "Thing");
    let documents = server.get("/openapi/v3").await.good();
    let document = &documents["paths"]["apis/extra.example.com/v1"]["serverRelativeURL"];
    assert_eq!(document, "/openapi/v3/apis/extra.example.com/v1?hash=1");

    let mut events = server.watch(&format!("{THINGS}?watch=1")).await;
    assert_eq!(
        events.told().await,
        ("ADDED".to_owned(), "a".to_owned()),
        "an answer without an end comes in pieces"
    );
}

#[tokio::test]
async fn programs_know_the_proxy_and_are_known() {
    let server = Server::start().await;
    server.run();
    let map = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let map = until(&server, map, |reply| reply.code == 200).await.good();
    assert_eq!(map["data"]["requestheader-allowed-names"], "[\"system:auth-proxy\"]");
    assert_eq!(map["data"]["client-ca-file"], "the authorities of clients");
    let has = |reply: &Reply| reply.body["status"]["conditions"][0]["reason"].is_string();
    let own = until(&server, &format!("{SERVICES}/v1.apps"), has).await.good();
    assert_eq!(text(&own, "/status/conditions/0/reason"), "Local");
    let core = until(&server, &format!("{SERVICES}/v1."), has).await.good();
    assert_eq!(text(&core, "/status/conditions/0/reason"), "Local");

    // Nobody is there to answer for this one.
    register(&server, 443, json!({})).await.good();
    let told = until(&server, &format!("{SERVICES}/v1.extra.example.com"), has).await.good();
    assert_eq!(text(&told, "/status/conditions/0/reason"), "ServiceNotFound");
    until(&server, THINGS, |reply| reply.code == 503).await;

    let mut wrong = told.clone();
    wrong["metadata"] = json!({ "name": "v2.extra.example.com" });
    wrong["spec"]["insecureSkipTLSVerify"] = true.into();
    wrong["spec"]["caBundle"] = "eA==".into();
    let refused = server.post(SERVICES, wrong).await;
    let (code, _, message) = refused.bad();
    assert!(code == 422 && message.contains("metadata.name") && message.contains("caBundle"), "{message}");
}

#[tokio::test]
async fn a_namespace_is_emptied_of_what_others_keep_in_it() {
    for verb in ["deletecollection", "delete"] {
        let (server, things) = behind(3, false, verb).await;
        server.post("/api/v1/namespaces", json!({ "metadata": { "name": "spare" } })).await.good();
        server.delete("/api/v1/namespaces/spare", json!({})).await.good();
        until(&server, "/api/v1/namespaces/spare", |reply| reply.code == 404).await;
        assert_eq!(things.load(Ordering::Relaxed), 0);
    }
}

#[tokio::test]
async fn a_namespace_waits_for_an_api_that_has_never_answered_unless_it_serves_metrics() {
    let (server, path) = (Server::start().await, "/api/v1/namespaces/spare");
    server.run();
    let mut metrics = register(&server, 443, json!({})).await.good();
    metrics["metadata"] = json!({ "name": "v1.external.metrics.k8s.io" });
    metrics["spec"]["group"] = json!("external.metrics.k8s.io");
    server.post(SERVICES, metrics).await.good();
    until(&server, "/apis/external.metrics.k8s.io", |reply| reply.code == 200).await;
    server.post("/api/v1/namespaces", json!({ "metadata": { "name": "spare" } })).await.good();
    server.delete(path, json!({})).await.good();
    until(&server, path, |reply| {
        reply.body["status"].to_string().contains("1 failing: extra.example.com/v1")
    })
    .await;
    server.delete(&format!("{SERVICES}/v1.extra.example.com"), json!({})).await.good();
    until(&server, path, |reply| reply.code == 404).await;
}

#[tokio::test]
async fn other_protocols_pass_through() {
    let (server, _) = behind(1, true, "delete").await;
    let mut stream = server.connect().await;
    let request = format!(
        "GET {THINGS}/a/echo HTTP/1.1\r\nhost: test\r\nx-test-certificate: admin\r\nconnection: upgrade\r\n\
         upgrade: echo\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101 "), "{}", String::from_utf8_lossy(&head));
    stream.write_all(b"hello").await.unwrap();
    let mut said = [0; 5];
    stream.read_exact(&mut said).await.unwrap();
    assert_eq!(&said, b"hello");
}

#[tokio::test]
async fn a_redirect_is_not_passed_on() {
    let (server, _) = behind(0, true, "delete").await;
    let reply = server.get(&format!("{API}/moved")).await;
    assert_eq!((reply.code, reply.headers.get("location")), (502, None));
}

#[tokio::test]
async fn a_backend_may_have_only_aggregated_discovery() {
    let versions = json!([{ "version": "v1", "resources": [{ "resource": "things" }] }]);
    let list = json!({ "items": [{ "metadata": { "name": "extra.example.com" }, "versions": versions }] });
    let extension =
        Router::new().route(API, get(async || ())).route("/apis", get(async move || json_of(&list)));
    let server = in_front_of(extension, true).await;
    let accept = "accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let all = server.call("GET", "/apis", &["x-test-certificate: admin", accept], Bytes::new()).await.good();
    assert_eq!(
        text(all["items"].as_array().unwrap().last().unwrap(), "/versions/0/resources/0/resource"),
        "things"
    );
}

#[tokio::test]
async fn discovery_is_in_the_order_of_priorities() {
    let server = Server::start().await;
    server.run();
    let mut other = register(&server, 443, json!({})).await.good();
    other["metadata"] = json!({ "name": "v2.extra.example.com" });
    other["spec"]["version"] = json!("v2");
    other["spec"]["groupPriorityMinimum"] = json!(20_000);
    server.post(SERVICES, other).await.good();
    until(&server, "/apis/extra.example.com", |reply| reply.body["versions"][1].is_object()).await;
    let all = server.get("/apis").await.good();
    assert_eq!(text(&all, "/groups/1/preferredVersion/groupVersion"), "extra.example.com/v2");
}
