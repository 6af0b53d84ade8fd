//! The aggregation layer's routing table: the APIServices whose group and version an aggregated API server serves,
//! or an API that is installed in this process.
//!
//! `controllers::apiservice` maintains it, and `http::apiservice_proxy` forwards the requests. Aggregated APIs
//! appear in OpenAPI v3, not in `/openapi/v2`.
//!
//! Upstream: `k8s.io/kube-aggregator`.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::client_config::WebhookClientConfig;
use crate::object;
use crate::resource::Registry;
use crate::rest::InProcessApi;

/// Where an APIService's requests go.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Backend {
    Service(WebhookClientConfig),
    InProcess(Arc<InProcessApi>),
}

/// A group and version served by an aggregated API server.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ApiService {
    pub(crate) group: String,
    pub(crate) version: String,
    /// `groupPriorityMinimum` and `versionPriority`; higher sorts first.
    pub(crate) priority: (i64, i64),
    pub(crate) backend: Backend,
    /// The resources in its Service's discovery document; empty until the first check.
    pub(crate) resources: Vec<Value>,
    /// The same as its Service gave them, where that has only aggregated discovery.
    pub(crate) aggregated: Option<Vec<Value>>,
    /// The URL of its OpenAPI v3 document, relative to this server.
    pub(crate) document: Option<String>,
    /// The last availability check passed.
    pub(crate) is_available: bool,
    /// That check has got its resources.
    pub(crate) is_fresh: bool,
}

impl ApiService {
    /// Parses an APIService; `None` if it is local and none of `in_process`.
    pub(crate) fn read(service: &Value, in_process: &[Arc<InProcessApi>]) -> Option<ApiService> {
        let spec = &service["spec"];
        let text = |field| object::text(spec, field).to_owned();
        let priority = |field| spec[field].as_i64().unwrap_or_default();
        let (group, version) = (text("group"), text("version"));
        let backend = match spec["service"].is_object() {
            true => Backend::Service(WebhookClientConfig::read(spec).with_proxy()),
            false => {
                let api = in_process.iter().find(|api| api.group == group && api.version == version)?;
                Backend::InProcess(api.clone())
            }
        };
        let is_in_process = matches!(backend, Backend::InProcess(_));
        Some(ApiService {
            document: is_in_process.then(|| format!("/openapi/v3/apis/{group}/{version}")),
            group,
            version,
            priority: (priority("groupPriorityMinimum"), priority("versionPriority")),
            backend,
            resources: Vec::new(),
            aggregated: None,
            is_available: is_in_process,
            is_fresh: is_in_process,
        })
    }

    /// Whether both have the same backend and priorities.
    pub(crate) fn has_same_backend(&self, other: &ApiService) -> bool {
        (&self.backend, self.priority) == (&other.backend, other.priority)
    }

    /// Its URL path.
    pub(crate) fn path(&self) -> String {
        format!("/apis/{}/{}", self.group, self.version)
    }

    /// Its resources in the format of aggregated discovery.
    pub(crate) fn entries(&self) -> Vec<Value> {
        if let Some(entries) = &self.aggregated {
            return entries.clone();
        }
        let is_below = |resource: &&Value| object::text(resource, "name").contains('/');
        let (below, whole): (Vec<&Value>, Vec<&Value>) = self.resources.iter().partition(is_below);
        let kind = |resource: &Value| {
            let or = |field, own: &str| match object::text(resource, field) {
                "" => own.to_owned(),
                other => other.to_owned(),
            };
            json!({
                "group": or("group", &self.group), "version": or("version", &self.version), "kind": resource["kind"],
            })
        };
        let entry = |resource: &&Value| {
            let name = object::text(resource, "name");
            let scope = if object::flag(resource, "namespaced") { "Namespaced" } else { "Cluster" };
            let mut entry = json!({
                "resource": name,
                "responseKind": kind(resource),
                "scope": scope,
                "singularResource": resource["singularName"],
                "verbs": resource["verbs"],
            });
            for field in ["shortNames", "categories"] {
                if resource[field].is_array() {
                    entry[field] = resource[field].clone();
                }
            }
            let parts = below.iter().filter_map(|part| {
                let (of, below) = object::text(part, "name").split_once('/')?;
                let described =
                    || json!({ "subresource": below, "responseKind": kind(part), "verbs": part["verbs"] });
                (of == name).then(described)
            });
            let parts: Vec<Value> = parts.collect();
            if !parts.is_empty() {
                entry["subresources"] = parts.into();
            }
            entry
        };
        whole.iter().map(entry).collect()
    }
}

/// A group and version that this server serves itself.
pub(crate) struct LocalApi<'a> {
    pub(crate) group: &'a str,
    pub(crate) version: &'a str,
    pub(crate) is_custom: bool,
    /// As [`ApiService::priority`].
    pub(crate) priority: (i64, i64),
}

/// The groups and versions of a registry. Upstream: `apiVersionPriorities`, and the CRD registration controller.
pub(crate) fn local_apis(registry: &Registry) -> Vec<LocalApi<'_>> {
    let mut all = Vec::new();
    for (index, (group, versions)) in (0_i64..).zip(registry.groups()) {
        for (rank, version) in (1_i64..).zip(versions.into_iter().rev()) {
            let is_custom =
                registry.of(group, version).next().is_some_and(|resource| resource.custom.is_some());
            let priority = if is_custom { (1_000, 100) } else { (18_000 - 100 * index, 15 * rank) };
            all.push(LocalApi { group, version, is_custom, priority });
        }
    }
    all
}

/// All aggregated APIs, in discovery order.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ApiServices(Vec<Arc<ApiService>>);

impl ApiServices {
    pub(crate) fn new(mut all: Vec<ApiService>) -> ApiServices {
        all.sort_by(|a, b| {
            let ahead = b.priority.0.cmp(&a.priority.0).then_with(|| a.group.cmp(&b.group));
            ahead.then_with(|| b.priority.1.cmp(&a.priority.1)).then_with(|| a.version.cmp(&b.version))
        });
        ApiServices(all.into_iter().map(Arc::new).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<ApiService>> {
        self.0.iter()
    }

    pub(crate) fn of(&self, group: &str, version: &str) -> Option<&Arc<ApiService>> {
        self.0.iter().find(|api_service| api_service.group == group && api_service.version == version)
    }

    /// The aggregated API that serves a path, if any.
    pub(crate) fn at(&self, path: &str) -> Option<&Arc<ApiService>> {
        if self.0.is_empty() {
            return None;
        }
        let rest = path.strip_prefix("/apis/").or_else(|| path.strip_prefix("/openapi/v3/apis/"))?;
        let mut parts = rest.split('/');
        self.of(parts.next()?, parts.next()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api_service(group: &str, version: &str, priority: (i64, i64)) -> ApiService {
        let service = json!({ "spec": {
            "group": group, "version": version, "service": { "namespace": "a", "name": "b" },
            "groupPriorityMinimum": priority.0, "versionPriority": priority.1,
        } });
        ApiService::read(&service, &[]).expect("it is served elsewhere")
    }

    #[test]
    fn paths_lead_to_who_serves_them() {
        let all = [
            api_service("a.io", "v1", (10, 1)),
            api_service("a.io", "v2", (10, 2)),
            api_service("b.io", "v1", (20, 1)),
        ];
        let all = ApiServices::new(all.into());
        let order: Vec<String> = all.iter().map(|api_service| api_service.path()).collect();
        assert_eq!(order, ["/apis/b.io/v1", "/apis/a.io/v2", "/apis/a.io/v1"]);
        for path in ["/apis/a.io/v1", "/apis/a.io/v1/things/x", "/openapi/v3/apis/a.io/v1"] {
            assert_eq!(
                all.at(path).map(|api_service| api_service.path()).as_deref(),
                Some("/apis/a.io/v1"),
                "{path}"
            );
        }
        for path in ["/apis/a.io", "/apis/a.io/v3/things", "/apis", "/api/v1/pods", "/openapi/v3"] {
            assert!(all.at(path).is_none(), "{path}");
        }
        assert!(ApiService::read(&json!({ "spec": { "group": "apps", "version": "v1" } }), &[]).is_none());
    }

    #[test]
    fn legacy_discovery_converts_to_aggregated() {
        let list = json!([
            { "name": "pods", "singularName": "pod", "namespaced": true, "kind": "PodMetrics", "verbs": ["get", "list"] },
            { "name": "pods/log", "singularName": "", "namespaced": true, "kind": "Log", "group": "c.io", "verbs": ["get"] },
        ]);
        let mut described = api_service("a.io", "v1", (10, 1));
        described.resources = list.as_array().expect("a list").clone();
        let own = json!({ "group": "a.io", "version": "v1", "kind": "PodMetrics" });
        let below = json!({ "group": "c.io", "version": "v1", "kind": "Log" });
        assert_eq!(
            described.entries(),
            [json!({
                "resource": "pods", "responseKind": own, "scope": "Namespaced", "singularResource": "pod",
                "verbs": ["get", "list"],
                "subresources": [{ "subresource": "log", "responseKind": below, "verbs": ["get"] }],
            })]
        );
    }
}
