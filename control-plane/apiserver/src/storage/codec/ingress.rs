//! Converts Ingresses from `v1beta1` of `extensions` and `networking.k8s.io`, in which Kubernetes stored them before
//! 1.21. They differ from `v1` only in their backends.
//!
//! Upstream: `conversion.go` and `defaults.go` of `pkg/apis/networking/v1beta1`.

use prost::Message;
use serde_json::{Value, json};
use skiff_schema::Gvk;

use super::{items, put, take};

/// The group that has Ingresses today.
pub(super) const GROUP: &str = "networking.k8s.io";

/// Of each message, only the field that leads to a backend.
#[derive(Message)]
struct Ingress {
    #[prost(message, required, tag = "2")]
    spec: IngressSpec,
}

#[derive(Message)]
struct IngressSpec {
    #[prost(message, optional, tag = "1")]
    backend: Option<IngressBackend>,
    #[prost(message, repeated, tag = "3")]
    rules: Vec<IngressRule>,
}

#[derive(Message)]
struct IngressRule {
    #[prost(message, required, tag = "2")]
    value: IngressRuleValue,
}

#[derive(Message)]
struct IngressRuleValue {
    #[prost(message, required, tag = "1")]
    http: HttpIngressRuleValue,
}

#[derive(Message)]
struct HttpIngressRuleValue {
    #[prost(message, repeated, tag = "1")]
    paths: Vec<HttpIngressPath>,
}

#[derive(Message)]
struct HttpIngressPath {
    #[prost(message, required, tag = "2")]
    backend: IngressBackend,
}

#[derive(Message)]
struct IngressBackend {
    #[prost(string, tag = "1")]
    service_name: String,
    #[prost(message, required, tag = "2")]
    service_port: IntOrString,
}

#[derive(Message)]
struct IntOrString {
    #[prost(int32, tag = "2")]
    int_val: i32,
    #[prost(string, tag = "3")]
    str_val: String,
}

pub(super) fn is_v1beta1(gvk: &Gvk) -> bool {
    matches!(
        (gvk.group.as_str(), gvk.version.as_str(), gvk.kind.as_str()),
        ("extensions" | GROUP, "v1beta1", "Ingress")
    )
}

/// Adds the fields of a protobuf message that the schema of `v1` has skipped.
pub(super) fn add_backends(ingress: &mut Value, message: &[u8]) -> Result<(), prost::DecodeError> {
    let IngressSpec { backend, rules } = Ingress::decode(message)?.spec;
    let add = |(object, backend): (Option<&mut Value>, IngressBackend)| {
        let (Some(object), IntOrString { int_val, str_val }) = (object, backend.service_port) else { return };
        put(object, "serviceName", backend.service_name);
        put(object, "servicePort", if str_val.is_empty() { json!(int_val) } else { json!(str_val) });
    };
    if let Some(backend) = backend {
        add((ingress.pointer_mut("/spec/defaultBackend"), backend));
    }
    for (object, rule) in items(ingress, "/spec/rules").zip(rules) {
        let paths = items(object, "/http/paths").zip(rule.value.http.paths);
        paths.map(|(object, path)| (object.get_mut("backend"), path.backend)).for_each(add);
    }
    Ok(())
}

pub(super) fn from_v1beta1(ingress: &mut Value) {
    let Some(spec) = ingress.get_mut("spec") else { return };
    if let Some(backend) = take(spec, "backend") {
        put(spec, "defaultBackend", backend);
    }
    spec.get_mut("defaultBackend").into_iter().for_each(backend);
    for path in items(spec, "/rules").flat_map(|rule| items(rule, "/http/paths")) {
        if path["pathType"].is_null() {
            put(path, "pathType", "ImplementationSpecific");
        }
        path.get_mut("backend").into_iter().for_each(backend);
    }
}

fn backend(backend: &mut Value) {
    // A backend that names a resource has these as zero values.
    let mut take_set = |field| take(backend, field).filter(|value| *value != "" && *value != 0);
    let (name, port) = (take_set("serviceName"), take_set("servicePort"));
    if name.is_some() || port.is_some() {
        let field = if port.as_ref().is_some_and(Value::is_string) { "name" } else { "number" };
        put(backend, "service", json!({ "name": name, "port": { field: port } }));
    }
}
