//! Admission plugins.

mod audit_annotations;
mod match_policy;
mod plugins;
mod policy_inputs;
mod recorded;
mod resource_claims;
mod subresources;
mod volumes;
mod webhook_inputs;

use bytes::Bytes;
use serde_json::{Value, json};
use skiff_apiserver::Config;
use skiff_apiserver::admission::AdmissionConfig;

use crate::client::{Reply, Server};

/// A server with the `enable`, `disable` and `plugins` of a case: the two flags, and the configuration file's list.
async fn start(case: &Value) -> Server {
    let file = tempfile::NamedTempFile::new().unwrap();
    let content = json!({ "apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": case["plugins"] });
    std::fs::write(&file, content.to_string()).unwrap();
    let [enable, disable] =
        ["enable", "disable"].map(|flag| [case[flag].as_str().unwrap_or_default().to_owned()]);
    let mut config = Config::default();
    config.admission = AdmissionConfig::from_flags(&enable, &disable, Some(file.path())).unwrap();
    Server::with_config(config).await
}

/// Sends `METHOD [PATCH-TYPE] PATH` as the administrator, or as another user. After a write it waits until the cache
/// that plugins read has it.
async fn send_as(server: &Server, user: Option<&str>, request: &str, body: &Value) -> Reply {
    let (method, path) = request.rsplit_once(' ').unwrap();
    let (method, media_type) = method.split_once(' ').unwrap_or((method, "json"));
    let mut headers =
        vec!["x-test-certificate: admin".to_owned(), format!("content-type: application/{media_type}")];
    headers.extend(user.map(|user| format!("impersonate-user: {user}")));
    let headers: Vec<&str> = headers.iter().map(String::as_str).collect();
    let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
    let reply = server.call(method, path, &headers, body).await;
    let text = |pointer: &str| reply.body.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    let client = server.client();
    if let (Some(resource), Ok(revision)) =
        (client.resource_of(text("/apiVersion"), text("/kind")), text("/metadata/resourceVersion").parse())
    {
        client.cache(&resource).unwrap().reaches(revision).await.unwrap();
    }
    reply
}

async fn send(server: &Server, request: &str, body: Value) -> Reply {
    send_as(server, None, request, &body).await
}

/// A pod with one container, and these fields in its spec.
fn pod(name: &str, mut spec: Value) -> Value {
    if spec["containers"].is_null() {
        spec["containers"] = json!([{ "name": "c", "image": "i:1" }]);
    }
    json!({ "metadata": { "name": name }, "spec": spec })
}
