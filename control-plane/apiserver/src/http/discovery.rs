//! API discovery: legacy (`/api`, `/apis` and below) and aggregated.
//!
//! Upstream: `k8s.io/apiserver/pkg/endpoints/discovery`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use sha2::{Digest, Sha256};

use crate::aggregation::{ApiServices, Backend, local_apis};
use crate::resource::crd::version_priority;
use crate::resource::{Registry, Resource};

/// The local and the aggregated APIs.
#[derive(Clone, Copy)]
pub(super) struct Served<'a> {
    pub(super) registry: &'a Registry,
    pub(super) api_services: &'a ApiServices,
}

impl<'a> Served<'a> {
    /// The groups in the order of discovery, each with its versions, the preferred one first.
    pub(super) fn groups(self) -> Vec<(&'a str, Vec<&'a str>)> {
        let local = local_apis(self.registry).into_iter().map(|api| (api.group, api.version, api.priority));
        let remote =
            self.api_services.iter().map(|api| (api.group.as_str(), api.version.as_str(), api.priority));
        let mut groups: BTreeMap<&str, BTreeMap<&str, (i64, i64)>> = BTreeMap::new();
        for (group, version, priority) in local.chain(remote) {
            groups.entry(group).or_default().insert(version, priority);
        }
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_cached_key(|(group, versions)| {
            let is_first = matches!(*group, "" | "apiregistration.k8s.io");
            Reverse((is_first, versions.values().map(|priority| priority.0).max()))
        });
        let sorted = groups.into_iter().map(|(group, priorities)| {
            let mut versions: Vec<&str> = priorities.keys().copied().collect();
            versions
                .sort_by_cached_key(|version| (Reverse(priorities[version].1), version_priority(version)));
            (group, versions)
        });
        sorted.collect()
    }
}

/// The version of aggregated discovery that the client accepts; `None` for legacy discovery.
pub(super) fn aggregated_version(headers: &HeaderMap) -> Option<&'static str> {
    let accepted = headers.get(ACCEPT)?.to_str().ok()?;
    accepted.split(',').find_map(|clause| {
        let has = |text: &str| clause.split(';').any(|part| part.trim() == text);
        if !has("as=APIGroupDiscoveryList") || !has("g=apidiscovery.k8s.io") {
            return None;
        }
        ["v2", "v2beta1"].into_iter().find(|version| has(&format!("v={version}")))
    })
}

/// Whether the client asks only for what this server itself serves.
pub(super) fn excludes_peers(headers: &HeaderMap) -> bool {
    let preferred = headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok()?.split(',').next());
    preferred.is_some_and(|clause| clause.split(';').any(|part| part.trim() == "profile=nopeer"))
}

/// `/api`: the versions of the core group.
pub(super) fn core_versions(host: &str) -> Value {
    json!({
        "kind": "APIVersions",
        "versions": ["v1"],
        "serverAddressByClientCIDRs": [{ "clientCIDR": "0.0.0.0/0", "serverAddress": host }],
    })
}

/// `/apis`: the other groups.
pub(super) fn groups(served: Served<'_>) -> Value {
    let groups = served.groups();
    let groups = groups.iter().filter(|(group, _)| !group.is_empty());
    let groups: Vec<Value> = groups.map(|(name, versions)| describe(name, versions)).collect();
    json!({ "kind": "APIGroupList", "apiVersion": "v1", "groups": groups })
}

/// `/apis/apps`: a group.
pub(super) fn group(served: Served<'_>, name: &str) -> Option<Value> {
    let groups = served.groups();
    let (name, versions) = groups.iter().find(|(group, _)| *group == name && !group.is_empty())?;
    let mut group =
        Map::from_iter([("kind".to_owned(), "APIGroup".into()), ("apiVersion".to_owned(), "v1".into())]);
    if let Value::Object(described) = describe(name, versions) {
        group.extend(described);
    }
    Some(group.into())
}

fn describe(name: &str, versions: &[&str]) -> Value {
    let version = |version: &&str| json!({ "groupVersion": format!("{name}/{version}"), "version": version });
    json!({
        "name": name,
        "versions": versions.iter().map(version).collect::<Vec<_>>(),
        "preferredVersion": versions.first().map(version),
    })
}

/// `/api/v1`, `/apis/apps/v1`: the resources of a group and version.
pub(super) fn resources(registry: &Registry, group: &str, version: &str) -> Option<Value> {
    let mut described = Vec::new();
    let mut served: Vec<_> = registry.of(group, version).collect();
    served.sort_by(|a, b| a.plural.cmp(&b.plural));
    for resource in served {
        described.push(whole(resource));
        described.extend(sorted(resource).into_iter().map(|part| below(resource, &part)));
    }
    if described.is_empty() {
        return None;
    }
    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let mut list = json!({ "kind": "APIResourceList" });
    if !group.is_empty() {
        list["apiVersion"] = "v1".into();
    }
    list["groupVersion"] = group_version.into();
    list["resources"] = described.into();
    Some(list)
}

/// A subresource as discovery lists it.
struct Subresource {
    name: &'static str,
    /// Group, version and kind, where they are not the resource's own.
    kind: Option<(&'static str, &'static str, &'static str)>,
    verbs: &'static [&'static str],
}

fn sorted(resource: &Resource) -> Vec<Subresource> {
    let stored = resource.subresources.iter();
    let stored =
        stored.map(|one| Subresource { name: one.name, kind: one.part.kind(), verbs: one.part.verbs() });
    let connectors = resource.connectors().iter();
    let connectors = connectors.map(|one| Subresource {
        name: one.name(),
        kind: Some(("", "v1", one.kind())),
        verbs: one.verbs(),
    });
    let mut parts: Vec<Subresource> = stored.chain(connectors).collect();
    if resource.custom.is_none() {
        parts.sort_by_key(|part| part.name);
    }
    parts
}

fn whole(resource: &Resource) -> Value {
    let mut described = json!({
        "name": resource.plural,
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": resource.verbs,
    });
    if !resource.short_names.is_empty() {
        described["shortNames"] = json!(resource.short_names);
    }
    if !resource.categories.is_empty() {
        described["categories"] = json!(resource.categories);
    }
    if let Some(storage) = &resource.storage {
        described["storageVersionHash"] = version_hash(&storage.api_version, &resource.kind).into();
    }
    described
}

/// The `storageVersionHash`, which changes with the storage version.
fn version_hash(api_version: &str, kind: &str) -> String {
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let hash = Sha256::digest(format!("{group}/{version}/{kind}"));
    STANDARD.encode(&hash[..8])
}

fn below(resource: &Resource, part: &Subresource) -> Value {
    let mut described = json!({
        "name": format!("{}/{}", resource.plural, part.name),
        "singularName": "",
        "namespaced": resource.namespaced,
    });
    if let Some((group, version, kind)) = part.kind {
        if !group.is_empty() {
            described["group"] = group.into();
            described["version"] = version.into();
        }
        described["kind"] = kind.into();
    } else {
        described["kind"] = resource.kind.clone().into();
    }
    described["verbs"] = json!(part.verbs);
    described
}

/// Aggregated discovery: the core group for `/api`, or the others for `/apis`.
pub(super) fn aggregated(served: Served<'_>, version: &str, core: bool) -> Value {
    let groups = served.groups();
    let groups = groups.iter().filter(|(group, _)| group.is_empty() == core);
    let items: Vec<Value> = groups
        .map(|(group, versions)| {
            let versions: Vec<Value> = versions
                .iter()
                .map(|version| {
                    let api_service = served.api_services.of(group, version);
                    let resources = match api_service.map(|one| (one, &one.backend)) {
                        None => entries(served.registry, group, version),
                        Some((_, Backend::InProcess(api))) => entries(&api.registry, group, version),
                        Some((one, Backend::Service(_))) => one.entries(),
                    };
                    let is_known = api_service.is_none_or(|api_service| api_service.is_fresh);
                    let freshness = if is_known { "Current" } else { "Stale" };
                    match resources.is_empty() {
                        true => json!({ "version": version, "freshness": freshness }),
                        false => {
                            json!({ "version": version, "resources": resources, "freshness": freshness })
                        }
                    }
                })
                .collect();
            let metadata = match *group {
                "" => json!({}),
                name => json!({ "name": name }),
            };
            json!({ "metadata": metadata, "versions": versions })
        })
        .collect();
    json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {},
        "items": items,
    })
}

fn entries(registry: &Registry, group: &str, version: &str) -> Vec<Value> {
    let mut served: Vec<_> = registry.of(group, version).collect();
    served.sort_by(|a, b| a.plural.cmp(&b.plural));
    served.into_iter().map(|resource| entry(resource)).collect()
}

fn entry(resource: &Resource) -> Value {
    let kind =
        |group: &str, version: &str, kind: &str| json!({ "group": group, "version": version, "kind": kind });
    let own = kind(&resource.group, &resource.version, &resource.kind);
    let scope = if resource.namespaced { "Namespaced" } else { "Cluster" };
    let mut described = json!({
        "resource": resource.plural,
        "responseKind": own,
        "scope": scope,
        "singularResource": resource.singular,
        "verbs": resource.verbs,
    });
    if !resource.short_names.is_empty() {
        described["shortNames"] = json!(resource.short_names);
    }
    if !resource.categories.is_empty() {
        described["categories"] = json!(resource.categories);
    }
    let parts: Vec<Value> = sorted(resource)
        .into_iter()
        .map(|part| {
            let answered = part.kind.map_or_else(|| own.clone(), |(g, v, k)| kind(g, v, k));
            json!({ "subresource": part.name, "responseKind": answered, "verbs": part.verbs })
        })
        .collect();
    if !parts.is_empty() {
        described["subresources"] = parts.into();
    }
    described
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_versions_are_those_of_other_servers() {
        assert_eq!(version_hash("v1", "ConfigMap"), "qFsyl6wFWjQ=");
        assert_eq!(version_hash("v1", "Pod"), "xPOwRZ+Yhw8=");
    }

    #[test]
    fn legacy_and_aggregated_discovery_list_the_same_resources() {
        let registry = Registry::builtin();
        let all =
            aggregated(Served { registry: &registry, api_services: &ApiServices::default() }, "v2", false);
        let mut count = 0;
        for group in all["items"].as_array().unwrap() {
            for version in group["versions"].as_array().unwrap() {
                let (name, version_name) =
                    (group["metadata"]["name"].as_str().unwrap(), version["version"].as_str().unwrap());
                let pieces = resources(&registry, name, version_name).unwrap();
                let names =
                    pieces["resources"].as_array().unwrap().iter().map(|r| r["name"].as_str().unwrap());
                let names: Vec<&str> = names.filter(|name| !name.contains('/')).collect();
                let described: Vec<&str> = version["resources"]
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|r| r["resource"].as_str().unwrap())
                    .collect();
                assert_eq!(described, names);
                count += described.len();
            }
        }
        assert!(count > 50, "only {count} resources");
    }
}
