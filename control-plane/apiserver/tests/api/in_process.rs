//! What components in the server's process build on: an API of their own, and requests to a kubelet.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;
use skiff_apiserver::error::{Error, Result};
use skiff_apiserver::rest::{Item, Predicate, Storage, TableColumn};
use skiff_kube::core::ConfigMap;
use skiff_kube::{KubeletClient, Lister, Loopback, Method, ObjectKey, Request};
use skiff_test_support::wait::expect_that;

use crate::audits::Kept;
use crate::client::{Reply, Server, text};
use crate::node::{ADMIN, Node, eventually};

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const API_SERVICE: &str = "/apis/apiregistration.k8s.io/v1/apiservices/v1.extra.example.com";
const API: &str = "/apis/extra.example.com/v1";
const SHADOWS: &str = "/apis/extra.example.com/v1/namespaces/default/shadows";

/// A Shadow for each ConfigMap.
struct Shadows(Lister<ConfigMap>);
struct Shadow(String);

impl Item for Shadow {
    fn to_json(&self) -> Result<Value> {
        Ok(json!({ "metadata": { "name": self.0 }, "length": self.0.len() }))
    }

    fn to_protobuf(&self) -> Vec<u8> {
        self.0.clone().into()
    }

    fn cells(&self) -> Vec<String> {
        vec![self.0.len().to_string()]
    }
}

#[async_trait]
impl Storage for Shadows {
    fn kind(&self) -> &'static str {
        "Shadow"
    }

    fn plural(&self) -> &'static str {
        "shadows"
    }

    fn is_namespaced(&self) -> bool {
        true
    }

    fn schema(&self) -> Value {
        json!({ "type": "object", "properties": { "length": { "type": "integer" } } })
    }

    fn columns(&self) -> &'static [TableColumn] {
        &[("Length", "quantity")]
    }

    async fn get(&self, key: &ObjectKey) -> Result<Box<dyn Item>> {
        let map = self.0.get(key).ok_or_else(|| Error::from_code(404, "no such shadow"))?;
        Ok(Box::new(Shadow(map.name().to_owned())))
    }

    async fn list(&self, namespace: &str, selects: Predicate<'_>) -> Result<Vec<Box<dyn Item>>> {
        let maps = self.0.list(namespace).into_iter().filter(|map| selects(&**map));
        Ok(maps.map(|map| Box::new(Shadow(map.name().to_owned())) as _).collect())
    }
}

async fn wait_for_code(server: &Server, path: &str, code: u16) {
    eventually(&format!("{path} answers {code}"), async || server.get(path).await.with_code(code)).await;
}

/// Installs the API and its APIService, and creates the ConfigMaps `a` and `bc` with the label `app`.
async fn install(server: &Server) -> Arc<dyn Storage> {
    server.run();
    let client: Arc<dyn Loopback> = Arc::new(server.client());
    let storage: Arc<dyn Storage> = Arc::new(Shadows(Lister::new(&client).unwrap()));
    server.api.install_api("extra.example.com", "v1", std::slice::from_ref(&storage));
    assert_eq!(server.get(API).await.code, 404, "it needs its APIService");
    let spec = json!({ "group": "extra.example.com", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100 });
    server
        .post(API_SERVICES, json!({ "metadata": { "name": "v1.extra.example.com" }, "spec": spec }))
        .await
        .good();
    for name in ["a", "bc"] {
        server.config_map(name, json!({ "app": name })).await;
    }
    wait_for_code(server, &format!("{SHADOWS}/bc"), 200).await;
    storage
}

async fn get_as(server: &Server, path: &str, accept: &str) -> Reply {
    server.call("GET", path, &[ADMIN, &format!("accept: {accept}")], Bytes::new()).await
}

#[tokio::test]
async fn an_installed_api_is_discovered_selected_and_encoded() {
    let server = Server::start().await;
    let _storage = install(&server).await;
    let resource = json!({ "name": "shadows", "singularName": "", "namespaced": true, "kind": "Shadow", "verbs": ["get", "list"] });
    assert_eq!(server.get(API).await.good()["resources"], json!([resource]));
    let all =
        get_as(&server, "/apis", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList")
            .await;
    let version = &all.body["items"].as_array().unwrap().last().unwrap()["versions"][0];
    assert_eq!(
        [text(version, "/freshness"), text(version, "/resources/0/responseKind/kind")],
        ["Current", "Shadow"]
    );
    let index = server.get("/openapi/v3").await.good();
    let document = server.get(text(&index["paths"][&API[1..]], "/serverRelativeURL")).await.good();
    assert_eq!(
        document["components"]["schemas"]["com.example.extra.v1.Shadow"]["properties"]["length"]["type"],
        "integer"
    );

    let item = json!({ "metadata": { "name": "bc" }, "length": 2 });
    let list = json!({ "kind": "ShadowList", "apiVersion": "extra.example.com/v1", "metadata": {}, "items": [item] });
    for query in
        ["labelSelector=app,app!%3Da", "fieldSelector=metadata.name%3Dbc,metadata.namespace%3Ddefault"]
    {
        assert_eq!(server.get(&format!("{SHADOWS}?{query}")).await.good(), list);
        assert_eq!(server.get(&format!("{API}/shadows?{query}")).await.good(), list);
    }
    let (one, both) = (format!("{SHADOWS}/bc"), format!("{SHADOWS}?labelSelector=app"));
    assert_eq!(server.get(&one).await.good()["kind"], "Shadow");
    let table = get_as(&server, &both, "application/json;as=Table;v=v1;g=meta.k8s.io").await.good();
    assert_eq!(table["columnDefinitions"][1]["name"], "Length");
    assert_eq!(
        (&table["rows"][1]["cells"], text(&table, "/rows/1/object/metadata/name")),
        (&json!(["bc", "2"]), "bc")
    );
    let metadata = get_as(&server, &both, "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io")
        .await
        .good();
    assert_eq!(
        (text(&metadata, "/kind"), &metadata["items"][0]["length"]),
        ("PartialObjectMetadataList", &Value::Null)
    );
    for (path, expected) in [
        (&one, &b"k8s\0\x0a\x1e\x0a\x14extra.example.com/v1\x12\x06Shadow\x12\x02bc"[..]),
        (&both, b"k8s\0\x0a\x22\x0a\x14extra.example.com/v1\x12\x0aShadowList\x12\x07\x12\x01a\x12\x02bc"),
    ] {
        let accept = "accept: application/vnd.kubernetes.protobuf, */*";
        let response = server.send("GET", path, &[ADMIN, accept], Bytes::new()).await;
        assert_eq!(response.headers()["content-type"], "application/vnd.kubernetes.protobuf");
        assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), expected);
    }

    for (method, path, code) in [
        ("GET", format!("{SHADOWS}?fieldSelector=spec.nodeName%3Dn"), 400),
        ("GET", format!("{SHADOWS}?labelSelector=%3D%3D"), 400),
        ("GET", format!("{SHADOWS}/absent"), 404),
        ("GET", format!("{SHADOWS}/a/status"), 404),
        ("GET", format!("{API}/others"), 404),
        ("GET", format!("{SHADOWS}?watch=1"), 405),
        ("DELETE", one.clone(), 405),
        ("POST", API.to_owned(), 405),
    ] {
        assert_eq!(server.call(method, &path, &[ADMIN], Bytes::new()).await.bad().0, code, "{method} {path}");
    }
    assert_eq!(get_as(&server, &one, "text/html").await.code, 406);
}

#[tokio::test]
async fn its_requests_are_authorized_and_audited() {
    let policy = "{apiVersion: audit.k8s.io/v1, kind: Policy, omitStages: [RequestReceived], \
                  rules: [{level: Metadata, users: ['system:jane']}]}";
    let log = Kept::default();
    let server =
        Server::with_audit(Some(Audit::new(policy.as_bytes(), Box::new(log.clone())).unwrap())).await;
    let _storage = install(&server).await;
    let jane = server.call("GET", SHADOWS, &["x-test-certificate: jane"], Bytes::new()).await;
    assert!(jane.bad().2.starts_with("shadows.extra.example.com is forbidden"), "{}", jane.body);
    let event =
        eventually("an event is logged", async || log.take().pop().ok_or_else(|| "no event".to_owned()))
            .await;
    assert_eq!([text(&event, "/verb"), text(&event, "/objectRef/resource")], ["list", "shadows"]);
    assert_eq!(event["responseStatus"]["code"], 403);
}

#[tokio::test]
async fn its_api_service_decides_who_serves_it() {
    let server = Server::start().await;
    let storage = install(&server).await;
    for (service, reason, code) in [
        (json!({ "namespace": "default", "name": "absent" }), "ServiceNotFound", 503),
        (Value::Null, "Local", 200),
    ] {
        let patch = json!({ "spec": { "service": service } }).to_string();
        server.patch(API_SERVICE, "merge-patch+json", &patch).await.good();
        wait_for_code(&server, SHADOWS, code).await;
        let has_reason = |reply: &Reply| reply.body["status"]["conditions"][0]["reason"] == reason;
        eventually(&format!("the reason is {reason}"), async || {
            expect_that(server.get(API_SERVICE).await, has_reason)
        })
        .await;
    }
    drop(storage);
    assert_eq!(server.get(SHADOWS).await.code, 503);
    server.delete(API_SERVICE, json!({})).await.good();
    wait_for_code(&server, API, 404).await;
}

#[tokio::test]
async fn a_component_reaches_a_kubelet() {
    let server = Server::start().await;
    let node = Node::join(&server).await;
    let post =
        |path: &str| Request { method: Method::POST, body: b"{}".into(), ..Request::get(path.to_owned()) };
    assert_eq!(server.api.send("n1", post("/healthz")).await.unwrap(), "ok");
    assert_eq!(node.last_request(), "POST /healthz");
    let refused = server.api.send("n1", post("/containerLogs/default/p/c?previous")).await.unwrap_err();
    assert_eq!((refused.code(), &*refused.to_string()), (Some(400), "status 400: no previous container"));
    assert!(server.api.send("absent", post("/healthz")).await.unwrap_err().is_not_found());
}
