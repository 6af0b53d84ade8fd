//! The objects in a file.

use serde_json::Value;
use skiff_apiserver::object;
use skiff_schema::decode::Document;

use super::belonging::Kinds;

/// What only a server says of an object: files that were written by `kubectl get -o yaml` have it.
const SERVERS_OWN: &[&str] =
    &["creationTimestamp", "generation", "managedFields", "resourceVersion", "selfLink", "uid"];

/// Reads the objects, those first that others need.
///
/// # Errors
/// A sentence: the text is no YAML or JSON, or something in it is no object.
pub(super) fn parse(text: &str) -> Result<Vec<Value>, String> {
    let documents = Document::parse_all(text).map_err(|error| error.to_string())?;
    let mut objects = Vec::new();
    for (number, document) in documents.into_iter().enumerate() {
        let value = document.into_value();
        let is_list = object::text(&value, "kind").ends_with("List") && value["items"].is_array();
        let items =
            if is_list { value["items"].as_array().cloned().unwrap_or_default() } else { vec![value] };
        for mut item in items {
            let missing = ["apiVersion", "kind", "metadata.name"];
            if let Some(missing) = missing.into_iter().find(|field| object::text(&item, field).is_empty()) {
                return Err(format!("document {}: an object has no {missing}", number + 1));
            }
            if let Some(metadata) = item["metadata"].as_object_mut() {
                metadata.retain(|field, _| !SERVERS_OWN.contains(&field.as_str()));
            }
            objects.push(item);
        }
    }
    objects.sort_by_key(|object| match object::text(object, "kind") {
        "Namespace" => 0,
        "CustomResourceDefinition" => 1,
        _ => 2,
    });
    Ok(objects)
}

/// The kinds of objects, each once.
pub(super) fn kinds(objects: &[Value]) -> Kinds {
    let kind = |object: &Value| {
        (object::text(object, "apiVersion").to_owned(), object::text(object, "kind").to_owned())
    };
    let mut kinds: Kinds = objects.iter().map(kind).collect();
    kinds.sort();
    kinds.dedup();
    kinds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_come_from_documents_and_lists() {
        let text = "# nothing\n---\napiVersion: v1\nkind: List\nitems:\n- apiVersion: v1\n  kind: Secret\n  metadata:\n    \
                    name: a\n    uid: x\n---\n---\napiVersion: v1\nkind: Namespace\nmetadata: {name: b}\n";
        let objects = parse(text).unwrap();
        let names: Vec<_> = objects.iter().map(|object| object::text(object, "metadata.name")).collect();
        assert_eq!(names, ["b", "a"], "a namespace comes first");
        assert_eq!(objects[1]["metadata"].get("uid"), None);
        assert_eq!(kinds(&objects).len(), 2);
        assert_eq!(parse("").unwrap(), Vec::<Value>::new());
        assert_eq!(parse("a: b\n").unwrap_err(), "document 1: an object has no apiVersion");
        assert!(parse("a: [").is_err());
    }
}
