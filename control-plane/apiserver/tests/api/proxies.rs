//! The pod, service and node proxies, and webhooks behind a Service, by way of a stand-in node.

use std::net::SocketAddr;

use axum::Router;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Html;
use axum::routing::get;
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use serde_json::{Map, Value, json};
use skiff_test_support::wait::expect_that;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::client::Server;
use crate::limits::store;
use crate::node::{ADMIN, Node, POD_IP, PODS, eventually};
use crate::program;

const SERVICES: &str = "/api/v1/namespaces/default/services";

/// Reports each request; has a page, a redirect and an echo protocol.
fn application() -> Router {
    let report = async |request: Request| {
        let (parts, body) = request.into_parts();
        let header = |(name, value): (&hyper::header::HeaderName, &hyper::header::HeaderValue)| {
            (name.to_string(), value.to_str().unwrap().into())
        };
        let headers: Map<String, Value> = parts.headers.iter().map(header).collect();
        let length = body.collect().await.unwrap().to_bytes().len();
        let report = json!({ "request": format!("{} {}", parts.method, parts.uri), "headers": headers, "length": length });
        ([("access-control-allow-origin", "*")], report.to_string())
    };
    let echo = async |request: Request| {
        tokio::spawn(async move {
            let (mut read, mut write) =
                tokio::io::split(TokioIo::new(hyper::upgrade::on(request).await.unwrap()));
            tokio::io::copy(&mut read, &mut write).await
        });
        (StatusCode::SWITCHING_PROTOCOLS, [("connection", "upgrade"), ("upgrade", "echo")])
    };
    Router::new()
        .route("/page", get(async || Html("<a href=\"/rewriteme\">test</a>")))
        .route(
            "/moved",
            get(async || (StatusCode::FOUND, [("location", format!("http://{POD_IP}:8080/page"))])),
        )
        .route("/echo", get(echo))
        .fallback(report)
}

/// Runs the application at an address of the node.
async fn listen(node: &Node, address: &str) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node.routes.lock().insert(address.parse().unwrap(), listener.local_addr().unwrap());
    tokio::spawn(async move { axum::serve(listener, application()).await });
}

/// The Service `name`, whose port `web` (443) leads to an address that claims to be of the pod `p` on `n1`.
async fn service(server: &Server, name: &str, address: SocketAddr) {
    let spec = json!({ "ports": [{ "name": "web", "port": 443 }] });
    server.post(SERVICES, json!({ "metadata": { "name": name }, "spec": spec })).await.good();
    let slice = json!({
        "kind": "EndpointSlice", "apiVersion": "discovery.k8s.io/v1",
        "metadata": { "name": name, "namespace": "default", "labels": { "kubernetes.io/service-name": name } },
        "addressType": "IPv4",
        "ports": [{ "name": "web", "port": address.port() }],
        "endpoints": [{
            "addresses": [address.ip().to_string()], "nodeName": "n1",
            "targetRef": { "kind": "Pod", "namespace": "default", "name": "p" },
        }],
    });
    // Validation refuses a loopback address, which is all that a test can listen on.
    store(server, &format!("endpointslices/default/{name}"), slice.to_string()).await;
}

#[tokio::test]
async fn a_pod_is_proxied_without_the_clients_credentials() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    listen(&node, &format!("{POD_IP}:8080")).await;
    let proxy = format!("{PODS}/p/proxy");
    let headers = [
        ADMIN,
        "impersonate-user: a",
        "impersonate-group: system:masters",
        "x-remote-user: b",
        "x-own: kept",
    ];
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
        let reply = server.call(method, &format!("{proxy}/a%2Fb/?dryRun=x"), &headers, Bytes::new()).await;
        assert!(!reply.headers.contains_key("access-control-allow-origin"));
        let seen = reply.good();
        assert_eq!(seen["request"], format!("{method} /a%2Fb/?dryRun=x"));
        assert_eq!(seen["headers"]["x-forwarded-uri"], format!("{proxy}/a%2Fb/"));
        let text = seen["headers"].to_string();
        assert!(
            text.contains("kept") && !text.contains("impersonate") && !text.contains("x-remote"),
            "{text}"
        );
    }
    let upload = server.call("POST", &proxy, &[ADMIN], vec![0; 5 << 20].into()).await.good();
    assert_eq!((&upload["request"], &upload["length"]), (&json!("POST /"), &json!(5 << 20)));

    let root = server.get(&format!("{proxy}?a=b")).await;
    assert_eq!((root.code, root.headers["location"].to_str().unwrap()), (301, &*format!("{proxy}/?a=b")));
    assert_eq!(server.get(&format!("{proxy}/moved")).await.headers["location"], format!("{proxy}/page"));
    let page = server.get(&format!("{PODS}/http:p:8080/proxy/page")).await.good();
    assert_eq!(page, format!("<a href=\"{PODS}/http:p:8080/proxy/rewriteme\">test</a>"));

    let mut stream =
        server.begin("GET", &format!("{proxy}/echo"), &[ADMIN, "connection: upgrade", "upgrade: echo"]).await;
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    stream.write_u8(42).await.unwrap();
    assert_eq!(stream.read_u8().await.unwrap(), 42);
}

#[tokio::test]
async fn a_pod_proxy_refuses_bad_names_and_local_addresses() {
    let server = Server::start().await;
    Node::join(&server).await;
    for (name, code, message) in [
        ("ftp:p:21", 400, "invalid pod request \"ftp:p:21\""),
        ("p:web", 400, "\"web\" is not a port number"),
        ("p:81", 503, "error trying to reach service: no such route"),
    ] {
        let reply = server.get(&format!("{PODS}/{name}/proxy/")).await;
        assert_eq!((reply.bad().0, reply.bad().2), (code, message));
    }
    // The stand-in has no route to any of them: nothing is dialed even where the check fails.
    for ip in ["127.0.0.1", "::1", "::ffff:127.0.0.1", "0.0.0.0", "169.254.0.7", "fe80::7"] {
        // Validation refuses an IPv4-mapped address, but an earlier release may have stored one.
        let mut pod = server.get(&format!("{PODS}/p")).await.good();
        pod["status"] = json!({ "phase": "Running", "podIP": ip, "podIPs": [{ "ip": ip }] });
        store(&server, "pods/default/p", pod.to_string()).await;
        assert_eq!(server.get(&format!("{PODS}/p/proxy/")).await.bad().2, "address not allowed", "{ip}");
    }
}

#[tokio::test]
async fn services_and_nodes_are_proxied() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let address: SocketAddr = format!("{POD_IP}:8443").parse().unwrap();
    let (secured, _) = program::start(&["any"], application()).await;
    node.routes.lock().insert(address, secured);
    listen(&node, "192.0.2.10:9100").await;
    // An endpoint that is not its pod's address leads nowhere, although the node would reach it.
    service(&server, "forged", "192.0.2.10:9100".parse().unwrap()).await;
    service(&server, "s", address).await;
    for name in ["https:s:web", "https:s:443"] {
        let path = format!("{SERVICES}/{name}/proxy/a");
        let seen = eventually("the proxy answers", async || server.get(&path).await.with_code(200)).await;
        assert_eq!(seen.body["request"], "GET /a");
    }
    for (name, message) in [
        ("s:80", "no service port 80 found for service \"s\""),
        ("s:other", "no endpoints available for service \"s:other\""),
        ("forged:web", "no endpoints available for service \"forged:web\""),
    ] {
        assert_eq!(
            server.get(&format!("{SERVICES}/{name}/proxy/")).await.bad(),
            (503, "ServiceUnavailable", message)
        );
    }
    for name in ["n1", "n1:10777"] {
        assert_eq!(server.get(&format!("/api/v1/nodes/{name}/proxy/healthz")).await.good(), "ok");
    }
    assert_eq!(server.get("/api/v1/nodes/n1:9100/proxy/metrics").await.good()["request"], "GET /metrics");
    let stranger = server
        .call("GET", "/api/v1/nodes/n1/proxy/healthz", &["x-test-certificate: nobody"], Bytes::new())
        .await;
    assert!(stranger.bad().2.contains("cannot get resource \"nodes/proxy\""), "{}", stranger.body);
}

#[tokio::test]
async fn a_webhook_behind_a_service_is_reached_through_its_node_or_else_directly() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let denying = |message: &'static str| {
        Router::new().fallback(async move |body: Bytes| {
            let review: Value = serde_json::from_slice(&body).unwrap();
            let response = json!({ "uid": review["request"]["uid"], "allowed": false, "status": { "message": message } });
            ([("connection", "close")], json!({ "response": response }).to_string())
        })
    };
    let (direct, direct_ca) = program::start(&["hook.default.svc"], denying("directly")).await;
    let (tunnelled, tunnelled_ca) = program::start(&["hook.default.svc"], denying("through the node")).await;
    node.routes.lock().insert(direct, tunnelled);
    service(&server, "hook", direct).await;
    let path = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    for (ca, expected) in [(tunnelled_ca, "through the node"), (direct_ca, "directly")] {
        let webhook = json!({
            "name": "maps.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": { "service": { "namespace": "default", "name": "hook" }, "caBundle": ca },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"] }],
        });
        server.post(path, json!({ "metadata": { "name": "a" }, "webhooks": [webhook] })).await.good();
        eventually(&format!("a refusal ends with {expected:?}"), async || {
            let map = json!({ "metadata": { "generateName": "m" } });
            let reply = server.post("/api/v1/namespaces/default/configmaps", map).await;
            expect_that(reply.body, |body| {
                body["message"].as_str().is_some_and(|message| message.ends_with(expected))
            })
        })
        .await;
        server.delete(&format!("{path}/a"), json!({})).await.good();
        node.routes.lock().clear();
    }
}
