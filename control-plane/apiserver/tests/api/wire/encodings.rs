//! Metadata-only responses in protobuf, and the OpenAPI documents.

use std::io::Read;

use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use skiff_schema::{Schemas, protobuf};

use super::{ADMIN, MAPS, get_as};
use crate::client::{Server, text};

/// The first frame of a response to what client-go's metadata client accepts.
async fn metadata(server: &Server, method: &str, path: &str, kind: &str) -> Bytes {
    let form = format!(";as={kind};g=meta.k8s.io;v=v1");
    let accept =
        format!("accept: application/vnd.kubernetes.protobuf{form},application/json{form},application/json");
    let response = server.send(method, path, &[ADMIN, &accept], Bytes::new()).await;
    let content_type = response.headers()["content-type"].to_str().unwrap();
    assert!(content_type.starts_with("application/vnd.kubernetes.protobuf"), "{path}: {content_type}");
    response.into_body().frame().await.unwrap().unwrap().into_data().unwrap()
}

fn decode(body: &[u8]) -> Value {
    protobuf::decode(body, Schemas::builtin(), None).unwrap()
}

#[tokio::test]
async fn metadata_comes_in_protobuf_for_built_in_and_custom_resources() {
    let server = Server::start().await;
    server.run();
    let things = super::tables::define_things(&server, json!([])).await;
    server
        .post(things, json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "a" } }))
        .await
        .good();
    server.config_map("a", json!({})).await;
    for path in [MAPS, things] {
        let whole = server.get(&format!("{path}/a")).await.good();
        let one = decode(&metadata(&server, "GET", &format!("{path}/a"), "PartialObjectMetadata").await);
        let expected = json!({ "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": whole["metadata"] });
        assert_eq!(one, expected);
        let selected = format!("{path}?fieldSelector=metadata.name=a");
        let list = decode(&metadata(&server, "GET", &selected, "PartialObjectMetadataList").await);
        assert_eq!(
            (text(&list, "/kind"), &list["items"]),
            ("PartialObjectMetadataList", &json!([{ "metadata": whole["metadata"] }]))
        );
        let frame = metadata(&server, "GET", &format!("{selected}&watch"), "PartialObjectMetadata").await;
        let schema = Schemas::builtin().get("meta.k8s.io", "v1", "PartialObjectMetadata").unwrap();
        assert_eq!(frame, protobuf::watch_frame("ADDED", &expected, schema).unwrap());
        let deleted =
            decode(&metadata(&server, "DELETE", &format!("{path}/a"), "PartialObjectMetadata").await);
        assert_eq!(deleted["status"], "Success");
    }
    assert_eq!(get_as(&server, things, "application/vnd.kubernetes.protobuf").await.code, 406);
}

#[tokio::test]
async fn openapi_describes_types_and_fields() {
    let server = Server::start().await;
    let (v2, v3) =
        (server.get("/openapi/v2").await.good(), server.get("/openapi/v3/apis/apps/v1").await.good());
    for definitions in [&v2["definitions"], &v3["components"]["schemas"]] {
        let deployment = &definitions["io.k8s.api.apps.v1.Deployment"];
        assert!(text(deployment, "/description").starts_with("Deployment enables declarative updates"));
        assert!(text(deployment, "/properties/spec/description").contains("desired behavior"));
        let fields = definitions["io.k8s.api.core.v1.Container"]["properties"].as_object().unwrap();
        assert!(fields.values().all(|field| field["description"].is_string()), "{fields:?}");
        assert!(text(&fields["command"], "/description").contains(r#""$$(VAR_NAME)""#));
    }
    let probe = &v3["components"]["schemas"]["io.k8s.api.core.v1.Container"]["properties"]["livenessProbe"];
    assert!(probe.get("$ref").is_none() && text(probe, "/allOf/0/$ref").ends_with("Probe"), "{probe}");

    let response =
        server.send("GET", "/openapi/v3/apis/apps/v1", &[ADMIN, "accept-encoding: gzip"], Bytes::new()).await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    let (body, mut inflated) = (response.into_body().collect().await.unwrap().to_bytes(), String::new());
    flate2::read::GzDecoder::new(&*body).read_to_string(&mut inflated).unwrap();
    assert!(serde_json::from_str::<Value>(&inflated).unwrap() == v3);
}

#[tokio::test]
async fn json_is_indented_for_curl_and_on_request_but_not_in_a_watch() {
    let (server, path) = (Server::start().await, "/api/v1/namespaces/default/configmaps");
    let data = json!({ "k": r#"{"a": [1, \"]\"#.repeat(1000) });
    server.post(path, json!({ "metadata": { "name": "a" }, "data": data })).await.good();
    for (rest, agent, is_indented) in [
        ("/a", "curl/8", true),
        ("/missing", "Wget", true),
        ("?pretty=true", "kubectl", true),
        ("/a", "kubectl", false),
        ("/a?pretty=false", "curl/8", false),
        ("?watch=1&timeoutSeconds=1&fieldSelector=metadata.name%3Da", "curl/8", false),
    ] {
        let agent = format!("user-agent: {agent}");
        let response = server.send("GET", &format!("{path}{rest}"), &[ADMIN, &agent], Bytes::new()).await;
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let value: Value = serde_json::from_slice(&body).unwrap();
        let wanted = if is_indented { format!("{value:#}") } else { value.to_string() };
        assert_eq!(String::from_utf8_lossy(&body).trim_end(), wanted, "{rest} {agent}");
        assert!(value["kind"] != "ConfigMap" || value["data"] == data, "{rest} {agent}");
    }
}
