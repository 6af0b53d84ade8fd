//! Returns restored fields to their field managers. Otherwise the next server-side apply, such as `helm upgrade`,
//! would conflict with the restore.
//!
//! A write takes every field that it changes, so this needs a second one that changes nothing else.

use serde_json::Value;

use crate::fields::{self, items};
use crate::{FIELD_MANAGER, Saved};

/// The live object with the saved managers in place of the restore; `None` if there is nothing to return.
pub(crate) fn restored(saved: &Saved, live: &Value) -> Option<Value> {
    let is_own = |entry: &Value| entry["manager"] == FIELD_MANAGER;
    let current = items(&live["metadata"]["managedFields"]);
    let mut entries = items(&saved.value["metadata"]["managedFields"]).to_vec();
    entries.retain(|entry| !is_own(entry) && entry["subresource"] != "status");
    if entries.is_empty() || !current.iter().any(is_own) {
        return None;
    }
    for entry in current {
        let is_same = |other: &Value| {
            ["manager", "operation", "subresource"].iter().all(|key| other[*key] == entry[*key])
        };
        if !is_own(entry) && !entries.iter().any(is_same) {
            entries.push(entry.clone());
        }
    }
    let mut object = live.clone();
    fields::set(&mut object, &["metadata", "managedFields"], Value::Array(entries));
    Some(object)
}
