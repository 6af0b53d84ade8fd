//! The managers of an object's replicas, as the `scale` subresource sees and changes them.
//!
//! Upstream: `ScaleHandler` in `k8s.io/apimachinery/pkg/util/managedfields`.

use serde_json::Value;

use super::FieldSet;
use super::managers::{Entry, Manager, Managers};

const SCALE_VERSION: &str = "autoscaling/v1";
const REPLICAS: &[&str] = &["spec", "replicas"];

fn manages(entry: &Entry, field: &FieldSet) -> bool {
    !entry.fields.intersection(field).is_empty()
}

/// Gives a Scale the managers of its parent's replicas, which are at the path `replicas`.
pub fn managers_to_scale(parent: &Value, replicas: &[&str], scale: &mut Value) {
    let field = FieldSet::of_names(&[replicas]);
    let entries =
        Managers::of(parent).unwrap_or_default().0.into_iter().filter(|entry| manages(entry, &field));
    let of_scale = |entry: Entry| Entry {
        manager: Manager { api_version: SCALE_VERSION.to_owned(), ..entry.manager },
        fields: FieldSet::of_names(&[REPLICAS]),
        time: entry.time,
    };
    Managers(entries.map(of_scale).collect()).write(scale);
}

/// Makes the managers of a Scale's replicas those of its parent's.
pub fn managers_from_scale(scale: &Value, replicas: &[&str], parent: &mut Value) {
    let (field, in_scale) = (FieldSet::of_names(&[replicas]), FieldSet::of_names(&[REPLICAS]));
    let mut owners = Managers::of(scale).unwrap_or_default();
    owners.0.retain(|entry| manages(entry, &in_scale));
    let mut managers = Managers::default();
    for mut entry in Managers::of(parent).unwrap_or_default().0 {
        let as_in_scale = Manager { api_version: SCALE_VERSION.to_owned(), ..entry.manager.clone() };
        if owners.take(&as_in_scale).is_none() {
            entry.fields = entry.fields.difference(&field);
        }
        managers.add(entry);
    }
    let api_version = parent["apiVersion"].as_str().unwrap_or_default().to_owned();
    for entry in owners.0 {
        let manager = Manager { api_version: api_version.clone(), ..entry.manager };
        managers.add(Entry { manager, fields: field.clone(), time: None });
    }
    managers.write(parent);
}
