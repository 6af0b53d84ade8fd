//! What single kinds must and must not be, in the words that clients look for.

use serde_json::{Value, json};

use crate::client::{Reply, Server, text};

const DEFAULT: &str = "/api/v1/namespaces/default";
const MERGE: &str = "merge-patch+json";

fn named(name: &str, more: Value) -> Value {
    let mut object = json!({ "metadata": { "name": name } });
    object.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    object
}

#[track_caller]
fn refused(reply: &Reply, why: &str) {
    let (_, _, message) = reply.bad();
    assert!(message.contains(why), "{message}");
}

async fn with_account() -> Server {
    let server = Server::start().await;
    server.post(&format!("{DEFAULT}/serviceaccounts"), named("default", json!({}))).await.good();
    server
}

#[tokio::test]
async fn what_a_map_holds_has_names_and_may_stay() {
    let server = Server::start().await;
    for plural in ["configmaps", "secrets"] {
        let all = format!("{DEFAULT}/{plural}");
        refused(
            &server.post(&all, named("a", json!({ "data": { "": "YQ==" } }))).await,
            "a valid config key must",
        );
        server.post(&all, named("a", json!({ "immutable": true, "data": { "k": "YQ==" } }))).await.good();
        let path = format!("{all}/a");
        let why = "field is immutable when `immutable` is set";
        refused(&server.patch(&path, MERGE, r#"{"data":{"k":"Yg=="}}"#).await, why);
        refused(&server.patch(&path, MERGE, r#"{"immutable":null}"#).await, why);
        server.patch(&path, MERGE, r#"{"metadata":{"labels":{"a":"b"}}}"#).await.good();
    }
    let old = json!({ "metadata": { "name": "b", "resourceVersion": "5" } });
    let maps = format!("{DEFAULT}/configmaps");
    assert_eq!(server.post(&format!("{maps}?dryRun=All"), old.clone()).await.code, 201);
    let invalid = json!({ "metadata": { "name": "B_", "resourceVersion": "5" } });
    assert_eq!(server.post(&maps, invalid).await.code, 422);
    let again = server.post(&maps, old).await;
    assert_eq!(server.get(&format!("{maps}/b")).await.code, 404);
    assert_eq!(
        (again.code, text(&again.body, "/message")),
        (500, "resourceVersion should not be set on objects to be created")
    );
}

#[tokio::test]
async fn classes_stay_what_others_rely_on() {
    let server = Server::start().await;
    let classes = "/apis/scheduling.k8s.io/v1/priorityclasses";
    server.post(classes, named("a", json!({ "value": 1 }))).await.good();
    refused(
        &server.patch(&format!("{classes}/a"), MERGE, r#"{"value":10}"#).await,
        "value: Forbidden: may not be changed",
    );
    server.patch(&format!("{classes}/a"), MERGE, r#"{"description":"b"}"#).await.good();
    let sets = "/apis/apps/v1/namespaces/default/statefulsets";
    let template = json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{ "name": "c", "image": "i" }] } });
    let spec =
        json!({ "serviceName": "s", "selector": { "matchLabels": { "a": "b" } }, "template": template });
    server.post(sets, named("s", json!({ "spec": spec }))).await.good();
    refused(
        &server.patch(&format!("{sets}/s"), MERGE, r#"{"spec":{"serviceName":"t"}}"#).await,
        "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template'",
    );
    server.patch(&format!("{sets}/s"), MERGE, r#"{"spec":{"replicas":0}}"#).await.good();
}

#[tokio::test]
async fn pods_have_what_their_class_says_or_none() {
    let server = with_account().await;
    let pods = format!("{DEFAULT}/pods");
    let pod = |name: &str, mut spec: Value| {
        spec["containers"] = json!([{ "name": "c", "image": "i" }]);
        named(name, json!({ "spec": spec }))
    };
    let missing = server.post(&pods, pod("a", json!({ "runtimeClassName": "none" }))).await;
    assert_eq!(missing.bad().0, 403);
    refused(&missing, "pod rejected: RuntimeClass \"none\" not found");
    let class = json!({
        "handler": "h", "overhead": { "podFixed": { "cpu": "10m" } },
        "scheduling": { "nodeSelector": { "sealed": "yes" } },
    });
    server.post("/apis/node.k8s.io/v1/runtimeclasses", named("h", class)).await.good();
    let made = server.post(&pods, pod("a", json!({ "runtimeClassName": "h" }))).await.good();
    assert_eq!(made["spec"]["overhead"], json!({ "cpu": "10m" }));
    assert_eq!(made["spec"]["nodeSelector"], json!({ "sealed": "yes" }));
    let settings = json!([{ "name": "foo-", "value": "1" }, { "name": "kernel.shmmax", "value": "1" }]);
    let wrong = server.post(&pods, pod("b", json!({ "securityContext": { "sysctls": settings } }))).await;
    refused(&wrong, "Invalid value: \"foo-\"");
    assert!(!wrong.body.to_string().contains("shmmax"), "{}", wrong.body);
}

#[tokio::test]
async fn who_names_no_class_gets_the_one_for_everybody() {
    let server = Server::start().await;
    let marked = |group: &str, more: Value| {
        let mut class = named("usual", more);
        class["metadata"]["annotations"][format!("{group}.kubernetes.io/is-default-class")] = "true".into();
        class
    };
    let storage = "/apis/storage.k8s.io/v1/storageclasses";
    server.post(storage, marked("storageclass", json!({ "provisioner": "a" }))).await.good();
    let ingresses = "/apis/networking.k8s.io/v1/ingressclasses";
    let spec = json!({ "spec": { "controller": "a/b" } });
    server.post(ingresses, marked("ingressclass", spec)).await.good();
    // The server looks at what it has in memory.
    for classes in [storage, ingresses] {
        while server.get(&format!("{classes}?resourceVersion=0")).await.good()["items"] == json!([]) {}
    }
    let claim = json!({ "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } } });
    let claims = format!("{DEFAULT}/persistentvolumeclaims");
    let claim = server.post(&claims, named("a", claim)).await.good();
    assert_eq!(text(&claim, "/spec/storageClassName"), "usual");
    refused(
        &server.patch(&format!("{claims}/a"), MERGE, r#"{"spec":{"accessModes":["ReadOnlyMany"]}}"#).await,
        "spec is immutable after creation except resources.requests",
    );
    let backend =
        json!({ "spec": { "defaultBackend": { "service": { "name": "s", "port": { "number": 80 } } } } });
    let ingress =
        server.post("/apis/networking.k8s.io/v1/namespaces/default/ingresses", named("a", backend)).await;
    assert_eq!(text(&ingress.good(), "/spec/ingressClassName"), "usual");
}

#[tokio::test]
async fn a_service_of_another_type_gives_back_what_it_does_not_need() {
    let server = Server::start().await;
    let services = format!("{DEFAULT}/services");
    let spec = json!({ "type": "NodePort", "ports": [{ "port": 80 }] });
    let mut service = server.post(&services, named("s", json!({ "spec": spec }))).await.good();
    let port = service["spec"]["ports"][0]["nodePort"].clone();
    let path = format!("{services}/s");
    let plain = named("s", json!({ "spec": { "type": "NodePort", "ports": [{ "port": 81 }] } }));
    let same = server.put(&path, &plain).await.good();
    assert_eq!(
        (&same["spec"]["ports"][0]["nodePort"], &same["spec"]["clusterIP"]),
        (&port, &service["spec"]["clusterIP"])
    );
    service["metadata"].as_object_mut().unwrap().remove("resourceVersion");
    service["spec"]["type"] = "ExternalName".into();
    service["spec"]["externalName"] = "example.com".into();
    let outside = server.put(&path, &service).await.good();
    assert!(
        outside["spec"].get("clusterIP").is_none() && outside["spec"]["ports"][0].get("nodePort").is_none()
    );
    let addresses = server.get("/apis/networking.k8s.io/v1/ipaddresses").await.good();
    assert_eq!(addresses["items"].as_array().unwrap().len(), 1, "that of the API alone");
}

#[tokio::test]
async fn the_network_of_services_and_addresses_of_both_families_are_there() {
    let server = Server::start().await;
    let network = server.get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes").await.good();
    assert_eq!(
        (text(&network, "/spec/cidrs/0"), text(&network, "/status/conditions/0/type")),
        ("10.43.0.0/28", "Ready")
    );
    let addresses = "/apis/networking.k8s.io/v1/ipaddresses";
    let spec = json!({ "spec": { "parentRef": { "resource": "services", "name": "a" } } });
    server.post(addresses, named("fe80::42:1dff:fe84:f9e2", spec.clone())).await.good();
    refused(
        &server.post(addresses, named("FE80::1", spec.clone())).await,
        "must be in canonical form (\"fe80::1\")",
    );
    refused(&server.post(addresses, named("here", spec)).await, "must be a valid IP address");
}

#[tokio::test]
async fn an_event_has_a_source_by_whichever_name() {
    let server = Server::start().await;
    let event = json!({
        "regarding": { "kind": "Pod", "name": "p" }, "reportingController": "tests", "reason": "Test",
        "type": "Normal", "action": "Test", "reportingInstance": "one", "eventTime": "2026-01-01T00:00:00.000000Z",
    });
    server.post("/apis/events.k8s.io/v1/namespaces/default/events", named("e", event)).await.good();
    let found = server.get(&format!("{DEFAULT}/events?fieldSelector=source%3Dtests")).await.good();
    assert_eq!(found["items"].as_array().unwrap().len(), 1);
}
