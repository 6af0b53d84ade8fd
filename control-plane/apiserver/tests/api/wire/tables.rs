//! Server-side Tables, which `kubectl get` prints.

use std::time::Duration;

use serde_json::{Value, json};
use skiff_test_support::wait::Poll;

use super::get_as;
use crate::client::{Server, text};

pub(super) async fn table(server: &Server, path: &str) -> Value {
    get_as(server, path, "application/json;as=Table;v=v1;g=meta.k8s.io").await.good()
}

/// The cells of an object's row, without its age.
async fn cells(server: &Server, path: &str) -> Value {
    let table = table(server, path).await;
    let (columns, cells) =
        (table["columnDefinitions"].as_array().unwrap(), table["rows"][0]["cells"].as_array().unwrap());
    assert_eq!(columns.len(), cells.len());
    columns
        .iter()
        .zip(cells)
        .filter(|(column, _)| column["name"] != "Age")
        .map(|(_, cell)| cell.clone())
        .collect()
}

/// Defines a custom resource and waits until it is served; returns its path.
pub(super) async fn define_things(server: &Server, columns: Value) -> &'static str {
    let schema =
        json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let version = json!({ "name": "v1", "served": true, "storage": true, "schema": schema, "additionalPrinterColumns": columns });
    let names = json!({ "plural": "things", "kind": "Thing" });
    let spec = json!({ "group": "example.com", "scope": "Cluster", "names": names, "versions": [version] });
    let crd = json!({ "metadata": { "name": "things.example.com" }, "spec": spec });
    server.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", crd).await.good();
    let path = "/apis/example.com/v1/things";
    Poll::new(Duration::from_secs(30), Duration::from_millis(10))
        .until_async("the CRD is served", async || server.get(path).await.with_code(200))
        .await;
    path
}

#[tokio::test]
async fn cells_are_upstreams() {
    let server = Server::start().await;
    let pod = |policy| json!({ "containers": [{ "name": "a", "image": "i" }], "restartPolicy": policy });
    let default_class =
        json!({ "name": "x", "annotations": { "ingressclass.kubernetes.io/is-default-class": "true" } });
    let selector = json!({ "matchExpressions": [{ "key": "app", "operator": "In", "values": ["b", "a"] }] });
    let rules = ["a", "b", "c", "d"].map(|host| json!({ "host": host }));
    for (path, mut object, expected) in [
        ("/api/v1/namespaces/default/configmaps", json!({ "data": { "a": "" } }), json!(["x", 1])),
        ("/api/v1/namespaces/default/serviceaccounts", json!({}), json!(["x"])),
        (
            "/api/v1/namespaces/default/endpoints",
            json!({ "subsets": [{ "addresses": [{ "ip": "10.0.0.1" }, { "ip": "fd00::1" }], "ports": [{ "name": "a", "port": 1 }, { "name": "b", "port": 2 }] }] }),
            json!(["x", "10.0.0.1:1,[fd00::1]:1,10.0.0.1:2 + 1 more..."]),
        ),
        (
            "/apis/batch/v1/namespaces/default/cronjobs",
            json!({ "spec": { "schedule": "@daily", "jobTemplate": { "spec": { "template": { "spec": pod("Never") } } } } }),
            json!(["x", "@daily", "<none>", "False", 0, "<none>", "a", "i", "<none>"]),
        ),
        (
            "/apis/apps/v1/namespaces/default/replicasets",
            json!({ "spec": { "replicas": 2, "selector": selector, "template": { "metadata": { "labels": { "app": "a" } }, "spec": pod("Always") } } }),
            json!(["x", 2, 0, 0, "a", "i", "app in (a,b)"]),
        ),
        (
            "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
            json!({ "spec": { "rules": rules } }),
            json!(["x", "<none>", "a,b,c + 1 more...", "", "80"]),
        ),
        (
            "/apis/networking.k8s.io/v1/ingressclasses",
            json!({ "metadata": default_class, "spec": { "controller": "example.com/a" } }),
            json!(["x (default)", "example.com/a", "<none>"]),
        ),
        (
            "/apis/storage.k8s.io/v1/csidrivers",
            json!({ "spec": {} }),
            json!(["x", true, false, false, "<unset>", false, "Persistent"]),
        ),
        (
            "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicybindings",
            json!({ "spec": { "policyName": "p", "validationActions": ["Deny"] } }),
            json!(["x", "p", "<unset>"]),
        ),
    ] {
        object["metadata"]["name"] = "x".into();
        server.post(path, object).await.good();
        assert_eq!(cells(&server, &format!("{path}/x")).await, expected, "{path}");
    }
    assert_eq!(
        cells(&server, "/apis/apps/v1/namespaces/default/replicasets/x/scale").await,
        json!(["x", 2, 0])
    );
    let classes = table(&server, "/apis/networking.k8s.io/v1/ingressclasses").await;
    assert_eq!(text(&classes, "/columnDefinitions/0/format"), "name");
}

#[tokio::test]
async fn only_the_first_table_of_a_watch_defines_columns() {
    let server = Server::start().await;
    for name in ["a", "b"] {
        server.config_map(name, json!({})).await;
    }
    let events = table(&server, "/api/v1/namespaces/default/configmaps?watch=1&timeoutSeconds=1").await;
    let events: Vec<Value> =
        events.as_str().unwrap().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(text(&events[0], "/object/columnDefinitions/0/name"), "Name");
    assert_eq!(events[1]["object"].get("columnDefinitions"), Some(&Value::Null));
    assert_eq!(text(&events[1], "/object/rows/0/cells/0"), "b");
}

#[tokio::test]
async fn a_custom_column_shows_the_first_value_of_its_type() {
    let server = Server::start().await;
    server.run();
    let columns = [
        ("string", ".list[*].name", json!("a")),
        ("string", ".list[?(@.size>1)].name", json!("b")),
        ("string", ".list[0]", json!(r#"{"name":"a","size":1}"#)),
        ("integer", ".ratio", json!(2)),
        ("integer", ".list[0].name", Value::Null),
        ("boolean", ".missing", Value::Null),
        ("date", ".list[0].name", json!("<invalid>")),
    ];
    let defined =
        columns.iter().map(|(kind, path, _)| json!({ "name": path, "type": kind, "jsonPath": path }));
    let path = define_things(&server, defined.collect()).await;
    let list = json!([{ "name": "a", "size": 1 }, { "name": "b", "size": 10 }]);
    let thing = json!({ "apiVersion": "example.com/v1", "kind": "Thing", "metadata": { "name": "x" }, "list": list, "ratio": 2.5 });
    server.post(path, thing).await.good();
    let expected: Value = std::iter::once(json!("x")).chain(columns.map(|(_, _, cell)| cell)).collect();
    assert_eq!(cells(&server, path).await, expected);
}
