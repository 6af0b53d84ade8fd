//! Data that kube-apiserver stored reads as it did there, and can be written. `tests/differential/stored.py` records
//! `objects.jsonl.gz`.

mod versions;

use std::io::{BufRead, BufReader};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use serde::Deserialize;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_store::StoreExt;
use skiff_store::pb::etcdserverpb::PutRequest;

use crate::client::{Server, text};
use crate::node::eventually;

const NODE_PORTS: &str = "/registry/ranges/servicenodeports";
const SERVICES: &str = "/api/v1/namespaces/default/services";
/// Admission has added to lists of these pods that an apply replaces, so upstream refuses that too.
const NOT_APPLICABLE: [&str; 2] = ["/pods/workloads-pods-1", "/pods/workloads-pods-2"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct Recorded {
    key: String,
    value: String,
    /// Empty for a key that the objects only need.
    path: String,
    applied: Value,
    read: Value,
}

fn recording() -> Vec<Recorded> {
    let lines = BufReader::new(GzDecoder::new(&include_bytes!("objects.jsonl.gz")[..])).lines();
    lines.map(|line| serde_json::from_str(&line.unwrap()).unwrap()).collect()
}

async fn store(server: &Server, key: &str, value: Vec<u8>) {
    let put = PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() };
    server.store.put(put).await.unwrap();
}

/// Without what a list's item lacks, the revision, and the null that 1.34 has for a ResourceSlice's devices.
fn comparable(object: &Value) -> Value {
    let mut object = object.clone();
    object.as_object_mut().unwrap().retain(|name, _| name != "kind" && name != "apiVersion");
    object["metadata"]["resourceVersion"].take();
    if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|name, value| name != "devices" || !value.is_null());
    }
    object
}

async fn assert_reads_the_same(server: &Server, Recorded { path, read, .. }: &Recorded) {
    let got = server.get(path).await.good();
    assert_eq!((&got["apiVersion"], &got["kind"]), (&read["apiVersion"], &read["kind"]), "{path}");
    assert_eq!(comparable(&got), comparable(read), "{path}");
    let (collection, name) = path.rsplit_once('/').unwrap();
    let selected = format!("{collection}?fieldSelector=metadata.name%3D{name}");
    assert_eq!(comparable(&server.get(&selected).await.good()["items"][0]), comparable(read), "{path}");
    let event = server.watch(&format!("{selected}&watch=true")).await.next().await.unwrap();
    assert_eq!(event["object"], got, "{path}");
}

async fn assert_is_writable(server: &Server, Recorded { path, applied, read, .. }: &Recorded) {
    let got = server.get(path).await.good();
    let mut written = vec![server.put(path, &got).await];
    if !NOT_APPLICABLE.iter().any(|end| path.ends_with(end)) {
        let url = format!("{path}?fieldManager=differential");
        written.push(server.patch(&url, "apply-patch+yaml", &applied.to_string()).await);
    }
    written.push(server.patch(path, "merge-patch+json", r#"{"metadata":{"labels":{"moved":"yes"}}}"#).await);
    for reply in &written {
        assert_eq!(reply.code, 200, "{path}: {}", reply.body);
    }
    let now = server.get(path).await.good();
    assert_eq!(text(&now, "/metadata/labels/moved"), "yes", "{path}");
    // The apply takes away the taint that admission gave a Node.
    assert!(now["spec"] == got["spec"] || now["kind"] == "Node", "{path}: {now}");
    // An EndpointSlice's generation counts its labels too.
    if now["kind"] != "EndpointSlice" {
        assert_eq!(now["metadata"]["generation"], read["metadata"]["generation"], "{path}");
    }
}

async fn assert_is_deleted(server: &Server, Recorded { path, .. }: &Recorded) {
    let reply = server.delete(path, json!({})).await;
    assert!(matches!(reply.code, 200 | 202), "{path}: {}", reply.body);
}

#[tokio::test]
async fn every_kind_reads_as_upstream_served_it_and_can_be_written() {
    let (first, recording) = (Server::start().await, recording());
    for recorded in &recording {
        store(&first, &recorded.key, STANDARD.decode(&recorded.value).unwrap()).await;
    }
    let server = first.peer("192.0.2.2:6443", Config::default()).await;
    let objects = recording.iter().filter(|recorded| !recorded.path.is_empty());
    let (custom, builtin): (Vec<_>, Vec<_>) =
        objects.partition(|it| it.path.starts_with("/apis/example.com/"));
    assert!(!custom.is_empty() && builtin.len() > 100);
    // Before the server's controllers run, which write some statuses.
    for recorded in &builtin {
        assert_reads_the_same(&server, recorded).await;
    }
    for recorded in &builtin {
        assert_is_writable(&server, recorded).await;
    }
    let (crds, others): (Vec<&Recorded>, Vec<_>) =
        builtin.into_iter().partition(|it| it.read["kind"] == "CustomResourceDefinition");
    for recorded in others {
        assert_is_deleted(&server, recorded).await;
    }
    server.run();
    for recorded in custom {
        eventually(&format!("{} is served", recorded.path), async || {
            server.get(&recorded.path).await.with_code(200)
        })
        .await;
        assert_reads_the_same(&server, recorded).await;
        assert_is_writable(&server, recorded).await;
        assert_is_deleted(&server, recorded).await;
    }
    for recorded in crds {
        assert_is_deleted(&server, recorded).await;
    }
}

#[tokio::test]
async fn an_ingress_that_was_applied_as_v1beta1_can_be_written() {
    const PATH: &str = "/apis/networking.k8s.io/v1/namespaces/default/ingresses/a";
    let manager = json!({ "manager": "helm", "operation": "Apply", "apiVersion": "extensions/v1beta1",
        "fieldsType": "FieldsV1", "fieldsV1": { "f:spec": { "f:backend": { "f:serviceName": {} } } } });
    let old = json!({ "apiVersion": "extensions/v1beta1", "kind": "Ingress",
        "metadata": { "name": "a", "namespace": "default", "uid": "1", "managedFields": [manager] },
        "spec": { "backend": { "serviceName": "web", "servicePort": 80 } } });
    let server = Server::start().await;
    store(&server, "/registry/ingress/default/a", old.to_string().into()).await;
    let read = server.get(PATH).await.good();
    let applied = json!({ "apiVersion": read["apiVersion"], "kind": "Ingress", "metadata": { "name": "a" },
        "spec": { "ingressClassName": "traefik", "defaultBackend": read["spec"]["defaultBackend"] } });
    let url = format!("{PATH}?fieldManager=helm");
    let written = server.patch(&url, "apply-patch+yaml", &applied.to_string()).await.good();
    assert_eq!(written["spec"], applied["spec"]);
    server.put(PATH, &written).await.good();
}

fn service(name: &str, cluster_ip: Option<&str>, node_port: Option<u16>) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": { "name": name, "namespace": "default" },
        "spec": { "type": "NodePort", "clusterIP": cluster_ip, "ports": [{ "port": 80, "nodePort": node_port }] },
    })
}

#[tokio::test]
async fn a_start_allocates_what_services_hold_and_frees_the_rest_of_upstreams_ports() {
    let first = Server::start().await;
    // As protobuf, with the ports 30001 and 30002.
    let bitmap = b"k8s\0\n\x15\n\x02v1\x12\x0fRangeAllocation\x12\x10\x12\x0b30000-32767\x1a\x01\x06";
    store(&first, NODE_PORTS, bitmap.to_vec()).await;
    let dry_run = format!("{SERVICES}?dryRun=All");
    assert_eq!(first.post(&dry_run, service("a", None, Some(30_002))).await.code, 422);
    first.post(&dry_run, service("a", None, Some(30_003))).await.good();
    let old = service("old", Some("10.43.0.5"), Some(30_001));
    store(&first, "/registry/services/specs/default/old", old.to_string().into()).await;

    let server = first.peer("192.0.2.2:6443", Config::default()).await;
    for taken in [service("a", Some("10.43.0.5"), None), service("a", None, Some(30_001))] {
        assert!(server.post(SERVICES, taken).await.bad().2.contains("already allocated"));
    }
    server.post(SERVICES, service("a", Some("10.43.0.6"), Some(30_002))).await.good();
    server.delete(&format!("{SERVICES}/old"), json!({})).await.good();
    server.post(SERVICES, service("b", Some("10.43.0.5"), Some(30_001))).await.good();
}

#[tokio::test]
async fn node_ports_stay_allocated_when_their_range_moves() {
    let server = Server::start().await;
    // Bit 3 is the port 30001.
    store(&server, NODE_PORTS, json!({ "range": "29998-32767", "data": "CA==" }).to_string().into()).await;
    server.post(SERVICES, service("a", None, Some(30_003))).await.good();
    assert_eq!(server.post(SERVICES, service("b", None, Some(30_001))).await.code, 422);
}
