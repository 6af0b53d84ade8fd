//! Merges the OpenAPI v2 documents of aggregated API servers into this server's.
//!
//! Upstream: `k8s.io/kube-aggregator/pkg/controllers/openapi`.

use serde_json::{Map, Value};

/// Adds the paths of `other` below `prefix`, and the definitions that they need and `document` lacks. Nothing is added
/// if one is missing: clients refuse a document with a dangling reference.
pub(super) fn merge(document: &mut Value, prefix: &str, other: &Value) -> Option<()> {
    let mut paths = other["paths"].as_object()?.clone();
    paths.retain(|path, _| path.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('/')));
    let (mut needed, mut definitions) = (Vec::new(), Map::new());
    paths.values_mut().for_each(|item| resolve(item, other, &mut needed));
    while let Some(reference) = needed.pop() {
        let name = reference.strip_prefix("#/definitions/")?;
        if document["definitions"].get(name).is_none() && !definitions.contains_key(name) {
            let mut definition = other["definitions"].get(name)?.clone();
            resolve(&mut definition, other, &mut needed);
            definitions.insert(name.to_owned(), definition);
        }
    }
    document["definitions"].as_object_mut()?.extend(definitions);
    document["paths"].as_object_mut()?.extend(paths);
    Some(())
}

/// Inlines shared parameters, without their descriptions, and collects all other references.
fn resolve(value: &mut Value, other: &Value, needed: &mut Vec<String>) {
    let shared =
        value["$ref"].as_str().and_then(|name| other["parameters"].get(name.strip_prefix("#/parameters/")?));
    if let Some(shared) = shared {
        needed.extend(shared["schema"]["$ref"].as_str().map(str::to_owned));
        let fields = ["name", "in", "required", "type", "schema"].into_iter();
        *value = fields.filter_map(|field| Some((field, shared.get(field)?.clone()))).collect();
        return;
    }
    needed.extend(value["$ref"].as_str().map(str::to_owned));
    match value {
        Value::Object(fields) => fields.values_mut().for_each(|field| resolve(field, other, needed)),
        Value::Array(items) => items.iter_mut().for_each(|item| resolve(item, other, needed)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_backend_adds_only_its_own_paths_and_what_they_need() {
        let (thing, meta) =
            (json!({ "$ref": "#/definitions/Thing" }), json!({ "$ref": "#/definitions/Meta" }));
        let other = json!({
            "paths": {
                "/apis/a/v1/things": { "parameters": [{ "$ref": "#/parameters/p" }], "get": thing },
                "/apis/a/v1beta1/things": { "get": { "$ref": "#/definitions/Missing" } },
            },
            "parameters": { "p": { "name": "limit" } },
            "definitions": { "Thing": meta, "Meta": "theirs", "Unused": {} },
        });
        let mut document = json!({ "paths": {}, "definitions": { "Meta": "ours" } });
        assert!(merge(&mut document, "/apis/a/v1beta1", &other).is_none());
        assert!(merge(&mut document, "/apis/a/v1", &other).is_some());
        let paths = json!({ "/apis/a/v1/things": { "parameters": [{ "name": "limit" }], "get": thing } });
        assert_eq!(document, json!({ "paths": paths, "definitions": { "Meta": "ours", "Thing": meta } }));
    }
}
