//! ReplicaSets and ReplicationControllers.

use skiff_kube::api::apps::v1::ReplicaSet;
use skiff_kube::core::{PodTemplateSpec, ReplicationController};
use skiff_kube::labels::Selector;
use skiff_kube::meta::LabelSelector;

use super::selector::{shown, template_mismatch, validate_selector, validate_selector_update};
use super::status::{Replicas, validate_observed_generation};
use super::workload::{self, template_labels, validate_counts, validate_template};
use crate::core::pod;
use crate::prelude::*;

/// Validates the selector and the template of a ReplicaSet or a Deployment. Upstream's messages mix the two kinds.
pub(super) fn validate_pods(selector: &LabelSelector, template: &PodTemplateSpec, errors: &mut ErrorList) {
    if validate_selector(selector, template, "deployment", errors) {
        validate_template(template, "ReplicaSet", errors);
    } else {
        errors.invalid("spec.selector", shown(selector), "invalid label selector");
    }
}

fn set_template(set: &ReplicaSet) -> Option<&PodTemplateSpec> {
    set.spec.as_ref()?.template.as_ref()
}

impl Strategy for ReplicaSet {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        pod::set_template_defaults(spec.template.get_or_insert_default());
    }

    fn prepare_for_create(&mut self) {
        if let Some(template) = &mut self.spec.get_or_insert_default().template {
            pod::drop_disabled_template_fields(template, None);
        }
    }

    fn prepare_for_update(&mut self, old: &Self) {
        if let Some(template) = &mut self.spec.get_or_insert_default().template {
            pod::drop_disabled_template_fields(template, set_template(old));
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let (Some(spec), Some(template)) = (&self.spec, set_template(self)) else { return };
        let counts = [("replicas", spec.replicas), ("minReadySeconds", spec.min_ready_seconds)];
        validate_counts(&Path::new("spec"), &counts, errors);
        validate_pods(&spec.selector, template, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        if let (Some(new), Some(old)) = (&self.spec, &old.spec) {
            validate_selector_update(&new.selector, &old.selector, errors);
        }
    }

    fn validate_subresource(&self, _: &Self, _: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        let replicas = Replicas {
            total: Some(status.replicas),
            ready: status.ready_replicas,
            available: status.available_replicas,
            parts: &[("fullyLabeledReplicas", status.fully_labeled_replicas)],
            ready_name: "readyReplicas",
        };
        replicas.validate(errors);
        validate_observed_generation(status.observed_generation, errors);
        errors.nonnegative("status.terminatingReplicas", status.terminating_replicas.unwrap_or(0));
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        workload::warnings(self, old, set_template)
    }
}

fn controller_template(controller: &ReplicationController) -> Option<&PodTemplateSpec> {
    controller.spec.as_ref()?.template.as_ref()
}

impl Strategy for ReplicationController {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        let Some(template) = &mut spec.template else { return };
        pod::set_template_defaults(template);
        for labels in [&mut spec.selector, &mut self.metadata.labels] {
            if labels.as_ref().is_none_or(|labels| labels.is_empty()) {
                *labels = template_labels(template).cloned();
            }
        }
    }

    fn prepare_for_create(&mut self) {
        if let Some(template) = &mut self.spec.get_or_insert_default().template {
            pod::drop_disabled_template_fields(template, None);
        }
    }

    fn prepare_for_update(&mut self, old: &Self) {
        if let Some(template) = &mut self.spec.get_or_insert_default().template {
            pod::drop_disabled_template_fields(template, controller_template(old));
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        errors.nonnegative("spec.minReadySeconds", spec.min_ready_seconds.unwrap_or(0));
        let selector = spec.selector.as_ref().map(Selector::from_set).unwrap_or_default();
        if selector.is_empty() {
            errors.required("spec.selector", "");
        }
        errors.nonnegative("spec.replicas", spec.replicas.unwrap_or(0));
        let Some(template) = &spec.template else { return errors.required("spec.template", "") };
        if !selector.matches_set(template_labels(template)) {
            template_mismatch(template, errors);
        }
        validate_template(template, "ReplicationController", errors);
    }

    fn validate_subresource(&self, _: &Self, _: Subresource, errors: &mut ErrorList) {
        let Some(status) = &self.status else { return };
        let replicas = Replicas {
            total: Some(status.replicas),
            ready: status.ready_replicas,
            available: status.available_replicas,
            parts: &[("fullyLabeledReplicas", status.fully_labeled_replicas)],
            ready_name: "readyReplicas",
        };
        replicas.validate(errors);
        validate_observed_generation(status.observed_generation, errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        workload::warnings(self, old, controller_template)
    }
}
