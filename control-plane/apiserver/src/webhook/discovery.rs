//! Asks an aggregated API server for its resources.
//!
//! Upstream: `k8s.io/kube-aggregator/pkg/apiserver/handler_discovery.go`.

use std::time::Duration;

use axum::http::header::ACCEPT;
use axum::http::{HeaderValue, Method};
use bytes::Bytes;
use futures::TryFutureExt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skiff_apimachinery::json::remove_nulls;

use super::{AGGREGATOR, Unreachable, WebhookClient, headers, read_response};
use crate::aggregation::ApiService;
use crate::cache::Caches;
use crate::client_config::WebhookClientConfig;

const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// `APIResourceDiscovery`. It is decoded because one malformed entry would break every client's discovery.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct ResourceDiscovery {
    resource: String,
    response_kind: GroupVersionKind,
    scope: String,
    singular_resource: String,
    verbs: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    short_names: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    categories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    subresources: Vec<SubresourceDiscovery>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct SubresourceDiscovery {
    subresource: String,
    response_kind: GroupVersionKind,
    verbs: Vec<String>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct GroupVersionKind {
    group: String,
    version: String,
    kind: String,
}

impl ResourceDiscovery {
    fn to_legacy(&self) -> Value {
        let (kind, namespaced) = (&self.response_kind.kind, self.scope == "Namespaced");
        json!({ "name": self.resource, "kind": kind, "namespaced": namespaced, "verbs": self.verbs })
    }
}

/// The resources of an API in an `APIGroupDiscoveryList`.
fn resources_in(mut list: Value, api: &ApiService) -> Option<Vec<ResourceDiscovery>> {
    remove_nulls(&mut list);
    let group = list["items"].as_array()?.iter().find(|group| group["metadata"]["name"] == api.group)?;
    let version = group["versions"].as_array()?.iter().find(|version| version["version"] == api.version)?;
    Vec::deserialize(&version["resources"]).ok()
}

impl WebhookClient {
    /// Updates an API's resources from its own path, or from aggregated discovery if that path responds without them.
    ///
    /// # Errors
    /// The API is unavailable.
    pub(crate) async fn discover(
        &self,
        caches: &Caches,
        endpoint: &WebhookClientConfig,
        api: &mut ApiService,
        timeout: Duration,
    ) -> Result<(), Unreachable> {
        let client = self.transport(caches, endpoint).await?;
        let url_of = |path: &str| format!("{}{path}", endpoint.url().trim_end_matches('/'));
        let (url, mut headers, mut status) = (url_of(&api.path()), headers(AGGREGATOR), None);
        let call = client.send(Method::GET, &url, headers.clone(), Bytes::new());
        let legacy =
            read_response(call.inspect_ok(|response| status = Some(response.status())), timeout).await;
        let legacy = legacy.map_err(|problem| Unreachable::failed_check(&url, &problem));
        if let Some(status) = status
            && !legacy.as_ref().is_ok_and(|list| list.get("resources").is_some())
        {
            headers.insert(ACCEPT, HeaderValue::from_static(AGGREGATED));
            let list =
                read_response(client.send(Method::GET, &url_of("/apis"), headers, Bytes::new()), timeout)
                    .await;
            if let Some(resources) = list.ok().and_then(|list| resources_in(list, api)) {
                api.resources = resources.iter().map(ResourceDiscovery::to_legacy).collect();
                api.aggregated = Some(resources.iter().map(|resource| json!(resource)).collect());
                api.is_fresh = true;
                return if status.is_success() { Ok(()) } else { legacy.map(drop) };
            }
        }
        let legacy = legacy?;
        api.is_fresh = true;
        (api.resources, api.aggregated) = (legacy["resources"].as_array().cloned().unwrap_or_default(), None);
        Ok(())
    }
}
