//! OpenAPI paths and operations. Upstream: `k8s.io/kube-openapi/pkg/builder`.

use super::{Resource, Version};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// What is below each path, sorted.
pub(super) type Paths = BTreeMap<String, Map<String, Value>>;

const JSON: &str = "application/json";
/// The kinds of patches; custom resources have no strategic one.
static PATCHES: [&str; 4] = [
    "application/apply-patch+yaml",
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
];

/// A verb of discovery, and what it is over HTTP.
struct Verb {
    name: &'static str,
    method: &'static str,
    /// As `x-kubernetes-action` says it.
    action: &'static str,
    /// The beginning of the operation's name.
    title: &'static str,
    /// Whether it is about all objects, and not about one.
    all: bool,
    query: &'static [&'static str],
}

const fn verb(
    name: &'static str,
    method: &'static str,
    action: &'static str,
    title: &'static str,
    all: bool,
    query: &'static [&'static str],
) -> Verb {
    Verb { name, method, action, title, all, query }
}

const LIST: &[&str] = &[
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];
const WRITE: &[&str] = &["dryRun", "fieldManager", "fieldValidation"];
const DELETE: &[&str] = &["dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy"];
const VERBS: [Verb; 7] = [
    verb("list", "get", "list", "list", true, LIST),
    verb("create", "post", "post", "create", true, WRITE),
    verb("deletecollection", "delete", "deletecollection", "deleteCollection", true, DELETE),
    verb("get", "get", "get", "read", false, &[]),
    verb("update", "put", "put", "replace", false, WRITE),
    verb("patch", "patch", "patch", "patch", false, &["dryRun", "fieldManager", "fieldValidation", "force"]),
    verb("delete", "delete", "delete", "delete", false, DELETE),
];

/// Adds the paths of a resource. `object` and `list` refer to what it sends and takes.
pub(super) fn add(
    paths: &mut Paths,
    version: Version,
    (group, group_version): (&str, &str),
    resource: &Resource,
    object: &Value,
    list: &Value,
) {
    let root = if group.is_empty() {
        format!("/api/{group_version}")
    } else {
        format!("/apis/{group}/{group_version}")
    };
    let (name, part) =
        resource.name.split_once('/').map_or((resource.name.as_str(), None), |(a, b)| (a, Some(b)));
    let inside = if resource.namespaced { "/namespaces/{namespace}" } else { "" };
    let everything = format!("{root}{inside}/{name}");
    let one = match part {
        Some(part) => format!("{everything}/{{name}}/{part}"),
        None => format!("{everything}/{{name}}"),
    };
    for verb in VERBS.iter().filter(|verb| resource.verbs.iter().any(|name| name == verb.name)) {
        let all = verb.all && part.is_none();
        let path = if all { &everything } else { &one };
        let operation = operation(verb, version, (group, group_version), resource, object, list);
        item(paths, version, path).insert(verb.method.into(), operation.clone());
        if verb.name == "list" && resource.namespaced {
            let mut operation = operation;
            let id = operation["operationId"].as_str().unwrap_or_default().replace("Namespaced", "");
            operation["operationId"] = format!("{id}ForAllNamespaces").into();
            item(paths, version, &format!("{root}/{name}")).insert("get".into(), operation);
        }
    }
}

/// A path, with the parameters that are in it.
fn item<'a>(paths: &'a mut Paths, version: Version, path: &str) -> &'a mut Map<String, Value> {
    paths.entry(path.into()).or_insert_with(|| {
        let inside = ["name", "namespace"].into_iter().filter(|name| path.contains(&format!("{{{name}}}")));
        let parameters: Vec<Value> = inside.map(|name| parameter(version, name, "path")).collect();
        let parameters = (!parameters.is_empty()).then(|| ("parameters".into(), Value::Array(parameters)));
        parameters.into_iter().collect()
    })
}

fn parameter(version: Version, name: &str, place: &str) -> Value {
    let ty = match name {
        "allowWatchBookmarks" | "force" | "orphanDependents" | "sendInitialEvents" | "watch" => "boolean",
        "gracePeriodSeconds" | "limit" | "timeoutSeconds" => "integer",
        _ => "string",
    };
    let mut parameter = json!({ "name": name, "in": place });
    if place == "path" {
        parameter["required"] = true.into();
    }
    match version {
        Version::V2 => parameter["type"] = ty.into(),
        Version::V3 => parameter["schema"] = json!({ "type": ty }),
    }
    parameter
}

fn operation(
    verb: &Verb,
    version: Version,
    (group, group_version): (&str, &str),
    resource: &Resource,
    object: &Value,
    list: &Value,
) -> Value {
    let gvk = &resource.schema.gvk;
    let part = resource.name.split_once('/').map_or("", |(_, part)| part);
    let group = if group.is_empty() { "core" } else { group.split('.').next().unwrap_or_default() };
    let scope = if resource.namespaced { "Namespaced" } else { "" };
    let (group, group_version, part) = (capital(group), capital(group_version), capital(part));
    let mut operation = json!({
        "operationId": format!("{}{group}{group_version}{scope}{}{part}", verb.title, gvk.kind),
        "x-kubernetes-action": verb.action,
        "x-kubernetes-group-version-kind": { "group": gvk.group, "kind": gvk.kind, "version": gvk.version },
    });
    let answer = match verb.name {
        "list" => list.clone(),
        "delete" | "deletecollection" => version.reference("io.k8s.apimachinery.pkg.apis.meta.v1.Status"),
        _ => object.clone(),
    };
    let mut parameters: Vec<Value> =
        verb.query.iter().map(|name| parameter(version, name, "query")).collect();
    let body = body(verb, version, resource, object);
    match version {
        Version::V2 => {
            if let Some((types, schema)) = body {
                parameters.push(json!({ "name": "body", "in": "body", "schema": schema }));
                operation["consumes"] = json!(types);
            }
            operation["produces"] = json!([JSON]);
            operation["responses"] = json!({ "200": { "description": "OK", "schema": answer } });
        }
        Version::V3 => {
            if let Some((types, schema)) = body {
                let content = types.iter().map(|name| ((*name).to_owned(), json!({ "schema": schema })));
                operation["requestBody"] = json!({ "content": content.collect::<Map<_, _>>() });
            }
            let content = json!({ JSON: { "schema": answer } });
            operation["responses"] = json!({ "200": { "description": "OK", "content": content } });
        }
    }
    if !parameters.is_empty() {
        operation["parameters"] = json!(parameters);
    }
    operation
}

/// What a request carries: its media types and its schema.
fn body(
    verb: &Verb,
    version: Version,
    resource: &Resource,
    object: &Value,
) -> Option<(&'static [&'static str], Value)> {
    match verb.name {
        "create" | "update" => Some((&[JSON], object.clone())),
        "patch" => {
            let typed = resource.schema.object().is_some_and(|object| object.typed);
            Some((if typed { &PATCHES[..] } else { &PATCHES[..3] }, json!({ "type": "object" })))
        }
        "delete" | "deletecollection" => {
            Some((&[JSON], version.reference("io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions")))
        }
        _ => None,
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
