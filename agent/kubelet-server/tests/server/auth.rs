//! Who is served.

use rustls::sign::CertifiedKey;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::node::{Ca, Node, text, within};

async fn with_token(node: &Node, token: &str, line: &str) -> (u16, String) {
    let headers = [("authorization", &*format!("bearer {token}"))];
    text(node.connect(None).await.send(line, &headers).await.unwrap()).await
}

#[tokio::test]
async fn only_a_trusted_client_certificate_names_a_user() {
    let node = Node::start().await;
    let valid = || node.ca.issue("admin", |_| {});
    let for_servers =
        node.ca.issue("admin", |p| p.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth]);
    let expired = node.ca.issue("admin", |p| p.not_after = rcgen::date_time_ymd(2001, 1, 1));
    for identity in [
        None,
        Some(Ca::new().issue("admin", |_| {})),
        Some(for_servers),
        Some(expired),
        Some(node.ca.issue("", |_| {})),
    ] {
        let response = node.connect(identity).await.send("GET /healthz", &[]).await.unwrap();
        assert_eq!(text(response).await, (401, "Unauthorized".into()));
    }
    let wrong_key = CertifiedKey::new(valid().cert, valid().key);
    assert!(node.connect(Some(wrong_key)).await.send("GET /healthz", &[]).await.is_err());
    assert!(node.api.specs.lock().is_empty());

    let mut connection = node.connect(Some(valid())).await;
    assert_eq!(text(connection.send("GET /healthz", &[]).await.unwrap()).await.0, 200);
    let attributes = json!({"name": "node-1", "resource": "nodes", "subresource": "healthz", "verb": "get", "version": "v1"});
    let spec = json!({"user": "admin", "groups": ["operators", "system:authenticated"], "resourceAttributes": attributes});
    assert_eq!(*node.api.specs.lock(), [spec]);

    // A rotation applies to the open connection too.
    let next = Ca::new();
    *node.client_ca.lock() = vec![next.der()];
    assert_eq!(connection.send("GET /healthz", &[]).await.unwrap().status(), 401);
    let mut connection = node.connect(Some(next.issue("admin", |_| {}))).await;
    assert_eq!(connection.send("GET /healthz", &[]).await.unwrap().status(), 200);
}

#[tokio::test]
async fn each_route_needs_its_verb_and_subresource() {
    let node = Node::start().await;
    let users = [
        "get:pods",
        "get:healthz",
        "get:configz",
        "get:stats",
        "get:metrics",
        "get:log",
        "get:proxy",
        "create:proxy",
    ];
    for (line, allowed) in [
        ("GET /pods", &["get:pods", "get:proxy"][..]),
        ("GET /runningpods/", &["get:pods", "get:proxy"]),
        ("GET /healthz/ping", &["get:healthz", "get:proxy"]),
        ("GET /configz", &["get:configz", "get:proxy"]),
        ("GET /stats/summary", &["get:stats"]),
        ("GET /metrics/resource", &["get:metrics"]),
        ("GET /metricsx", &["get:proxy"]),
        ("GET /logs/", &["get:log"]),
        ("GET /containerLogs/default/web/app", &["get:proxy"]),
        ("GET /exec/default/web/app", &["create:proxy"]),
        ("GET //%65xec/default/web/app", &["create:proxy"]),
        ("GET /attach/default/web/app", &["create:proxy"]),
        ("GET /portForward/default/web", &["create:proxy"]),
        ("POST /run/default/web/app", &["create:proxy"]),
    ] {
        for user in users {
            let (status, _) = with_token(&node, &format!("token-{user}"), line).await;
            assert_eq!(status != 403, allowed.contains(&user), "{user}: {line}: {status}");
        }
    }
    let forbidden = "Forbidden (user=eve, verb=get, resource=nodes, subresource(s)=[pods proxy])\n";
    assert_eq!(with_token(&node, "token-eve", "GET /pods").await, (403, forbidden.into()));
    assert_eq!(with_token(&node, "token-get:proxy", "GET /run/default/web/app?cmd=id").await.0, 405);
}

#[tokio::test]
async fn reviews_are_cached_and_failures_refuse_without_being_cached() {
    let node = Node::start().await;
    for _ in 0..3 {
        assert_eq!(with_token(&node, "token-admin", "GET /metrics").await.0, 200);
        assert_eq!(with_token(&node, "token-eve", "GET /metrics").await.0, 403);
        assert_eq!(with_token(&node, "unknown", "GET /metrics").await.0, 401);
    }
    let specs = node.api.specs.lock().clone();
    assert_eq!(specs.len(), 5);
    assert_eq!((&specs[1]["uid"], &specs[1]["extra"]), (&json!("7"), &json!({"k": ["v"]})));

    for (down, uncached) in [(true, (500, 401)), (false, (200, 200))] {
        *node.api.down.lock() = down;
        assert_eq!(with_token(&node, "token-admin", "GET /metrics").await.0, 200);
        assert_eq!(with_token(&node, "token-admin", "GET /pods").await.0, uncached.0);
        assert_eq!(with_token(&node, "token-get:pods", "GET /pods").await.0, uncached.1);
    }
}

#[tokio::test]
async fn silent_connections_make_room_and_authorized_ones_stay() {
    let node = Node::start().await;
    let mut authorized = node.connect(Some(node.ca.issue("admin", |_| {}))).await;
    assert_eq!(text(authorized.send("GET /healthz", &[]).await.unwrap()).await.0, 200);
    let mut after_handshake = node.connect(None).await;
    let mut silent = Vec::new();
    for _ in 0..300 {
        silent.push(TcpStream::connect(node.address).await.unwrap());
    }
    assert_eq!(node.get("/healthz").await.0, 200);
    assert_eq!(within(silent[0].read(&mut [0])).await.unwrap(), 0);
    assert!(after_handshake.send("GET /healthz", &[]).await.is_err());
    assert_eq!(authorized.send("GET /healthz", &[]).await.unwrap().status(), 200);
}
