//! Reads and parses a manifest file. Its objects are of any kind, so they stay JSON values.
//!
//! Upstream: `objectSet` in K3s's `pkg/deploy`.

use std::collections::HashSet;
use std::io;
use std::path::Path;

use serde_json::Value;
use skiff_apimachinery::{limits, text};
use skiff_kube::recovery::Panicked;
use skiff_schema::decode::{DecodeError, Document};

use crate::objectset::Gvk;

/// Metadata that the server sets, which the output of `kubectl get -o yaml` has.
const SERVER_FIELDS: &[&str] =
    &["creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid"];

/// Why a file is no manifest.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ManifestError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    #[error("document {document}: an object has no {field}")]
    MissingField { document: usize, field: &'static str },
    #[error(transparent)]
    Panicked(#[from] Panicked),
}

/// An object in a manifest. Upstream: `unstructured.Unstructured`.
#[derive(Debug)]
pub(crate) struct Unstructured(pub(crate) Value);

impl Unstructured {
    fn text(&self, pointer: &str) -> &str {
        self.0.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub(crate) fn api_version(&self) -> &str {
        self.text("/apiVersion")
    }

    pub(crate) fn kind(&self) -> &str {
        self.text("/kind")
    }

    pub(crate) fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    pub(crate) fn namespace(&self) -> &str {
        self.text("/metadata/namespace")
    }

    /// The kind that it is the CRD of; empty for another object.
    pub(crate) fn defined_kind(&self) -> &str {
        self.text("/spec/names/kind")
    }

    /// What the documents of one object have in common.
    fn identity(&self) -> [String; 4] {
        let group = self.api_version().split_once('/').unwrap_or_default().0;
        let namespace = Some(self.namespace()).filter(|name| !name.is_empty()).unwrap_or("default");
        [group, self.kind(), namespace, self.name()].map(str::to_owned)
    }

    /// The items of a list; otherwise the object itself. Those of a `SecretList` need not name their kind.
    fn flatten(mut self) -> Vec<Unstructured> {
        let Some(kind) = self.kind().strip_suffix("List").map(str::to_owned) else { return vec![self] };
        let api_version = self.api_version().to_owned();
        let complete = |mut item: Value| {
            if item.is_object() && item["kind"].is_null() && item["apiVersion"].is_null() {
                (item["kind"], item["apiVersion"]) = (kind.as_str().into(), api_version.as_str().into());
            }
            Unstructured(item)
        };
        match self.0.get_mut("items") {
            Some(Value::Array(items)) => items.drain(..).map(complete).collect(),
            Some(Value::Null) => Vec::new(),
            _ => vec![self],
        }
    }
}

pub(crate) async fn read(path: &Path) -> Result<String, ManifestError> {
    let path = path.to_owned();
    Ok(tokio::task::spawn_blocking(move || text::read(path, limits::FILE_BYTES))
        .await
        .map_err(|_| Panicked)??)
}

/// The objects in YAML or JSON documents: Namespaces first, then CRDs, since the others may need them.
pub(crate) async fn parse(text: String) -> Result<Vec<Unstructured>, ManifestError> {
    tokio::task::spawn_blocking(move || parse_blocking(&text)).await.map_err(|_| Panicked)?
}

fn parse_blocking(text: &str) -> Result<Vec<Unstructured>, ManifestError> {
    let mut objects = Vec::new();
    for (index, document) in Document::parse_all(text)?.into_iter().enumerate() {
        for mut object in Unstructured(document.into_value()).flatten() {
            let required = [
                ("apiVersion", object.api_version()),
                ("kind", object.kind()),
                ("metadata.name", object.name()),
            ];
            if let Some((field, _)) = required.into_iter().find(|(_, value)| value.is_empty()) {
                return Err(ManifestError::MissingField { document: index + 1, field });
            }
            if let Some(metadata) = object.0["metadata"].as_object_mut() {
                metadata.retain(|field, _| !SERVER_FIELDS.contains(&field.as_str()));
            }
            objects.push(object);
        }
    }
    // Of several documents for one object the last one counts.
    let mut seen = HashSet::new();
    objects.reverse();
    objects.retain(|object| seen.insert(object.identity()));
    objects.reverse();
    objects.sort_by_key(|object| match object.kind() {
        "Namespace" => 0,
        "CustomResourceDefinition" => 1,
        _ => 2,
    });
    Ok(objects)
}

/// The kinds of the objects, sorted and each once.
pub(crate) fn gvks(objects: &[Unstructured]) -> Vec<Gvk> {
    let mut gvks: Vec<Gvk> =
        objects.iter().map(|object| (object.api_version().to_owned(), object.kind().to_owned())).collect();
    gvks.sort();
    gvks.dedup();
    gvks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_document_of_an_object_counts_and_items_have_the_kind_of_their_list() {
        let text = "{apiVersion: v1, kind: Secret, metadata: {name: a, namespace: default}, type: old}\n---\n\
                    {apiVersion: v1, kind: SecretList, items: [{metadata: {name: a}, type: new}]}\n---\n\
                    {apiVersion: v1, kind: List, items: null}";
        let objects = parse_blocking(text).unwrap();
        let found: Vec<_> = objects.iter().map(|object| (object.kind(), object.text("/type"))).collect();
        assert_eq!(found, [("Secret", "new")]);
    }

    #[test]
    fn objects_come_from_documents_and_lists() {
        let text = "# nothing\n---\napiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Secret\n  metadata:\n    \
                    name: a\n    uid: x\n---\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: b}\n";
        let objects = parse_blocking(text).unwrap();
        let names: Vec<_> = objects.iter().map(Unstructured::name).collect();
        assert_eq!(names, ["b", "a"], "a namespace comes first");
        assert_eq!(objects[1].0["metadata"].get("uid"), None);
        assert_eq!(gvks(&objects).len(), 2);
        assert!(parse_blocking("").unwrap().is_empty());
        assert_eq!(
            parse_blocking("a: b\n").unwrap_err().to_string(),
            "document 1: an object has no apiVersion"
        );
        assert!(parse_blocking("a: [").is_err());
    }
}
