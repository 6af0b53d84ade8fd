//! Separates the content of an object from what the cluster has assigned to one instance of it.

use serde_json::{Map, Value};
use skiff_kube::storage;

use crate::Saved;
use crate::rules::TOKEN_SECRET;

const SYSTEM_METADATA: [&str; 9] = [
    "uid",
    "resourceVersion",
    "generation",
    "selfLink",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
    "ownerReferences",
];
const SYSTEM_ANNOTATIONS: [&str; 9] = [
    "deployment.kubernetes.io/revision",
    "deprecated.daemonset.template.generation",
    "kubernetes.io/service-account.uid",
    "local-path.skiff.io/pending-nodes",
    storage::BIND_COMPLETED,
    storage::BOUND_BY_CONTROLLER,
    storage::SELECTED_NODE,
    storage::STORAGE_PROVISIONER,
    storage::BETA_STORAGE_PROVISIONER,
];

/// The items of what may be a list.
pub(crate) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[][..], Vec::as_slice)
}

/// Sets a field, or removes it for null. Unlike indexing, it does not panic on a parent of another type.
pub(crate) fn set(object: &mut Value, path: &[&str], value: Value) {
    let Some(fields) = object.as_object_mut() else { return };
    match (path, value) {
        ([], _) => {}
        ([name], Value::Null) => _ = fields.shift_remove(*name),
        ([name], value) => _ = fields.insert((*name).to_owned(), value),
        ([name, ..], Value::Null) if !fields.contains_key(*name) => {}
        ([name, rest @ ..], value) => {
            set(fields.entry(*name).or_insert(Value::Object(Map::new())), rest, value)
        }
    }
}

/// Gives a field the value that it has in `from`, or removes it.
pub(crate) fn copy(object: &mut Value, from: &Value, path: &[&str]) {
    set(object, path, path.iter().fold(from, |parent, name| &parent[*name]).clone());
}

/// Copies the assigned fields of a live object; null removes them.
fn copy_assigned(saved: &Saved, object: &mut Value, live: &Value) {
    for name in SYSTEM_METADATA {
        copy(object, live, &["metadata", name]);
    }
    for name in SYSTEM_ANNOTATIONS {
        copy(object, live, &["metadata", "annotations", name]);
    }
    match saved.group_kind() {
        // A token is valid for one UID of its ServiceAccount.
        ("", "Secret") if saved.value["type"] == TOKEN_SECRET => {
            copy(object, live, &["data", "token"]);
            copy(object, live, &["data", "ca.crt"]);
        }
        ("", "Pod") => {
            copy(object, live, &["spec", "ephemeralContainers"]);
            // The scheduler's choice has no field manager.
            let sets_node = |entry: &Value| entry["fieldsV1"]["f:spec"]["f:nodeName"].is_object();
            if !items(&saved.value["metadata"]["managedFields"]).iter().any(sets_node) {
                copy(object, live, &["spec", "nodeName"]);
            }
        }
        ("batch", "Job") if saved.value["spec"]["manualSelector"] != true => {
            copy(object, live, &["spec", "selector"]);
            for label in ["controller-uid", "batch.kubernetes.io/controller-uid"] {
                copy(object, live, &["metadata", "labels", label]);
                copy(object, live, &["spec", "template", "metadata", "labels", label]);
            }
        }
        _ => {}
    }
}

/// The body that creates an object. It keeps the status, which the server drops where that is a subresource.
pub(crate) fn for_create(saved: &Saved) -> Value {
    let mut object = saved.value.clone();
    copy_assigned(saved, &mut object, &Value::Null);
    object
}

/// The body that gives a live object a [`content`].
pub(crate) fn for_update(saved: &Saved, content: &Value, live: &Value) -> Value {
    let mut object = content.clone();
    copy_assigned(saved, &mut object, live);
    copy(&mut object, live, &["metadata", "finalizers"]);
    copy(&mut object, live, &["status"]);
    object
}

/// What is compared of two versions of an object.
pub(crate) fn content(saved: &Saved, version: &Value) -> Value {
    let mut object = for_update(saved, version, &Value::Null);
    for name in ["annotations", "labels"] {
        if object["metadata"][name].as_object().is_none_or(Map::is_empty) {
            set(&mut object, &["metadata", name], Value::Null);
        }
    }
    object
}

pub(crate) fn is_deleting(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}
