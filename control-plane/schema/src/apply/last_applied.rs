//! The last-applied-configuration annotation of client-side `kubectl apply`. Upstream: `lastAppliedManager`
//! and `lastAppliedUpdater` in apimachinery's `managedfields/internal`.

use super::Writer;
use super::compare::Comparison;
use super::fields::fields_of;
use super::set::FieldSet;
use crate::Schema;
use serde_json::Value;
use skiff_apimachinery::json;
use skiff_apimachinery::limits::Meter;

const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Fields that `kubectl apply` set before it applied on the server: they are its own.
pub(super) fn fields(live: &Value, schema: &Schema, writer: &Writer<'_>) -> FieldSet {
    let text = live["metadata"]["annotations"][LAST_APPLIED].as_str().filter(|_| writer.manager == "kubectl");
    let Some(last) = text.and_then(|text| json::parse(text.as_bytes(), &Meter::object()).ok()) else {
        return FieldSet::default();
    };
    if last["apiVersion"] != schema.gvk.api_version() {
        return FieldSet::default();
    }
    let compared = Comparison::new(&last, live, &schema.root);
    let fields = fields_of(&last, &schema.root);
    fields.difference(&compared.changed()).difference(&compared.removed)
}

/// Keeps the annotation of `kubectl apply` true, where there is one.
pub(super) fn refresh(new: &mut Value, configuration: &Value, writer: &Writer<'_>) {
    let annotations = new.pointer_mut("/metadata/annotations");
    let Some(annotation) = annotations.and_then(|annotations| annotations.get_mut(LAST_APPLIED)) else {
        return;
    };
    if writer.manager == "kubectl" {
        let mut configuration = configuration.clone();
        if let Some(Value::Object(annotations)) = configuration.pointer_mut("/metadata/annotations") {
            annotations.shift_remove(LAST_APPLIED);
        }
        configuration.sort_all_objects();
        *annotation = format!("{configuration}\n").into();
    }
}
