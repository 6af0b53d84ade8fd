//! The OpenAPI v3 document of `/version`.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/routes/version.go`.

use serde_json::{Value, json};

const INFO: &str = "io.k8s.apimachinery.pkg.version.Info";

/// Describes the response `version`, whose fields are all strings.
pub(super) fn document(version: &Value) -> Value {
    let fields = version.as_object().into_iter().flatten();
    let properties: Value = fields.map(|(name, _)| (name.clone(), json!({ "type": "string" }))).collect();
    let content =
        json!({ "application/json": { "schema": { "$ref": format!("#/components/schemas/{INFO}") } } });
    let responses = json!({ "200": { "description": "OK", "content": content } });
    json!({
        "openapi": "3.0.0",
        "info": { "title": "Kubernetes", "version": version["gitVersion"] },
        "paths": { "/version/": { "get": { "tags": ["version"], "operationId": "getCodeVersion", "responses": responses } } },
        "components": { "schemas": { INFO: { "type": "object", "properties": properties } } },
    })
}
