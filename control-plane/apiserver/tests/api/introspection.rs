//! What a server says about itself, and compression.

use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use skiff_apiserver::Config;

use crate::client::{Server, text};
use crate::node::eventually;

const ADMIN: &str = "x-test-certificate: admin";

#[tokio::test]
async fn a_server_publishes_its_identity_flags_and_schemas() {
    let mut config = Config::default();
    config.flags = vec![("a".to_owned(), "b".to_owned())];
    let server = Server::with_config(config).await;
    tokio::spawn(server.api.clone().publish_identity("host".to_owned()));
    let found = async |path: &str| server.get(path).await.with_code(200);
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    let path = format!("{leases}/apiserver-dd6egxogzxmivwqge6rcnj6rwi");
    let lease = eventually("the Lease is there", async || found(&path).await).await.body;
    assert_eq!(lease["metadata"]["labels"]["apiserver.kubernetes.io/identity"], "kube-apiserver");
    let info = eventually("cluster-info is there", async || {
        found("/api/v1/namespaces/kube-public/configmaps/cluster-info").await
    })
    .await;
    assert!(text(&info.body, "/data/kubeconfig").contains("server: https://127.0.0.1:6443"));

    assert!(text(&server.get("/flagz").await.good(), "").ends_with("\na=b\n"));
    let accept = "accept: application/json;v=v1beta1;g=config.k8s.io;as=Statusz";
    let status = server.call("GET", "/statusz", &[ADMIN, accept], Bytes::new()).await.good();
    assert_eq!((text(&status, "/kind"), text(&status, "/emulationVersion")), ("Statusz", "1.36"));
    for (accept, code) in [
        ("accept: application/json", 406),
        ("accept: application/yaml;v=v1alpha1;g=config.k8s.io;as=Flagz", 200),
    ] {
        assert_eq!(server.call("GET", "/flagz", &[ADMIN, accept], Bytes::new()).await.code, code);
    }

    let core = server.get("/openapi/v3/api/v1").await.good();
    let policy = &core["components"]["schemas"]["io.k8s.api.core.v1.PodSpec"]["properties"]["restartPolicy"];
    assert_eq!(policy["enum"], json!(["Always", "Never", "OnFailure"]));
    let exec = &core["paths"]["/api/v1/namespaces/{namespace}/pods/{name}/exec"];
    assert_eq!(exec["post"]["operationId"], "connectCoreV1PostNamespacedPodExec");
}

#[tokio::test]
async fn only_a_large_list_is_compressed() {
    let (server, path) = (Server::start().await, "/api/v1/namespaces/default/configmaps");
    let headers = [ADMIN, "accept-encoding: gzip"];
    let list = || server.send("GET", path, &headers, Bytes::new());
    assert!(!list().await.headers().contains_key("content-encoding"));
    let data = json!({ "k": "x".repeat(300_000) });
    server.post(path, json!({ "metadata": { "name": "a" }, "data": data })).await.good();
    let response = list().await;
    assert_eq!(response.headers()["content-encoding"], "gzip");
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let listed: Value = serde_json::from_reader(flate2::read::GzDecoder::new(&body[..])).unwrap();
    assert_eq!(listed["items"][0]["data"], data);
}
