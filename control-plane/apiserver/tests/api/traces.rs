//! The spans of requests, as a collector receives them.

#[path = "../../../../common/tracing/tests/support/collector.rs"]
mod collector;

use std::net::TcpListener;

use axum::Router;
use axum::http::HeaderMap;
use bytes::Bytes;
use serde_json::{Value as Json, json};
use skiff_tracing::TracingConfiguration;
use skiff_tracing::otlp::pb::value::Value;

use self::collector::{Collector, attribute};
use crate::client::Server;
use crate::node::eventually;
use crate::{program, webhooks};

const ADMIN: &str = "x-test-certificate: admin";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";
const PARENT: &str = "00f067aa0ba902b7";

async fn start(rate: i64) -> (Server, Collector) {
    let (listener, mut config) = (TcpListener::bind("127.0.0.1:0").unwrap(), TracingConfiguration::default());
    config.set_endpoint(&listener.local_addr().unwrap().to_string()).unwrap();
    config.set_sampling_rate_per_million(rate).unwrap();
    let server = Server::start().await;
    tokio::spawn(server.api.start_tracing(&config, "host"));
    (server, Collector::serve(listener))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A webhook that returns its `traceparent` as a warning.
async fn echo(headers: HeaderMap, body: Bytes) -> String {
    let mut review: Json = serde_json::from_slice(&body).unwrap();
    let parent = headers.get("traceparent").map_or("untraced", |value| value.to_str().unwrap());
    review["response"] = json!({ "uid": review["request"]["uid"], "allowed": true, "warnings": [parent] });
    review.to_string()
}

#[tokio::test]
async fn a_trace_continues_through_a_request_to_its_webhook_and_the_datastore() {
    let (server, collector) = start(0).await;
    let (address, ca) = program::start(&["127.0.0.1"], Router::new().fallback(echo)).await;
    webhooks::register(&server, "validating", &format!("https://{address}/"), &ca, json!({})).await.good();
    let warning = eventually("there is a warning", async || {
        let reply = server.post(MAPS, json!({ "metadata": { "generateName": "m" } })).await;
        reply.headers.get("warning").cloned().ok_or_else(|| format!("{reply:?}"))
    });
    assert!(warning.await.to_str().unwrap().contains("untraced"));

    let header = format!("traceparent: 00-{TRACE}-{PARENT}-01");
    let body = json!({ "metadata": { "name": "a" } }).to_string();
    let reply = server.call("POST", MAPS, &[ADMIN, &header], body.into()).await;
    let request = collector.wait_for("POST /api/v1/namespaces/{:namespace}/configmaps", 1).await.remove(0);
    assert_eq!(hex(&request.parent_span_id), PARENT);
    assert_eq!(attribute(&request.attributes, "http.response.status_code"), Some(&Value::IntValue(201)));
    let webhook = collector.wait_for("Call validating webhook", 1).await.remove(0);
    let write = collector.wait_for("etcdserverpb.KV/Txn", 1).await.remove(0);
    assert_eq!([&webhook.parent_span_id, &write.parent_span_id], [&request.span_id; 2]);
    let key = Value::StringValue("/registry/configmaps/default/a".to_owned());
    assert_eq!(attribute(&write.attributes, "key"), Some(&key));
    let propagated = format!("00-{TRACE}-{}-01", hex(&webhook.span_id));
    assert!(reply.headers["warning"].to_str().unwrap().contains(&propagated), "{reply:?}");
    assert!(collector.spans().iter().all(|span| hex(&span.trace_id) == TRACE));
}

#[tokio::test]
async fn an_unprivileged_user_neither_forces_sampling_nor_joins_a_trace() {
    for (rate, expected) in [(0, vec![]), (1_000_000, vec![false])] {
        let (server, collector) = start(rate).await;
        let header = format!("traceparent: 00-{TRACE}-{PARENT}-01");
        server.call("GET", "/version", &["x-test-certificate: other", &header], Bytes::new()).await.good();
        // Spans arrive in order, so this one marks the end.
        server.call("GET", "/api/v1/nodes", &[ADMIN, &header], Bytes::new()).await.good();
        collector.wait_for("GET /api/v1/nodes", 1).await;
        let spans = collector.spans().into_iter().filter(|span| span.name == "GET");
        let joined: Vec<bool> = spans.map(|span| hex(&span.trace_id) == TRACE).collect();
        assert_eq!(joined, expected, "{rate}");
    }
}
