//! DaemonSets.

use serde_json::json;
use skiff_kube::IntOrString;
use skiff_kube::api::apps::v1::{DaemonSet, DaemonSetUpdateStrategy};
use skiff_kube::core::PodTemplateSpec;

use super::int_or_percent::{is_zero, validate_share};
use super::selector::{validate_selector, validate_selector_update};
use super::status::{validate_collision_count, validate_observed_generation};
use super::workload::{validate_counts, validate_template};
use crate::core::pod;
use crate::prelude::*;

/// Counts the changes of the template. The server owns it, and it is 0 until the server has set it.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

fn template(set: &DaemonSet) -> Option<&PodTemplateSpec> {
    Some(&set.spec.as_ref()?.template)
}

fn template_generation(set: &DaemonSet) -> i64 {
    let annotation =
        set.metadata.annotations.as_ref().and_then(|annotations| annotations.get(TEMPLATE_GENERATION));
    annotation.and_then(|text| text.parse().ok()).unwrap_or(0)
}

fn set_template_generation(set: &mut DaemonSet, generation: i64) {
    set.metadata
        .annotations
        .get_or_insert_default()
        .insert(TEMPLATE_GENERATION.to_owned(), generation.to_string());
}

impl Strategy for DaemonSet {
    fn set_defaults(&mut self) {
        set_template_generation(self, template_generation(self));
        let spec = self.spec.get_or_insert_default();
        spec.revision_history_limit.get_or_insert(10);
        let strategy = spec.update_strategy.get_or_insert_default();
        strategy.type_.default_to("RollingUpdate");
        if strategy.type_.text() == "RollingUpdate" {
            let rolling = strategy.rolling_update.get_or_insert_default();
            rolling.max_unavailable.get_or_insert(IntOrString::Int(1));
            rolling.max_surge.get_or_insert(IntOrString::Int(0));
        }
        pod::set_template_defaults(&mut spec.template);
    }

    fn prepare_for_create(&mut self) {
        set_template_generation(self, template_generation(self).max(1));
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, None);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, template(old));
        let changed = template(self) != template(old);
        set_template_generation(self, template_generation(old).saturating_add(changed.into()));
    }

    fn prepare_for_subresource(&mut self, old: &Self, _: Subresource) {
        set_template_generation(self, template_generation(old));
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        validate_selector(&spec.selector, &spec.template, "daemonset", errors);
        validate_template(&spec.template, "DaemonSet", errors);
        let counts = [
            ("minReadySeconds", spec.min_ready_seconds),
            ("revisionHistoryLimit", spec.revision_history_limit),
        ];
        validate_counts(&Path::new("spec"), &counts, errors);
        if let Some(strategy) = &spec.update_strategy {
            validate_strategy(strategy, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        if let (Some(new), Some(old)) = (&self.spec, &old.spec) {
            validate_selector_update(&new.selector, &old.selector, errors);
        }
        self.validate(errors);
    }

    fn validate_subresource(&self, old: &Self, _: Subresource, errors: &mut ErrorList) {
        let (Some(status), Some(old)) = (&self.status, &old.status) else { return };
        let counts = [
            ("currentNumberScheduled", Some(status.current_number_scheduled)),
            ("numberMisscheduled", Some(status.number_misscheduled)),
            ("desiredNumberScheduled", Some(status.desired_number_scheduled)),
            ("numberReady", Some(status.number_ready)),
            ("updatedNumberScheduled", status.updated_number_scheduled),
            ("numberAvailable", status.number_available),
            ("numberUnavailable", status.number_unavailable),
        ];
        validate_counts(&Path::new("status"), &counts, errors);
        validate_observed_generation(status.observed_generation, errors);
        validate_collision_count(status.collision_count, old.collision_count, errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let old = old.and_then(template);
        let changed = template(self).filter(|new| Some(*new) != old);
        changed.map(|new| pod::template_warnings(new, old, &Path::new("spec.template"))).unwrap_or_default()
    }
}

fn validate_strategy(strategy: &DaemonSetUpdateStrategy, errors: &mut ErrorList) {
    match (strategy.type_.text(), &strategy.rolling_update) {
        ("OnDelete", _) | ("RollingUpdate", None) => {}
        ("RollingUpdate", Some(rolling)) => {
            let path = Path::new("spec.updateStrategy.rollingUpdate");
            let (unavailable, surge) = (rolling.max_unavailable.as_ref(), rolling.max_surge.as_ref());
            validate_share(unavailable, &path.child("maxUnavailable"), errors);
            validate_share(surge, &path.child("maxSurge"), errors);
            match (is_zero(unavailable), is_zero(surge)) {
                (true, true) => {
                    errors.required(path.child("maxUnavailable"), "cannot be 0 when maxSurge is 0")
                }
                (false, false) => {
                    errors.invalid(
                        path.child("maxSurge"),
                        surge,
                        "may not be set when maxUnavailable is non-zero",
                    );
                }
                _ => {}
            }
        }
        (type_, rolling) => {
            let shown = json!({ "Type": type_, "RollingUpdate": rolling });
            errors.not_supported("spec.updateStrategy", shown, &["RollingUpdate", "OnDelete"]);
        }
    }
}
