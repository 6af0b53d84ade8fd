//! The managedFields that a deploy controller has written by create or update: K3s's as `deploy@NODE`, and Skiff's
//! for repeated list entries. An apply does not remove a field that they have.
//!
//! Upstream: `client-go/util/csaupgrade`.

use serde_json::Value;

use super::items;
use crate::FIELD_MANAGER;

fn is_deploy(entry: &Value) -> bool {
    let manager = entry["manager"].as_str().unwrap_or_default();
    manager.split('@').next() == Some(FIELD_MANAGER) && entry["subresource"].is_null()
}

fn is_deploy_update(entry: &Value) -> bool {
    is_deploy(entry) && entry["operation"] == "Update"
}

/// The object as if all those fields had been applied; `None` if it has none.
pub(super) fn adopted(live: &Value) -> Option<Value> {
    let entries = items(&live["metadata"]["managedFields"]);
    let mut applied = entries.iter().find(|entry| is_deploy_update(entry))?.clone();
    (applied["manager"], applied["operation"]) = (FIELD_MANAGER.into(), "Apply".into());
    let (own, others): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(is_deploy);
    own.iter().for_each(|entry| unite(&mut applied["fieldsV1"], &entry["fieldsV1"]));
    let mut object = live.clone();
    object["metadata"]["managedFields"] = [applied].into_iter().chain(others).collect();
    Some(object)
}

/// The object without those entries; `None` if it has none. After an apply of the same file, all that they alone
/// have are defaults, which must stay as they are.
pub(super) fn released(mut applied: Value) -> Option<Value> {
    let entries = applied.pointer_mut("/metadata/managedFields")?.as_array_mut()?;
    let before = entries.len();
    entries.retain(|entry| !is_deploy_update(entry));
    (entries.len() < before).then_some(applied)
}

/// In `fieldsV1` a member without children is `{}`, and one with children has the key `.`.
fn unite(set: &mut Value, other: &Value) {
    let (Value::Object(set), Value::Object(other)) = (set, other) else { return };
    if set.is_empty() != other.is_empty() {
        set.insert(".".to_owned(), serde_json::json!({}));
    }
    for (name, below) in other {
        match set.get_mut(name) {
            Some(own) => unite(own, below),
            None => _ = set.insert(name.clone(), below.clone()),
        }
    }
}
