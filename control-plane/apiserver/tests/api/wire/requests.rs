//! Less common forms of requests, and the flags that change every response.

use futures::StreamExt;
use futures::future::join_all;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_schema::{Schemas, protobuf};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;

use super::{ADMIN, MAPS, get_as, warnings};
use crate::client::{Server, text};

const MERGE: &str = "merge-patch+json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

#[tokio::test]
async fn accept_names_a_whole_group_version_and_kind() {
    let server = Server::start().await;
    let path = "/api/v1/namespaces/default";
    for form in ["as=Table;g=k8s.io;v=v1", "as=Table;g=meta.k8s.io;v=v2", "g=meta.k8s.io;v=v1"] {
        assert_eq!(get_as(&server, path, &format!("application/json;{form}")).await.code, 406, "{form}");
    }
    let beta = format!("{PROTOBUF};as=PartialObjectMetadata;g=meta.k8s.io;v=v1beta1");
    assert!(text(&get_as(&server, path, &beta).await.good(), "").contains("meta.k8s.io/v1beta1"));
    let yaml = "application/yaml;as=Table;g=meta.k8s.io;v=v1";
    assert_eq!(get_as(&server, &format!("{MAPS}?watch&timeoutSeconds=1"), yaml).await.bad().0, 406);
}

#[tokio::test]
async fn odd_paths_and_parameters_get_upstreams_codes() {
    let server = Server::start().await;
    for (path, code) in [
        ("/api/v1/namespaces//services", 200),
        ("/api/v1/namespaces//services/kubernetes", 404),
        ("/api/v1/namespaces//nodes", 404),
        ("/api/v1/namespaces/default?export=true", 400),
        ("/api/v1/namespaces/default?export=false", 200),
        ("/openapi/v3/version", 200),
    ] {
        assert_eq!(server.get(path).await.code, code, "{path}");
    }
    assert_eq!(server.delete("/api/v1/namespaces//services", json!({})).await.code, 405);
    server.post(MAPS, json!({ "metadata": { "name": "a", "resourceVersion": "x" } })).await.good();
    let refused = server.get(&format!("{MAPS}?continue=x&resourceVersion=x")).await;
    assert_eq!(refused.bad().2, "continue key is not valid");
}

#[tokio::test]
async fn a_list_from_the_watch_cache_ignores_its_limit() {
    let server = Server::start().await;
    let list =
        server.get("/apis/scheduling.k8s.io/v1/priorityclasses?limit=1&resourceVersion=0").await.good();
    assert_eq!(list["metadata"].get("continue"), None);
}

#[tokio::test]
async fn a_watch_on_a_websocket_has_one_message_for_each_event() {
    let server = Server::start().await;
    let made = server.config_map("a", json!({})).await;
    let first = async |accept: &str| {
        let mut request = format!("ws://test{MAPS}?watch=true").into_client_request().unwrap();
        request.headers_mut().insert("x-test-certificate", "admin".parse().unwrap());
        request.headers_mut().insert("accept", accept.parse().unwrap());
        let (mut socket, _) = tokio_tungstenite::client_async(request, server.connect().await).await.unwrap();
        socket.next().await.unwrap().unwrap()
    };
    let (json, binary) = (first("application/json").await, first(PROTOBUF).await);
    assert!(json.is_text() && binary.is_binary());
    assert_eq!(serde_json::from_slice::<Value>(&json.into_data()).unwrap()["object"], made);
    let schema = Schemas::builtin().get("", "v1", "ConfigMap").unwrap();
    assert_eq!(binary.into_data(), protobuf::watch_frame("ADDED", &made, schema).unwrap()[4..]);
}

#[tokio::test]
async fn an_eviction_may_be_of_v1beta1() {
    let (server, path) = (Server::start().await, "/api/v1/namespaces/default/pods/absent/eviction");
    let schema = Schemas::builtin().get("policy", "v1", "Eviction").unwrap();
    for (version, code) in [("policy/v1beta1", 404), ("policy/v2", 400)] {
        let eviction = json!({ "apiVersion": version, "kind": "Eviction", "metadata": { "name": "absent" } });
        let (content, body) =
            (format!("content-type: {PROTOBUF}"), protobuf::encode(&eviction, schema).unwrap());
        assert_eq!(server.call("POST", path, &[ADMIN, &content], body.into()).await.code, code);
        assert_eq!(server.post(path, eviction).await.code, code);
    }
}

#[tokio::test]
async fn concurrent_patches_all_succeed() {
    let (server, path) = (Server::start().await, format!("{MAPS}/a"));
    server.config_map("a", json!({})).await;
    let patches: Vec<_> = (0..100).map(|key| format!(r#"{{"data":{{"{key}":""}}}}"#)).collect();
    join_all(patches.iter().map(|patch| server.patch(&path, MERGE, patch))).await;
    assert_eq!(server.get(&path).await.good()["data"].as_object().unwrap().len(), 100);
}

#[tokio::test]
async fn an_empty_list_clears_managed_fields() {
    let server = Server::start().await;
    let mut map = server.config_map("a", json!({ "k": "v" })).await;
    map["metadata"]["managedFields"] = json!([]);
    assert_eq!(server.put(&format!("{MAPS}/a"), &map).await.good()["metadata"].get("managedFields"), None);
    server.config_map("b", json!({ "k": "v" })).await;
    let patched = server.patch(&format!("{MAPS}/b"), MERGE, r#"{"metadata":{"managedFields":[]}}"#).await;
    assert_eq!(patched.good()["metadata"].get("managedFields"), None);
}

#[tokio::test]
async fn a_patch_that_repeats_an_owner_gets_the_warning_of_admission() {
    let server = Server::start().await;
    server.config_map("a", json!({})).await;
    let owner = json!({ "apiVersion": "v1", "kind": "Node", "name": "n", "uid": "1" });
    let patch = json!({ "metadata": { "ownerReferences": [owner, owner] } }).to_string();
    assert!(
        warnings(&server.patch(&format!("{MAPS}/a"), MERGE, &patch).await)[0]
            .contains("after mutating admission")
    );
}

#[tokio::test]
async fn flags_turn_apis_off_and_strict_transport_security_on() {
    let mut config = Config::default();
    for (key, is_served) in [("batch/v1", false), ("apps/v1", false), ("apps/v1/deployments", true)] {
        assert!(config.runtime_config.set(key, is_served));
    }
    assert!(!config.runtime_config.set("v1", false) && !config.runtime_config.set("aps/v1", false));
    config.strict_transport_security = vec!["max-age=60".to_owned(), "preload".to_owned()];
    let server = Server::with_config(config).await;
    for (path, code) in [
        ("/apis/batch", 404),
        ("/apis/batch/v1/jobs", 404),
        ("/openapi/v3/apis/batch/v1", 404),
        ("/apis/apps/v1/daemonsets", 404),
        ("/apis/apps/v1/deployments", 200),
    ] {
        let reply = server.get(path).await;
        assert_eq!(reply.code, code, "{path}");
        assert_eq!(reply.headers["strict-transport-security"], "max-age=60; preload");
    }
}

#[tokio::test]
async fn a_put_without_its_kind_can_be_a_no_op() {
    let server = Server::start().await;
    let made = server.config_map("a", json!({})).await;
    assert_eq!(server.put(&format!("{MAPS}/a"), &json!({ "metadata": made["metadata"] })).await.good(), made);
}

#[tokio::test]
async fn a_patch_is_refused_for_its_media_type_first_and_cannot_change_the_uid() {
    let (server, path) = (Server::start().await, format!("{MAPS}/a"));
    server.config_map("a", json!({})).await;
    assert_eq!(server.patch(&format!("{path}?force=true"), "apply-patch+cbor", "").await.code, 415);
    assert_eq!(server.patch(&path, MERGE, r#"{"metadata":{"uid":"x"}}"#).await.code, 422);
    assert_eq!(
        server.patch(&path, MERGE, r#"{"metadata":{"uid":"x","resourceVersion":"1"}}"#).await.code,
        409
    );
}
