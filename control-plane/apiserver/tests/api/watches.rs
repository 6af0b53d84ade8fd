//! Watches: which events a client sees, from when on, and how it learns how far it is.

use serde_json::json;
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::CompactionRequest;

use crate::client::{Server, text};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn event(kind: &str, name: &str) -> (String, String) {
    (kind.to_owned(), name.to_owned())
}

#[tokio::test]
async fn an_object_that_leaves_the_selection_is_deleted_to_the_client() {
    let server = Server::start().await;
    let made = server.config_map("a", json!({"on": "1"})).await;
    let mut events = server.watch(&format!("{MAPS}?watch=1&labelSelector=on%3D1")).await;
    assert_eq!(events.told().await, event("ADDED", "a"));
    let path = format!("{MAPS}/a");
    server.patch(&path, "merge-patch+json", r#"{"data":{"k":"v"}}"#).await.good();
    assert_eq!(events.told().await, event("MODIFIED", "a"));
    let left = server.patch(&path, "merge-patch+json", r#"{"metadata":{"labels":{"on":"0"}}}"#).await.good();
    let gone = events.next().await.unwrap();
    assert_eq!(gone["type"], "DELETED");
    assert_eq!(gone["object"]["metadata"]["labels"], made["metadata"]["labels"], "as the client knew it");
    assert_eq!(gone["object"]["metadata"]["resourceVersion"], left["metadata"]["resourceVersion"]);
    server.patch(&path, "merge-patch+json", r#"{"metadata":{"labels":{"on":"1"}}}"#).await.good();
    assert_eq!(events.told().await, event("ADDED", "a"));
    server.delete(&path, json!({})).await.good();
    assert_eq!(events.told().await, event("DELETED", "a"));
}

#[tokio::test]
async fn a_watch_goes_on_from_a_version() {
    let server = Server::start().await;
    let first = server.config_map("a", json!({})).await;
    server.config_map("b", json!({})).await;
    let mut events = server
        .watch(&format!("{MAPS}?watch=1&resourceVersion={}", text(&first, "/metadata/resourceVersion")))
        .await;
    assert_eq!(events.told().await, event("ADDED", "b"));
    server.delete(&format!("{MAPS}/a"), json!({})).await.good();
    let gone = events.next().await.unwrap();
    assert_eq!(gone["type"], "DELETED");
    let revision = |value| text(value, "/metadata/resourceVersion").parse::<i64>().unwrap();
    assert!(revision(&gone["object"]) > revision(&first), "a deletion has a version of its own");
}

#[tokio::test]
async fn what_there_is_ends_with_a_bookmark() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let mut events = server.watch(&format!("{MAPS}?watch=1&{initial}")).await;
    assert_eq!(events.told().await, event("ADDED", "a"));
    let end = events.next().await.unwrap();
    assert_eq!((&end["type"], &end["object"]["kind"]), (&json!("BOOKMARK"), &json!("ConfigMap")));
    assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    text(&end, "/object/metadata/resourceVersion");
    server.config_map("b", json!({})).await;
    assert_eq!(events.told().await, event("ADDED", "b"));
    let alone = server.get(&format!("{MAPS}?watch=1&sendInitialEvents=true")).await;
    assert_eq!(alone.bad().0, 422);
}

#[tokio::test]
async fn a_version_that_is_gone_is_an_event() {
    let server = Server::start().await;
    let first = server.config_map("a", json!({})).await;
    server.config_map("b", json!({})).await;
    let last = server.config_map("c", json!({})).await;
    let revision = text(&last, "/metadata/resourceVersion").parse().unwrap();
    server.store.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    let mut events = server
        .watch(&format!("{MAPS}?watch=1&resourceVersion={}", text(&first, "/metadata/resourceVersion")))
        .await;
    let error = events.next().await.unwrap();
    assert_eq!(
        (&error["type"], &error["object"]["code"], &error["object"]["reason"]),
        (&json!("ERROR"), &json!(410), &json!("Expired"))
    );
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_watch_ends_when_it_is_told_to() {
    let server = Server::start().await;
    let mut events = server.watch(&format!("{MAPS}?watch=1&timeoutSeconds=1")).await;
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn a_stopping_server_ends_watches_and_tells_new_ones_to_retry() {
    let server = Server::start().await;
    let made = server.config_map("a", json!({})).await;
    let path = format!("{MAPS}?watch=1&resourceVersion={}", text(&made, "/metadata/resourceVersion"));
    let mut events = server.watch(&path).await;
    server.stop.send_replace(true);
    while events.next().await.is_some() {}
    let refused = server.get(&path).await;
    assert_eq!(refused.bad(), (429, "TooManyRequests", "this server is shutting down"));
    assert_eq!(refused.headers["retry-after"], "1");
    server.get(MAPS).await.good();
}
