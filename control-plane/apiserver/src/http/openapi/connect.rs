//! The paths of `log`, `exec`, `attach`, `portforward` and `proxy`, whose bodies are no API objects.

use serde_json::{Value, json};

use crate::resource::{Connector, Registry, Resource};

/// Adds them to an OpenAPI v2 document, or to the v3 document of the core group.
pub(super) fn add(document: &mut Value, registry: &Registry) {
    let is_v3 = document.get("openapi").is_some();
    for resource in registry.of("", "v1") {
        let scope = if resource.namespaced { "/namespaces/{namespace}" } else { "" };
        for &connector in resource.connectors() {
            let path = format!("/api/v1{scope}/{}/{{name}}/{}", resource.plural, connector.name());
            let below = connector.is_proxy().then(|| format!("{path}/{{path}}"));
            for path in std::iter::once(path).chain(below) {
                document["paths"][&path] = item(&path, resource, connector, is_v3);
            }
        }
    }
}

fn item(path: &str, resource: &Resource, connector: Connector, is_v3: bool) -> Value {
    let (title, methods, query) = match connector {
        Connector::Attach => ("Attach", "Get Post", "container stderr stdin stdout tty"),
        Connector::Exec => ("Exec", "Get Post", "command container stderr stdin stdout tty"),
        Connector::Log => {
            ("Log", "Get", "container follow limitBytes previous sinceSeconds tailLines timestamps")
        }
        Connector::PortForward => ("Portforward", "Get Post", "ports"),
        _ if path.ends_with("{path}") => ("ProxyWithPath", "Get Put Post Delete Patch", "path"),
        _ => ("Proxy", "Get Put Post Delete Patch", "path"),
    };
    let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let in_query = query.split(' ').map(|name| parameter(name, "query", is_v3));
    let parameters: Value = in_path.map(|name| parameter(name, "path", is_v3)).chain(in_query).collect();
    let response = match is_v3 {
        true => json!({ "description": "OK", "content": { "*/*": { "schema": { "type": "string" } } } }),
        false => json!({ "description": "OK", "schema": { "type": "string" } }),
    };
    let scope = if resource.namespaced { "Namespaced" } else { "" };
    let mut item = json!({ "parameters": parameters });
    for method in methods.split(' ') {
        let (action, start) = match connector {
            Connector::Log => ("get", "readCoreV1".to_owned()),
            _ => ("connect", format!("connectCoreV1{method}")),
        };
        item[method.to_lowercase()] = json!({
            "operationId": format!("{start}{scope}{}{title}", resource.kind),
            "x-kubernetes-action": action,
            "x-kubernetes-group-version-kind": { "group": "", "kind": connector.kind(), "version": "v1" },
            "responses": { "200": response },
        });
    }
    item
}

fn parameter(name: &str, place: &str, is_v3: bool) -> Value {
    let kind = match name {
        "follow" | "previous" | "stderr" | "stdin" | "stdout" | "timestamps" | "tty" => "boolean",
        "limitBytes" | "ports" | "sinceSeconds" | "tailLines" => "integer",
        _ => "string",
    };
    let required = place == "path";
    match is_v3 {
        true => json!({ "name": name, "in": place, "required": required, "schema": { "type": kind } }),
        false => json!({ "name": name, "in": place, "required": required, "type": kind }),
    }
}
