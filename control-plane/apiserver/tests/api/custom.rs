//! Resources that users define.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_kube::{Lister, Loopback, ObjectKey};
use skiff_test_support::wait::expect_that;

use crate::client::{Reply, Server, text};
use crate::webhooks::{block_deletion, program};

pub(crate) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const TRAINS: &str = "/apis/example.com/v1/namespaces/default/trains";

fn definition() -> Value {
    let rules = json!([
        { "rule": "!has(self.first) || !has(self.last) || self.first < self.last", "message": "it must arrive after it has left" },
        { "rule": "self.line == oldSelf.line", "reason": "FieldValueForbidden", "fieldPath": ".line", "messageExpression": "'it stays on ' + oldSelf.line" },
    ]);
    let schema = json!({ "type": "object", "required": ["spec"], "properties": {
        "spec": { "type": "object", "required": ["line"], "x-kubernetes-validations": rules, "properties": {
            "line": { "type": "string", "pattern": "^S[0-9]+$" },
            "cars": { "type": "integer", "minimum": 1, "default": 3 },
            "first": { "type": "integer" }, "last": { "type": "integer" },
            "stops": { "type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"], "items": {
                "type": "object", "required": ["name"], "properties": { "name": { "type": "string" }, "minute": { "type": "integer" } } } },
        } },
        "status": { "type": "object", "properties": { "cars": { "type": "integer" } } },
    } });
    // Upstream rejects selectable fields that differ between versions whose schemas are the same.
    let mut beta = schema.clone();
    beta["description"] = "The beta version.".into();
    json!({
        "metadata": { "name": "trains.example.com" },
        "spec": {
            "group": "example.com", "scope": "Namespaced",
            "names": { "plural": "trains", "kind": "Train", "shortNames": ["tr"] },
            "versions": [
                {
                    "name": "v1", "served": true, "storage": true, "schema": { "openAPIV3Schema": schema },
                    "subresources": {
                        "status": {}, "scale": { "specReplicasPath": ".spec.cars", "statusReplicasPath": ".status.cars" },
                    },
                    "additionalPrinterColumns": [{ "name": "Line", "type": "string", "jsonPath": ".spec.line" }],
                    "selectableFields": [{ "jsonPath": ".spec.line" }],
                },
                { "name": "v1beta1", "served": true, "storage": false, "schema": { "openAPIV3Schema": beta } },
            ],
        },
    })
}

/// A server on which trains are defined.
async fn server() -> Server {
    let server = Server::start().await;
    server.run();
    let mut events = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.post(DEFINITIONS, definition()).await.good();
    while !events.next().await.unwrap()["object"]["status"].to_string().contains("Established") {}
    server
}

async fn train(server: &Server, name: &str, spec: Value) -> Reply {
    let train = json!({ "apiVersion": "example.com/v1", "kind": "Train", "metadata": { "name": name }, "spec": spec });
    server.post(TRAINS, train).await
}

#[tokio::test]
async fn a_definition_says_what_clients_may_select_by() {
    let server = server().await;
    for (name, line) in [("a", "S1"), ("b", "S2"), ("c", "S1")] {
        train(&server, name, json!({ "line": line })).await.good();
    }
    let found = server.get(&format!("{TRAINS}?fieldSelector=spec.line%3DS1")).await.good();
    let names: Vec<&str> =
        found["items"].as_array().unwrap().iter().map(|train| text(train, "/metadata/name")).collect();
    assert_eq!(names, ["a", "c"]);
    assert_eq!(server.get(&format!("{TRAINS}?fieldSelector=spec.cars%3D3")).await.code, 400);
    let other = "/apis/example.com/v1beta1/namespaces/default/trains?fieldSelector=spec.line%3DS1";
    assert_eq!(server.get(other).await.code, 400, "this version lets nobody");
}

#[tokio::test]
async fn a_defined_resource_is_like_all_others() {
    let server = server().await;
    let found = server.get("/apis/example.com/v1").await.good();
    let names: Vec<&str> = found["resources"].as_array().unwrap().iter().map(|r| text(r, "/name")).collect();
    assert_eq!(names, ["trains", "trains/status", "trains/scale"]);
    let group = server.get("/apis/example.com").await.good();
    assert_eq!(text(&group, "/preferredVersion/version"), "v1");
    assert!(
        server
            .get("/openapi/v3/apis/example.com/v1")
            .await
            .good()
            .to_string()
            .contains("com.example.v1.Train")
    );

    let mut events = server.watch(&format!("{TRAINS}?watch=1")).await;
    let made = train(&server, "a", json!({ "line": "S1", "color": "red" })).await.good();
    assert_eq!((&made["spec"]["cars"], made["spec"].get("color")), (&json!(3), None), "filled in and pruned");
    assert_eq!(events.told().await, ("ADDED".to_owned(), "a".to_owned()));
    let old = server.get("/apis/example.com/v1beta1/namespaces/default/trains/a").await.good();
    assert_eq!((text(&old, "/apiVersion"), text(&old, "/spec/line")), ("example.com/v1beta1", "S1"));

    let wrong = train(&server, "b", json!({ "line": "U1", "cars": 0 })).await;
    let (code, reason, message) = wrong.bad();
    assert_eq!((code, reason), (422, "Invalid"));
    assert!(
        message.starts_with("Train.example.com \"b\" is invalid: [") && message.contains("spec.line"),
        "{message}"
    );
    assert!(message.contains("spec.cars"), "{message}");
    let missing = train(&server, "b", json!({})).await;
    assert!(missing.bad().2.contains("spec.line: Required value"), "{}", missing.body);

    let path = format!("{TRAINS}/a");
    let scale =
        server.patch(&format!("{path}/scale"), "merge-patch+json", r#"{"spec":{"replicas":7}}"#).await.good();
    assert_eq!(scale["spec"]["replicas"], 7);
    assert_eq!(server.get(&path).await.good()["spec"]["cars"], 7);
    assert_eq!(server.patch(&path, "strategic-merge-patch+json", "{}").await.code, 415);
    let apply = |stop: &str, manager: &str| {
        let yaml = format!(
            "{{apiVersion: example.com/v1, kind: Train, spec: {{stops: [{{name: {stop}, minute: 1}}]}}}}"
        );
        (format!("{path}?fieldManager={manager}"), yaml)
    };
    for (stop, manager) in [("north", "one"), ("south", "two")] {
        let (path, yaml) = apply(stop, manager);
        server.patch(&path, "apply-patch+yaml", &yaml).await.good();
    }
    assert_eq!(
        server.get(&path).await.good()["spec"]["stops"].as_array().unwrap().len(),
        2,
        "each keeps its own"
    );

    let table = server.call(
        "GET",
        TRAINS,
        &["x-test-certificate: admin", "accept: application/json;as=Table;v=v1;g=meta.k8s.io"],
        Default::default(),
    );
    let table = table.await.good();
    assert_eq!(
        (text(&table, "/columnDefinitions/1/name"), &table["rows"][0]["cells"]),
        ("Line", &json!(["a", "S1"]))
    );
}

#[tokio::test]
async fn client_go_finds_a_defined_resource_in_the_binary_document() {
    let server = server().await;
    let wanted = "accept: application/com.github.proto-openapi.spec.v2@v1.0+protobuf";
    let headers = ["x-test-certificate: admin", wanted];
    let document = server.call("GET", "/openapi/v2", &headers, Default::default()).await;
    let form = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
    assert_eq!(document.headers["content-type"], form);
    assert!(document.good().to_string().contains("com.example.v1.Train"));
}

/// Whether the program that converts has been taken away.
static IS_GONE: AtomicBool = AtomicBool::new(false);

/// Cars were a number in one version, and are a list in the other.
fn converted(request: &Value) -> Value {
    if IS_GONE.load(Ordering::Relaxed) {
        return Value::Null;
    }
    let version = text(request, "/desiredAPIVersion");
    let objects = request["objects"].as_array().unwrap().iter().map(|train| {
        let mut train = train.clone();
        assert_ne!(text(&train, "/apiVersion"), version, "it need not be converted");
        train["apiVersion"] = version.into();
        let cars = &train["spec"]["cars"];
        train["spec"]["cars"] = match cars.as_u64() {
            Some(13) => return json!({ "apiVersion": version }),
            Some(cars) => json!((1..=cars).map(|car| format!("car {car}")).collect::<Vec<_>>()),
            None => cars.as_array().unwrap().len().into(),
        };
        train["metadata"]["annotations"] = json!({ "converted": "yes" });
        train
    });
    json!({ "convertedObjects": objects.collect::<Vec<_>>(), "result": { "status": "Success" } })
}

#[tokio::test]
async fn a_program_of_the_users_converts_between_versions() {
    let (url, authority) = program(converted).await;
    let server = Server::start().await;
    server.run();
    let schema = |cars: Value| {
        let spec = json!({ "type": "object", "properties": { "cars": cars } });
        json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } })
    };
    let list = json!({ "type": "array", "items": { "type": "string" } });
    let mut definition = json!({
        "metadata": { "name": "trains.example.com" },
        "spec": {
            "group": "example.com", "scope": "Namespaced", "names": { "plural": "trains", "kind": "Train" },
            "versions": [
                { "name": "v1", "served": true, "storage": true, "schema": schema(json!({ "type": "integer" })) },
                { "name": "v2", "served": true, "storage": false, "schema": schema(list) },
            ],
            "conversion": { "strategy": "Webhook", "webhook": {
                "clientConfig": { "url": url, "caBundle": authority }, "conversionReviewVersions": ["v1"],
            } },
        },
    });
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.post(DEFINITIONS, definition.clone()).await.good();
    while !definitions.next().await.unwrap()["object"]["status"].to_string().contains("Established") {}

    let newer = TRAINS.replace("/v1/", "/v2/");
    let mut events = server.watch(&format!("{newer}?watch=1")).await;
    train(&server, "a", json!({ "cars": 2 })).await.good();
    let told = events.next().await.unwrap();
    assert_eq!(told["object"]["spec"]["cars"], json!(["car 1", "car 2"]), "a watch sees its own version");
    let made = json!({ "apiVersion": "example.com/v2", "kind": "Train", "metadata": { "name": "b" }, "spec": { "cars": ["x", "y", "z"] } });
    let made = server.post(&newer, made).await.good();
    assert_eq!(made["spec"]["cars"], json!(["car 1", "car 2", "car 3"]), "the response is read back");
    let kept = server.get(&format!("{TRAINS}/b")).await.good();
    assert_eq!((&kept["spec"]["cars"], text(&kept, "/metadata/annotations/converted")), (&json!(3), "yes"));
    let patch = r#"{"spec":{"cars":["only"]}}"#;
    server.patch(&format!("{newer}/b"), "merge-patch+json", patch).await.good();
    assert_eq!(server.get(&format!("{TRAINS}/b")).await.good()["spec"]["cars"], 1);
    let all = server.get(&newer).await.good();
    let cars: Vec<usize> = all["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|t| t["spec"]["cars"].as_array().unwrap().len())
        .collect();
    assert_eq!(cars, [2, 1]);

    // What was written before another version is kept stays readable.
    definition["spec"]["versions"][0]["storage"] = false.into();
    definition["spec"]["versions"][1]["storage"] = true.into();
    definition["spec"]["names"]["shortNames"] = json!(["tr"]);
    let (path, patch) = (format!("{DEFINITIONS}/trains.example.com"), json!({ "spec": definition["spec"] }));
    let patched = server.patch(&path, "merge-patch+json", &patch.to_string()).await.good();
    assert_eq!(patched["status"]["storedVersions"], json!(["v1", "v2"]));
    // The new name is accepted once the new versions are served.
    while definitions.next().await.unwrap()["object"]["status"]["acceptedNames"]["shortNames"].is_null() {}
    assert_eq!(server.get(&format!("{newer}/a")).await.good()["spec"]["cars"].as_array().unwrap().len(), 2);
    assert_eq!(server.get(&format!("{TRAINS}/a")).await.good()["spec"]["cars"], 2);

    let refused = train(&server, "c", json!({ "cars": 13 })).await;
    let (code, reason, message) = refused.bad();
    assert_eq!((code, reason), (500, "InternalError"));
    assert!(message.contains("conversion webhook for example.com/v1, Kind=Train failed"), "{message}");
    server.delete(&format!("{newer}/a"), json!({})).await.good();
    assert_eq!(server.get(&format!("{TRAINS}/a")).await.code, 404);

    // Without the program, what is kept in the newest version can still be deleted with its definition.
    server.delete(&format!("{newer}/b"), json!({})).await.good();
    let made = json!({ "apiVersion": "example.com/v2", "kind": "Train", "metadata": { "name": "d" }, "spec": { "cars": ["x"] } });
    server.post(&newer, made).await.good();
    IS_GONE.store(true, Ordering::Relaxed);
    assert_eq!(server.get(&format!("{TRAINS}/d")).await.code, 500);
    server.delete(&path, json!({})).await.good();
    while definitions.told().await.0 != "DELETED" {}
}

#[tokio::test]
async fn objects_go_before_their_definition() {
    let server = server().await;
    train(&server, "a", json!({ "line": "S1" })).await.good();
    let mut events = server.watch(&format!("{TRAINS}?watch=1")).await;
    assert_eq!(events.told().await.0, "ADDED");
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    definitions.next().await.unwrap();
    server.delete(&format!("{DEFINITIONS}/trains.example.com"), json!({})).await.good();
    assert_eq!(events.told().await.0, "DELETED");
    while definitions.told().await.0 != "DELETED" {}
    while server.get(TRAINS).await.code != 404 {}
}

#[tokio::test]
async fn stored_objects_are_pruned_on_read() {
    let (server, path) = (server().await, format!("{DEFINITIONS}/trains.example.com"));
    let before = server.client().resource_of("example.com/v1", "Train").unwrap();
    train(&server, "a", json!({ "line": "S1", "stops": [{ "name": "north", "minute": 5 }] })).await.good();
    let minute =
        "/spec/versions/0/schema/openAPIV3Schema/properties/spec/properties/stops/items/properties/minute";
    let patch = json!([{ "op": "remove", "path": minute }, { "op": "add", "path": "/spec/names/shortNames/-", "value": "trn" }]);
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.patch(&path, "json-patch+json", &patch.to_string()).await.good();
    // The new name is accepted once the new schema is served.
    while definitions.next().await.unwrap()["object"]["status"]["acceptedNames"]["shortNames"][1].is_null() {}
    // As a request does that began before the change.
    server.client().cache(&before).unwrap().objects("").await.unwrap();

    let pruned = json!([{ "name": "north" }]);
    assert_eq!(server.get(&format!("{TRAINS}/a")).await.good()["spec"]["stops"], pruned);
    assert_eq!(server.get(TRAINS).await.good()["items"][0]["spec"]["stops"], pruned);
    let mut events = server.watch(&format!("{TRAINS}?watch=1")).await;
    assert_eq!(events.next().await.unwrap()["object"]["spec"]["stops"], pruned);
    let beta = server.get(&format!("{}/a", TRAINS.replace("/v1/", "/v1beta1/"))).await.good();
    assert_eq!(beta["spec"]["stops"][0]["minute"], 5, "this version still has the field");
    let labelled = server
        .patch(&format!("{TRAINS}/a"), "merge-patch+json", r#"{"metadata":{"labels":{"a":"b"}}}"#)
        .await;
    assert_eq!(labelled.good()["metadata"]["generation"], 1, "pruning is no change of the spec");
}

/// Waits until a CRD has a condition with this reason.
pub(crate) async fn until_reason(server: &Server, name: &str, reason: &str) {
    let mut events =
        server.watch(&format!("{DEFINITIONS}?watch=1&fieldSelector=metadata.name%3D{name}")).await;
    while !events.next().await.unwrap()["object"]["status"]["conditions"].to_string().contains(reason) {}
}

#[tokio::test]
async fn a_terminating_crd_refuses_creates_and_waits_for_its_objects() {
    let (server, path) = (server().await, format!("{DEFINITIONS}/trains.example.com"));
    assert_eq!(server.get(&path).await.good()["metadata"].get("finalizers"), None);
    train(&server, "a", json!({ "line": "S1" })).await.good();
    let held = format!("{TRAINS}/a");
    server.patch(&held, "merge-patch+json", r#"{"metadata":{"finalizers":["example.com/a"]}}"#).await.good();
    let deleted = server.delete(&path, json!({})).await.good();
    assert_eq!(deleted["metadata"]["finalizers"], json!(["customresourcecleanup.apiextensions.k8s.io"]));
    until_reason(&server, "trains.example.com", "InstanceDeletionInProgress").await;
    let refused = train(&server, "b", json!({ "line": "S1" })).await;
    assert!(refused.bad().2.ends_with("create not allowed while custom resource definition is terminating"));
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.patch(&held, "merge-patch+json", r#"{"metadata":{"finalizers":null}}"#).await.good();
    while definitions.told().await.0 != "DELETED" {}
}

#[tokio::test]
async fn a_crd_is_deleted_after_the_webhook_of_its_objects() {
    let server = server().await;
    train(&server, "a", json!({ "line": "S1" })).await.good();
    block_deletion(&server, "a", &format!("{TRAINS}/a")).await;
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.delete(&format!("{DEFINITIONS}/trains.example.com"), json!({})).await.good();
    while definitions.told().await.0 != "DELETED" {}
}

#[tokio::test]
async fn a_starting_server_does_not_take_custom_resources_for_gone() {
    let first = server().await;
    let (namespace, api_service) =
        ("/api/v1/namespaces/depot", "/apis/apiregistration.k8s.io/v1/apiservices/v1.example.com");
    let trains = "/apis/example.com/v1/namespaces/depot/trains";
    let held = format!("{trains}/held");
    first.post("/api/v1/namespaces", json!({ "metadata": { "name": "depot" } })).await.good();
    let metadata = json!({ "name": "held", "finalizers": ["example.com/hold"] });
    let train = json!({ "apiVersion": "example.com/v1", "kind": "Train", "metadata": metadata, "spec": { "line": "S1" } });
    first.post(trains, train).await.good();
    first.delete(namespace, json!({})).await.good();
    while first.get(api_service).await.code != 200 {}
    let registered = first.get(api_service).await.good();

    let second = first.peer("192.0.2.2:6443", Config::default()).await;
    for path in [held.as_str(), trains, "/apis/example.com/v1", "/apis/example.com"] {
        let early = second.get(path).await;
        assert_eq!(early.bad().0, 503, "{path}");
        assert!(early.headers.contains_key("retry-after"), "{path}");
    }
    assert_eq!(second.get("/apis/apps/v1/namespaces/default/deployments/none").await.code, 404);
    assert_eq!(second.get("/readyz").await.code, 500);
    let registration = "/readyz/autoregister-completion";
    assert_eq!(second.get(registration).await.code, 500);

    second.run();
    second.api.wait_for_crds().await;
    second.api.wait_for_api_services().await;
    assert_eq!(second.get(registration).await.code, 200);
    second.get("/readyz").await.good();
    second.get(&held).await.good();
    while second.get("/apis/example.org/v1").await.code != 404 {}
    assert_eq!(second.get(api_service).await.good()["metadata"]["uid"], registered["metadata"]["uid"]);
    assert_eq!(second.get(namespace).await.good()["status"]["phase"], "Terminating");
    second.patch(&held, "merge-patch+json", r#"{"metadata":{"finalizers":null}}"#).await.good();
    while second.get(namespace).await.code != 404 {}
}

/// A built-in controller changes the CRD that K3s or an earlier release has installed.
#[tokio::test]
async fn a_lister_outlives_a_change_of_its_crd() {
    let server = server().await;
    train(&server, "a", json!({ "line": "S1" })).await.good();
    let client: Arc<dyn Loopback> = Arc::new(server.client());
    let lister =
        Lister::dynamic(&client, client.resource_for_kind("example.com/v1", "Train").unwrap()).unwrap();
    let mut events = lister.events_after(lister.snapshot().await.unwrap().1);
    let names = r#"{"spec":{"names":{"shortNames":["trn"]}}}"#;
    server.patch(&format!("{DEFINITIONS}/trains.example.com"), "merge-patch+json", names).await.good();
    while events.next().await.unwrap().is_ok() {}
    assert!(lister.get(&ObjectKey::new("default", "a")).is_some(), "also before the new cache has synced");

    let mut events = lister.events_after(lister.snapshot().await.unwrap().1);
    train(&server, "b", json!({ "line": "S2" })).await.good();
    while events.next().await.unwrap().unwrap().is_empty() {}
    assert_eq!(lister.all().len(), 2);
}

#[tokio::test]
async fn a_crd_is_served_once_its_names_are_free() {
    let (server, trams) = (server().await, TRAINS.replace("trains", "trams"));
    let mut second = definition();
    second["metadata"]["name"] = "trams.example.com".into();
    second["spec"]["names"] = json!({ "plural": "trams", "kind": "Tram", "shortNames": ["tr"] });
    server.post(DEFINITIONS, second).await.good();
    until_reason(&server, "trams.example.com", "ShortNamesConflict").await;
    assert_eq!(server.get(&trams).await.code, 404);
    server.delete(&format!("{DEFINITIONS}/trains.example.com"), json!({})).await.good();
    until_reason(&server, "trams.example.com", "InitialNamesAccepted").await;
    server.get(&trams).await.good();
}

#[tokio::test]
async fn a_crd_without_served_versions_leaves_no_objects() {
    let (server, path) = (server().await, format!("{DEFINITIONS}/trains.example.com"));
    train(&server, "a", json!({ "line": "S1" })).await.good();
    let unserve = [0, 1]
        .map(|at| json!({ "op": "replace", "path": format!("/spec/versions/{at}/served"), "value": false }));
    server.patch(&path, "json-patch+json", &json!(unserve).to_string()).await.good();
    let mut definitions = server.watch(&format!("{DEFINITIONS}?watch=1")).await;
    server.delete(&path, json!({})).await.good();
    while definitions.told().await.0 != "DELETED" {}
    server.post(DEFINITIONS, definition()).await.good();
    until_reason(&server, "trains.example.com", "InitialNamesAccepted").await;
    assert_eq!(server.get(TRAINS).await.good()["items"], json!([]));
}

#[tokio::test]
async fn a_definition_that_makes_no_sense_is_refused() {
    let server = Server::start().await;
    let mut wrong = definition();
    wrong["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"] = json!({});
    let refused = server.post(DEFINITIONS, wrong).await;
    assert_eq!(refused.bad().0, 422);
    assert!(refused.bad().2.contains("type: Required value: must not be empty"), "{}", refused.body);
}

#[tokio::test]
async fn rules_of_a_definition_count() {
    let server = server().await;
    train(&server, "a", json!({ "line": "S1", "first": 5, "last": 23 })).await.good();
    let backwards = train(&server, "b", json!({ "line": "S1", "first": 5, "last": 4 })).await;
    let (code, _, message) = backwards.bad();
    assert_eq!(code, 422);
    assert!(message.ends_with("spec: Invalid value: it must arrive after it has left"), "{message}");
    let moved = server.patch(&format!("{TRAINS}/a"), "merge-patch+json", r#"{"spec":{"line":"S2"}}"#).await;
    assert!(moved.bad().2.ends_with("spec.line: Forbidden: it stays on S1"), "{}", moved.body);

    let mut wrong = definition();
    wrong["metadata"]["name"] = "boats.example.com".into();
    wrong["spec"]["names"] = json!({ "plural": "boats", "kind": "Boat" });
    let rules = &mut wrong["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]["x-kubernetes-validations"];
    rules[0]["rule"] = "self.first <".into();
    let refused = server.post(DEFINITIONS, wrong).await;
    assert!(refused.bad().2.contains("x-kubernetes-validations[0].rule"), "{}", refused.body);
}

#[tokio::test]
async fn a_status_is_checked_and_says_nothing_else() {
    let server = server().await;
    let mut made = train(&server, "a", json!({ "line": "S1" })).await.good();
    let path = format!("{TRAINS}/a");
    made["metadata"]["labels"] = json!({ "a": "b" });
    made["status"] = json!({ "cars": "many" });
    let wrong = server.put(&format!("{path}/status"), &made).await;
    assert!(
        wrong
            .bad()
            .2
            .contains(r#"status.cars: Invalid value: "string": cars in body must be of type integer"#),
        "{}",
        wrong.body
    );
    made["status"] = json!({ "cars": 3 });
    let told = server.put(&format!("{path}/status"), &made).await.good();
    assert_eq!((&told["status"]["cars"], told["metadata"].get("labels")), (&json!(3), None));
    made["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    let blind = server.put(&path, &made).await;
    assert!(blind.bad().2.ends_with("must be specified for an update"), "{}", blind.body);
}

#[tokio::test]
async fn a_defined_resource_is_described_as_its_users_did() {
    let server = server().await;
    let document = server.get("/openapi/v2").await.good();
    let described = &document["definitions"]["com.example.v1.Train"];
    let schema = &definition()["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    assert_eq!(described["properties"]["status"], schema["properties"]["status"]);
    assert_eq!(described["properties"]["spec"]["properties"]["line"]["pattern"], "^S[0-9]+$");
    let metadata = text(described, "/properties/metadata/$ref").rsplit('/').next().unwrap();
    let made = &document["definitions"][metadata]["properties"]["creationTimestamp"];
    assert!(text(made, "/description").starts_with("CreationTimestamp is a timestamp"));
}

#[tokio::test]
async fn an_update_without_a_change_migrates_to_the_storage_version_once() {
    let server = Server::start().await;
    server.run();
    server.post(DEFINITIONS, definition()).await.good();
    let train = json!({ "apiVersion": "example.com/v1", "kind": "Train", "metadata": { "name": "a" }, "spec": { "line": "S1" } });
    let created = crate::node::eventually("the train is created", async || {
        server.post(TRAINS, train.clone()).await.with_code(201)
    })
    .await;
    let path = format!("{TRAINS}/a");
    let touch = async || server.put(&path, &server.get(&path).await.good()).await.good();
    assert_eq!(touch().await, created.body);
    let mut versions = definition()["spec"]["versions"].take();
    (versions[0]["storage"], versions[1]["storage"]) = (json!(false), json!(true));
    let patch = json!({ "spec": { "versions": versions } }).to_string();
    server.patch(&format!("{DEFINITIONS}/trains.example.com"), "merge-patch+json", &patch).await.good();
    let migrated = crate::node::eventually("the train is migrated", async || {
        expect_that(touch().await, |now| *now != created.body)
    })
    .await;
    assert_eq!(touch().await, migrated);
}
