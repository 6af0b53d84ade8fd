//! The selector by which a workload finds its pods.

use std::borrow::Cow;

use serde_json::{Value, json};
use skiff_kube::core::PodTemplateSpec;
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;

use super::workload::template_labels;
use crate::meta::validate_label_selector;
use crate::prelude::*;
use crate::{Kind, Validated};

/// Validates `spec.selector`, and returns it compiled if it is valid.
pub(crate) fn compile_selector(selector: &LabelSelector, errors: &mut ErrorList) -> Option<Selector> {
    let before = errors.len();
    validate_label_selector(Some(selector), &Path::new("spec.selector"), errors);
    Selector::new(selector).ok().filter(|_| errors.len() == before)
}

/// The error of a template that its workload does not select.
pub(crate) fn template_mismatch(template: &PodTemplateSpec, errors: &mut ErrorList) {
    let detail = "`selector` does not match template `labels`";
    errors.invalid("spec.template.metadata.labels", template_labels(template), detail);
}

/// Validates that a selector is not empty and selects the template; returns whether it could be compiled. `kind`
/// is for the message.
pub(super) fn validate_selector(
    selector: &LabelSelector,
    template: &PodTemplateSpec,
    kind: &str,
    errors: &mut ErrorList,
) -> bool {
    if is_absent(selector) {
        // Upstream reports only the mismatch for a DaemonSet.
        if kind != "daemonset" {
            errors.required("spec.selector", "");
        }
        template_mismatch(template, errors);
        return true;
    }
    let Some(compiled) = compile_selector(selector, errors) else { return false };
    if compiled.is_empty() {
        errors.invalid("spec.selector", selector, format!("empty selector is invalid for {kind}"));
    } else if !compiled.matches_set(template_labels(template)) {
        template_mismatch(template, errors);
    }
    true
}

/// Validates that an update keeps the selector.
pub(super) fn validate_selector_update(new: &LabelSelector, old: &LabelSelector, errors: &mut ErrorList) {
    if new != old {
        errors.invalid("spec.selector", shown(new), "field is immutable");
    }
}

/// A selector as upstream's messages show it, with its labels first.
pub(super) fn shown(selector: &LabelSelector) -> Value {
    if is_absent(selector) {
        return Value::Null;
    }
    let fields = [
        ("matchLabels", json!(selector.match_labels)),
        ("matchExpressions", json!(selector.match_expressions)),
    ];
    fields.into_iter().filter(|(_, value)| !value.is_null()).collect()
}

/// Whether [`Selecting`] has marked the selector as absent.
fn is_absent(selector: &LabelSelector) -> bool {
    selector.match_labels.as_ref().is_some_and(|labels| labels.is_empty())
}

/// A workload's kind, with the two things that its struct cannot hold: that the selector is absent rather than
/// empty, and the `apiVersion` and `kind` of claim templates.
pub(super) struct Selecting(pub(super) &'static dyn Kind);

/// Marks an absent selector by empty `matchLabels`, which a decoded object never has.
fn marked(object: &Value) -> Cow<'_, Value> {
    let mut object = Cow::Borrowed(object);
    if object["spec"].is_object() && object["spec"]["selector"].is_null() {
        object.to_mut()["spec"]["selector"] = json!({ "matchLabels": {} });
    }
    object
}

impl Kind for Selecting {
    fn gvk(&self) -> (&'static str, &'static str, &'static str) {
        self.0.gvk()
    }

    fn set_defaults(&self, object: &mut Value) -> bool {
        let mut changed = false;
        let claims = object.pointer_mut("/spec/volumeClaimTemplates").and_then(Value::as_array_mut);
        for claim in claims.into_iter().flatten().filter_map(Value::as_object_mut) {
            for (field, value) in [("apiVersion", "v1"), ("kind", "PersistentVolumeClaim")] {
                changed |= claim.insert(field.to_owned(), value.into()).is_none_or(|old| old != value);
            }
        }
        self.0.set_defaults(object) || changed
    }

    fn prepare_for_create(&self, object: &mut Value, warn: &dyn Fn(String)) -> bool {
        self.0.prepare_for_create(object, warn)
    }

    fn prepare_for_update(&self, object: &mut Value, old: &Value, subresource: Option<Subresource>) -> bool {
        self.0.prepare_for_update(object, old, subresource)
    }

    fn validate(&self, object: &Value) -> Validated {
        self.0.validate(&marked(object))
    }

    fn validate_update(&self, object: &Value, old: &Value, subresource: Option<Subresource>) -> Validated {
        self.0.validate_update(&marked(object), &marked(old), subresource)
    }
}
