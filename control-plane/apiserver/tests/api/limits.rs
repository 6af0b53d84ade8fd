//! The limits on requests, and what becomes of stored objects that cannot be read.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use futures::future::join_all;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use skiff_apimachinery::limits;
use skiff_apiserver::auth::Certified;
use skiff_apiserver::storage::Keys;
use skiff_schema::{Schemas, protobuf};
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::{PutRequest, RangeRequest};
use skiff_test_support::wait::{Poll, expect_that};
use tower_service::Service;

use crate::client::{Server, text};

const ADMIN: &str = "x-test-certificate: admin";
const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

pub(crate) async fn store(server: &Server, key: &str, value: impl Into<Bytes>) {
    let put =
        PutRequest { key: format!("/registry/{key}").into(), value: value.into(), ..Default::default() };
    server.store.put(put).await.unwrap();
}

/// Waits until a list has a warning, or has none.
async fn until_warned(server: &Server, path: &str, warned: bool) {
    let what = format!("{path} has {} warning", if warned { "a" } else { "no" });
    Poll::new(Duration::from_secs(60), Duration::from_millis(10))
        .until_async(&what, async || {
            expect_that(server.get(path).await.headers, |headers| headers.contains_key("warning") == warned)
        })
        .await;
}

/// Pods need it, and no controller runs here.
async fn create_default_account(server: &Server) {
    let account = json!({ "metadata": { "name": "default" } });
    server.post("/api/v1/namespaces/default/serviceaccounts", account).await.good();
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().unwrap().iter().map(|item| text(item, "/metadata/name")).collect()
}

/// An entry of `managedFields` with which an object has so many levels.
fn manager(depth: usize) -> String {
    let fields = format!("{}{{}}{}", r#"{"f:a":"#.repeat(depth - 5), "}".repeat(depth - 5));
    format!(
        r#"{{"manager":"x","operation":"Update","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{fields}}}"#
    )
}

fn deep_map(name: &str, depth: usize) -> String {
    let metadata =
        format!(r#"{{"name":"{name}","namespace":"default","managedFields":[{}]}}"#, manager(depth));
    format!(r#"{{"kind":"ConfigMap","apiVersion":"v1","metadata":{metadata}}}"#)
}

#[tokio::test]
async fn the_deepest_object_reads_back_and_no_patch_makes_a_deeper_one() {
    let server = Server::start().await;
    server.config_map("a", json!({ "of": "a" })).await;
    let path = format!("{MAPS}/a");
    let add =
        |depth| format!(r#"[{{"op":"add","path":"/metadata/managedFields/-","value":{}}}]"#, manager(depth));
    let refused = server.patch(&path, "json-patch+json", &add(limits::DEPTH + 1)).await;
    assert!(refused.bad().2.contains("exceeded max depth"), "{refused:?}");
    let deepest = server.patch(&path, "json-patch+json", &add(limits::DEPTH)).await.good();
    assert_eq!(server.get(MAPS).await.good()["items"][0]["metadata"], deepest["metadata"]);
    let table = [ADMIN, "accept: application/json;as=Table;v=v1;g=meta.k8s.io"];
    assert_eq!(server.call("GET", MAPS, &table, Bytes::new()).await.good()["kind"], "Table");
    assert_eq!(server.watch(&format!("{MAPS}?watch=1")).await.told().await, ("ADDED".into(), "a".into()));
    server.put(&path, &deepest).await.good();
}

#[tokio::test]
async fn an_error_is_short_however_much_is_wrong() {
    let server = Server::start().await;
    create_default_account(&server).await;
    let pod =
        |containers: Vec<Value>| json!({ "metadata": { "name": "t" }, "spec": { "containers": containers } });
    let refused = server.post(PODS, pod(vec![json!({ "name": "X".repeat(2000) }); 1000])).await;
    assert_eq!(refused.bad().0, 422);
    assert_eq!(refused.body["details"]["causes"].as_array().unwrap().len(), limits::CAUSES);
    assert!(refused.bad().2.len() <= limits::MESSAGE_BYTES);
    let refused = server.post(PODS, pod(vec![json!({}); 200_000])).await;
    assert!(refused.bad().2.ends_with("exceeded the limit of 250000 values"), "{refused:?}");
}

#[tokio::test]
async fn large_patches_at_once_are_all_applied() {
    let server = Server::start().await;
    let template = |value: &str| {
        let env: Vec<Value> = (0..2000).map(|n| json!({ "name": format!("E{n}"), "value": value })).collect();
        let container = json!({ "name": "c", "image": "i", "env": env });
        json!({ "metadata": { "name": "t" }, "template": { "spec": { "containers": [container] } } })
    };
    server.post(TEMPLATES, template("1")).await.good();
    let (path, patch) = (format!("{TEMPLATES}/t?dryRun=All"), template("2"));
    let body = patch.to_string();
    for reply in join_all((0..4).map(|_| server.patch(&path, "strategic-merge-patch+json", &body))).await {
        let env = "/template/spec/containers/0/env";
        assert!(reply.good().pointer(env) == patch.pointer(env));
    }
}

#[tokio::test]
async fn a_request_that_panics_is_answered_500() {
    let server = Server::start().await;
    let body = futures::stream::poll_fn(|_| -> std::task::Poll<Option<std::io::Result<Bytes>>> {
        panic!("while the body is read")
    });
    let admin = Certified { name: "admin".into(), groups: vec!["system:masters".into()] };
    let request = hyper::Request::post(MAPS).extension(admin).body(Body::from_stream(body)).unwrap();
    assert_eq!(server.api.router().call(request).await.unwrap().status(), 500);
    server.config_map("a", json!({})).await;
}

#[tokio::test]
async fn an_unreadable_object_breaks_nothing_and_can_be_deleted() {
    let unreadable = [
        deep_map("b", 128),
        "no JSON".into(),
        "[]".into(),
        "k8s\0\x7f".into(),
        "k8s:enc:aesgcm:v1:lost:x".into(),
    ];
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let first = server.config_map("c", json!({})).await;
    let watch = format!("{MAPS}?watch=1&resourceVersion={}", text(&first, "/metadata/resourceVersion"));
    let (mut events, path) = (server.watch(&watch).await, format!("{MAPS}/b"));
    for value in unreadable {
        server.config_map("b", json!({})).await;
        assert_eq!(events.told().await, ("ADDED".into(), "b".into()));
        store(&server, "configmaps/default/b", value).await;
        assert_eq!(events.told().await, ("DELETED".into(), "b".into()));
        for query in ["", "?resourceVersion=0", "?limit=2"] {
            let list = server.get(&format!("{MAPS}{query}")).await;
            assert!(
                list.headers["warning"].to_str().unwrap().contains("default/b cannot be read"),
                "{query}"
            );
            assert_eq!(names(&list.good()), ["a", "c"]);
        }
        assert_eq!(server.get(&path).await.bad().1, "StorageReadError");
        assert_eq!(server.delete(&path, json!({ "preconditions": { "uid": "1" } })).await.bad().0, 500);
        server.delete(&path, json!({ "dryRun": ["All"] })).await.good();
        server.delete(&path, json!({})).await.good();
        assert_eq!(server.get(&path).await.bad().0, 404);
    }
    store(&server, "configmaps/default/b", "no JSON").await;
    server.delete(&format!("{MAPS}?labelSelector=a"), json!({})).await.good();
    assert_eq!(server.get(&path).await.bad().0, 500, "nobody knows whether it is selected");
    server.delete(MAPS, json!({})).await.good();
    assert_eq!(server.get(&path).await.bad().0, 404);
}

#[tokio::test]
async fn what_an_earlier_release_stored_is_listed_in_every_form() {
    let server = Server::start().await;
    store(&server, "configmaps/default/deep", deep_map("deep", 127)).await;
    let unfit = json!({
        "kind": "ConfigMap", "apiVersion": "v1", "metadata": { "name": "unfit", "namespace": "default" }, "data": 1,
    });
    store(&server, "configmaps/default/unfit", unfit.to_string()).await;
    assert_eq!(names(&server.get(MAPS).await.good()), ["deep", "unfit"]);
    let headers = [ADMIN, "accept: application/vnd.kubernetes.protobuf"];
    let body = server.send("GET", MAPS, &headers, Bytes::new()).await.collect().await.unwrap().to_bytes();
    assert_eq!(names(&protobuf::decode(&body, Schemas::builtin(), None).unwrap()), ["deep"]);
}

#[tokio::test]
async fn an_unreadable_policy_refuses_what_it_might_forbid() {
    let server = Server::start().await;
    let map = json!({ "metadata": { "generateName": "a" } });
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    for (key, collection, elsewhere) in [
        ("validatingwebhookconfigurations/p", webhooks, 500),
        ("resourcequotas/default/p", "/api/v1/namespaces/default/resourcequotas", 201),
    ] {
        store(&server, key, "no JSON").await;
        let cached = format!("{collection}?resourceVersion=0");
        until_warned(&server, &cached, true).await;
        assert!(server.post(MAPS, map.clone()).await.bad().2.contains("p\" cannot be read"));
        assert_eq!(
            server.post("/api/v1/namespaces/kube-system/configmaps", map.clone()).await.code,
            elsewhere
        );
        server.delete(&format!("{collection}/p"), json!({})).await.good();
        until_warned(&server, &cached, false).await;
        server.post(MAPS, map.clone()).await.good();
    }
}

#[tokio::test]
async fn an_unreadable_policy_refuses_exec_and_an_unreadable_budget_evictions() {
    let server = Server::start().await;
    create_default_account(&server).await;
    let spec = json!({ "nodeName": "n", "containers": [{ "name": "c", "image": "i" }] });
    server.post(PODS, json!({ "metadata": { "name": "p" }, "spec": spec })).await.good();
    let running = json!({ "metadata": { "name": "p" }, "spec": spec, "status": { "phase": "Running" } });
    server.put(&format!("{PODS}/p/status"), &running).await.good();
    store(&server, "poddisruptionbudgets/default/b", "no JSON").await;
    until_warned(&server, "/apis/policy/v1/poddisruptionbudgets?resourceVersion=0", true).await;
    let evicted = server.post(&format!("{PODS}/p/eviction"), json!({ "metadata": { "name": "p" } })).await;
    assert!(evicted.bad().2.contains("may protect this pod"), "{}", evicted.body);

    store(&server, "validatingwebhookconfigurations/w", "no JSON").await;
    let webhooks = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations?resourceVersion=0";
    until_warned(&server, webhooks, true).await;
    let connected = server.post(&format!("{PODS}/p/exec?command=ls&stdout=true"), json!({})).await;
    assert!(connected.bad().2.contains("w\" cannot be read"), "{}", connected.body);
}

#[tokio::test]
async fn an_object_is_back_in_the_watch_cache_when_its_key_is() {
    let server = Server::start().await;
    let keys = || Keys::new(vec![("k".to_owned(), [7; 32])], true).unwrap();
    let secrets = "/api/v1/namespaces/default/secrets";
    let cached = format!("{secrets}?resourceVersion=0");
    server.api.encrypt_with(keys());
    server.post(secrets, json!({ "metadata": { "name": "s" } })).await.good();
    let read = RangeRequest { key: "/registry/secrets/default/s".into(), ..Default::default() };
    let encrypted = server.store.range(read).await.unwrap().kvs.remove(0).value;
    server.api.encrypt_with(Keys::default());
    store(&server, "secrets/default/s", encrypted).await;
    until_warned(&server, &cached, true).await;
    server.api.encrypt_with(keys());
    until_warned(&server, &cached, false).await;
    assert_eq!(names(&server.get(&cached).await.body), ["s"]);
}

#[tokio::test]
async fn a_stored_object_that_is_invalid_now_can_be_changed_in_other_fields() {
    let server = Server::start().await;
    create_default_account(&server).await;
    let pod = |cpu: &str| {
        let container = json!({ "name": "c", "image": "i", "resources": { "requests": { "cpu": cpu } } });
        json!({ "metadata": { "name": "p", "finalizers": ["example.com/f"] }, "spec": { "containers": [container] } })
    };
    assert_eq!(server.post(PODS, pod("-1")).await.code, 422);
    let stored = server.post(PODS, pod("777m")).await.good().to_string().replace("777m", "-1");
    store(&server, "pods/default/p", stored).await;
    let path = format!("{PODS}/p");
    let mut pod = server.get(&path).await.good();
    pod["metadata"]["finalizers"] = json!([]);
    let mut pod = server.put(&path, &pod).await.good();
    pod["spec"]["containers"][0]["image"] = "".into();
    assert_eq!(server.put(&path, &pod).await.code, 422);
}

#[tokio::test]
async fn a_list_of_many_megabytes_is_whole_in_every_encoding() {
    let server = Server::start().await;
    let (all, data): (Vec<String>, _) = ((10..22).map(|n| format!("m{n}")).collect(), "x".repeat(900_000));
    for name in &all {
        let metadata = json!({ "name": name, "namespace": "default" });
        let map =
            json!({ "kind": "ConfigMap", "apiVersion": "v1", "metadata": metadata, "data": { "a": data } });
        store(&server, &format!("configmaps/default/{name}"), map.to_string()).await;
    }
    let first = server.get(&format!("{MAPS}?limit=7")).await.good();
    assert_eq!(first["metadata"]["remainingItemCount"], 5);
    let second =
        server.get(&format!("{MAPS}?limit=7&continue={}", text(&first, "/metadata/continue"))).await.good();
    assert_eq!([names(&first), names(&second)].concat(), all);
    let whole = server.get(&format!("{MAPS}?resourceVersion=0")).await.good();
    assert!(names(&whole) == all && whole["items"][11]["data"]["a"] == data);

    let headers = [ADMIN, "accept: application/vnd.kubernetes.protobuf"];
    let body = server.send("GET", MAPS, &headers, Bytes::new()).await.collect().await.unwrap().to_bytes();
    assert_eq!(names(&protobuf::decode_stored(&body, Schemas::builtin()).unwrap()), all);
    let headers = [ADMIN, "accept: application/json;as=Table;v=v1;g=meta.k8s.io"];
    let table =
        server.call("GET", &format!("{MAPS}?includeObject=Object"), &headers, Bytes::new()).await.good();
    assert!(table["rows"][11]["cells"][0] == "m21" && table["rows"][11]["object"]["data"]["a"] == data);

    let version = text(&whole, "/metadata/resourceVersion");
    let mut events = server.watch(&format!("{MAPS}?watch=1&resourceVersion={version}")).await;
    server.delete(&format!("{MAPS}/m10"), json!({})).await.good();
    let deleted = events.next().await.unwrap();
    let revision: i64 = text(&deleted, "/object/metadata/resourceVersion").parse().unwrap();
    assert!(deleted["type"] == "DELETED" && revision > version.parse().unwrap());
}
