//! How custom resources are converted, defaulted, encoded and published.

use axum::Router;
use axum::routing::post;
use bytes::Bytes;
use serde_json::{Value, json};

use crate::client::{Server, text};
use crate::custom::{DEFINITIONS, until_reason};
use crate::limits::store;
use crate::program;

const NAME: &str = "boats.example.com";
const V1: &str = "/apis/example.com/v1/namespaces/default/boats";
const V2: &str = "/apis/example.com/v2/namespaces/default/boats";
const MERGE: &str = "merge-patch+json";

fn yaml(text: &str) -> Value {
    skiff_apimachinery::yaml::parse(text).unwrap().0.into_value()
}

/// A CRD with these properties in `v1`, the storage version, and in `v2`.
fn crd(v1: &str, v2: &str) -> Value {
    let versions = [("v1", v1), ("v2", v2)].map(|(name, properties)| {
        let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": yaml(properties) } });
        json!({ "name": name, "served": true, "storage": name == "v1", "schema": schema, "subresources": { "status": {} } })
    });
    let names = json!({ "plural": "boats", "kind": "Boat", "listKind": "Fleet" });
    let spec = json!({ "group": "example.com", "scope": "Namespaced", "names": names, "versions": versions });
    json!({ "metadata": { "name": NAME }, "spec": spec })
}

async fn serve(crd: Value) -> Server {
    let server = Server::start().await;
    server.run();
    let crd = server.post(DEFINITIONS, crd).await.good();
    until_reason(&server, text(&crd, "/metadata/name"), "InitialNamesAccepted").await;
    server
}

/// Stores the boat `a` with these fields, unchecked.
async fn store_boat(server: &Server, version: &str, fields: &str) {
    let mut boat = yaml(fields);
    (boat["apiVersion"], boat["kind"]) = (format!("example.com/{version}").into(), "Boat".into());
    for (field, value) in [("name", "a"), ("namespace", "default"), ("uid", "1")] {
        boat["metadata"][field] = value.into();
    }
    store(server, "example.com/boats/default/a", boat.to_string()).await;
}

#[tokio::test]
async fn the_stored_version_defaults_and_prunes() {
    let v1 = "{sail: {type: string, default: white}, hull: {type: string}}";
    let v2 = "{sail: {type: string}, hull: {type: string, default: oak}, mast: {type: string}}";
    let server = serve(crd(v1, v2)).await;
    let fields = |boat: Value| json!([boat["sail"], boat["hull"], boat["mast"]]);
    for query in ["?dryRun=All", ""] {
        let made = server.post(&format!("{V2}{query}"), yaml("{metadata: {name: b}, mast: tall}")).await;
        assert_eq!(fields(made.good()), json!(["white", "oak", null]), "{query}");
    }
    store_boat(&server, "v1", "{}").await;
    let read = server.get(&format!("{V2}/a")).await.good();
    assert_eq!(
        fields(server.put(&format!("{V2}/a/status"), &read).await.good()),
        json!(["white", null, null])
    );
    assert_eq!(fields(read), json!(["white", null, null]));
}

#[tokio::test]
async fn a_field_that_an_earlier_release_stored_for_another_version_survives_an_update() {
    let server = serve(crd("{hull: {type: string}}", "{hull: {type: string}, mast: {type: string}}")).await;
    store_boat(&server, "v1", "{mast: tall}").await;
    assert_eq!(server.patch(&format!("{V2}/a"), MERGE, r#"{"hull":"oak"}"#).await.good()["mast"], "tall");
    assert_eq!(server.get(&format!("{V2}/a")).await.good()["mast"], "tall");
    assert_eq!(server.get(&format!("{V1}/a")).await.good()["mast"], Value::Null);
}

#[tokio::test]
async fn a_status_that_the_storage_version_lacks_is_not_written_again() {
    let server = serve(crd("{}", "{status: {type: object}}")).await;
    store_boat(&server, "v1", "{}").await;
    let report = async || server.patch(&format!("{V2}/a/status"), MERGE, r#"{"status":{}}"#).await.good();
    assert_eq!(report().await, report().await);
}

#[tokio::test]
async fn a_list_has_the_list_kind_and_whole_items_in_json_and_yaml() {
    let server = serve(crd("{}", "{}")).await;
    for name in ["a", "b"] {
        server.post(V1, json!({ "metadata": { "name": name } })).await.good();
    }
    let list = server.get(V1).await.good();
    assert_eq!((text(&list, "/kind"), text(&list, "/items/1/kind")), ("Fleet", "Boat"));
    let exact = format!("{V1}?limit=9&resourceVersion={}", text(&list, "/metadata/resourceVersion"));
    for path in [
        format!("{exact}&labelSelector=none"),
        exact,
        format!("{V1}/a"),
        format!("{V1}/c"),
        "/apis/example.com".into(),
    ] {
        let reply = server
            .call("GET", &path, &["x-test-certificate: admin", "accept: application/yaml"], Bytes::new())
            .await;
        assert_eq!(yaml(reply.body.as_str().expect("it is not JSON")), server.get(&path).await.body);
    }
}

#[test]
fn yaml_too_large_to_indent_is_in_flow_style() {
    let deep = json!([(0..50).fold(json!("a\n".repeat(100_000)), |inner, _| json!({ "k": inner }))]);
    assert!(skiff_schema::yaml::encode(&deep) == format!("- {}\n", deep[0]));
}

#[tokio::test]
async fn another_kind_is_invalid_and_another_scope_not_found() {
    let server = serve(crd("{}", "{}")).await;
    let raft = yaml("{apiVersion: example.com/v1, kind: Raft, metadata: {name: a}}");
    assert_eq!(server.post(V1, raft.clone()).await.code, 422);
    assert_eq!(server.post("/apis/example.com/v1/boats", raft).await.code, 404);
}

#[tokio::test]
async fn a_change_of_the_crd_ends_watches_without_an_error() {
    let server = serve(crd("{}", "{}")).await;
    let mut events = server.watch(&format!("{V1}?watch=1")).await;
    server
        .patch(&format!("{DEFINITIONS}/{NAME}"), MERGE, r#"{"spec":{"names":{"shortNames":["b"]}}}"#)
        .await
        .good();
    assert_eq!(events.next().await, None);
}

#[tokio::test]
async fn metadata_is_defaulted_checked_and_repaired() {
    let v1 = "{raft: {type: object, x-kubernetes-embedded-resource: true, properties: {
        metadata: {type: object, properties: {name: {type: string, default: spare}}}}}}";
    let server = serve(crd(v1, "{}")).await;
    store_boat(&server, "v1", "{metadata: {unknown: 1}, raft: {metadata: {labels: {a: 1}}}}").await;
    let read = server.get(&format!("{V1}/a")).await.good();
    assert_eq!((read["metadata"].get("unknown"), &read["metadata"]["generation"]), (None, &json!(1)));
    assert_eq!(read["raft"]["metadata"], json!({ "name": "spare" }));
    let refused = server.post(V1, yaml("{raft: {metadata: {name: 1}}}")).await;
    assert!(refused.bad().2.contains("raft.metadata: Invalid value"), "{}", refused.body);
}

#[tokio::test]
async fn the_order_of_a_map_list_is_ratcheted_and_the_api_version_is_not() {
    let v1 =
        "{crew: {type: array, maxItems: 1, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [id],
        items: {type: object, required: [id], properties: {id: {type: integer}}}}}";
    let server = serve(crd(v1, "{apiVersion: {type: string, pattern: v1}}")).await;
    store_boat(&server, "v1", "{crew: [{id: 1}, {id: 2}]}").await;
    for (path, patch, code) in [
        (V1, "{crew: [{id: 2}, {id: 1}]}", 200),
        (V1, "{crew: [{id: 3}, {id: 1}]}", 422),
        (V2, "{metadata: {labels: {a: b}}}", 422),
    ] {
        assert_eq!(
            server.patch(&format!("{path}/a"), MERGE, &yaml(patch).to_string()).await.code,
            code,
            "{patch}"
        );
    }
}

#[tokio::test]
async fn a_crd_from_v1beta1_keeps_unknown_fields_and_need_not_be_structural() {
    for properties in ["{hull: {type: object}}", "{hull: {}}"] {
        let (server, mut crd) = (Server::start().await, crd(properties, properties));
        (crd["apiVersion"], crd["kind"]) =
            ("apiextensions.k8s.io/v1beta1".into(), "CustomResourceDefinition".into());
        store(&server, &format!("apiextensions.k8s.io/customresourcedefinitions/{NAME}"), crd.to_string())
            .await;
        server.run();
        server.api.wait_for_crds().await;
        let made = server.post(V2, yaml("{metadata: {name: a}, hull: {wood: oak}}")).await.good();
        assert_eq!(made["hull"]["wood"], "oak");
    }
}

#[tokio::test]
async fn a_builtin_group_version_hides_that_of_a_crd() {
    let mut crd = crd("{}", "{}");
    crd["metadata"] =
        yaml("{name: boats.node.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}");
    crd["spec"]["group"] = "node.k8s.io".into();
    let server = serve(crd).await;
    for (path, code) in [("v1/runtimeclasses", 200), ("v1/boats", 404), ("v2/boats", 200)] {
        assert_eq!(server.get(&format!("/apis/node.k8s.io/{path}")).await.code, code, "{path}");
    }
}

#[tokio::test]
async fn a_failing_v1beta1_webhook_fails_dry_runs_and_the_deletion_of_the_crd() {
    let webhook = post(async |body: Bytes| {
        let review: Value = serde_json::from_slice(&body).unwrap();
        json!({ "response": { "result": { "message": review["apiVersion"] } } }).to_string()
    });
    let webhook = Router::new().route("/convert", webhook);
    let ((address, authority), mut crd) = (program::start(&["127.0.0.1"], webhook).await, crd("{}", "{}"));
    let config = json!({ "url": format!("https://{address}//convert"), "caBundle": authority });
    let webhook = json!({ "clientConfig": config, "conversionReviewVersions": ["v9", "v1beta1", "v1"] });
    crd["spec"]["conversion"] = json!({ "strategy": "Webhook", "webhook": webhook });
    let server = serve(crd).await;
    let refused = server.post(&format!("{V2}?dryRun=All"), yaml("{metadata: {name: a}}")).await;
    assert!(refused.bad().2.ends_with("failed: apiextensions.k8s.io/v1beta1"), "{}", refused.body);

    store_boat(&server, "v2", "{}").await;
    server.delete(&format!("{DEFINITIONS}/{NAME}"), json!({})).await.good();
    until_reason(&server, NAME, "InstanceDeletionFailed").await;
    store_boat(&server, "v1", "{metadata: {finalizers: [example.com/hold]}}").await;
    until_reason(&server, NAME, "InstanceDeletionInProgress").await;
}

#[tokio::test]
async fn openapi_v2_has_selectable_fields_and_refuses_nothing_valid() {
    let v1 = "{sail: {type: string}, hull: {type: object, required: [wood], properties: {
        wood: {type: string, nullable: true},
        rest: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {a: {type: string}}}}}}";
    let mut crd = crd(v1, "{}");
    crd["spec"]["versions"][0]["selectableFields"] = json!([{ "jsonPath": ".sail" }]);
    let definitions = serve(crd).await.get("/openapi/v2").await.good()["definitions"].take();
    let boat = &definitions["com.example.v1.Boat"];
    assert_eq!(boat["x-kubernetes-selectable-fields"], json!([{ "fieldPath": "sail" }]));
    assert_eq!(
        boat["properties"]["hull"],
        yaml("{type: object, properties: {wood: {}, rest: {x-kubernetes-preserve-unknown-fields: true}}}")
    );
    assert!(definitions["com.example.v1.Fleet"].is_object());
    let schema = &definitions["io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps"];
    assert_eq!(schema["properties"]["enum"]["items"], json!({}));
}
