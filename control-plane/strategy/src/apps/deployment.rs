//! Deployments.

use serde_json::json;
use skiff_kube::IntOrString;
use skiff_kube::api::apps::v1::{Deployment, DeploymentStrategy};

use super::int_or_percent::{is_zero, validate_amount, validate_share};
use super::replica_set::validate_pods;
use super::selector::validate_selector_update;
use super::status::{Replicas, validate_collision_count, validate_observed_generation};
use super::workload::{self, validate_counts};
use crate::core::pod;
use crate::prelude::*;

impl Strategy for Deployment {
    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit.get_or_insert(10);
        spec.progress_deadline_seconds.get_or_insert(600);
        let strategy = spec.strategy.get_or_insert_default();
        strategy.type_.default_to("RollingUpdate");
        if strategy.type_.text() == "RollingUpdate" {
            let rolling = strategy.rolling_update.get_or_insert_default();
            for amount in [&mut rolling.max_unavailable, &mut rolling.max_surge] {
                amount.get_or_insert_with(|| IntOrString::String("25%".to_owned()));
            }
        }
        pod::set_template_defaults(&mut spec.template);
    }

    fn prepare_for_create(&mut self) {
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, None);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        let old_template = old.spec.as_ref().map(|spec| &spec.template);
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, old_template);
        // The controller copies annotations to the ReplicaSet, so they count as desired state.
        if self.metadata.annotations != old.metadata.annotations {
            self.metadata.generation = Some(old.metadata.generation.unwrap_or(0).saturating_add(1));
        }
    }

    fn prepare_for_subresource(&mut self, old: &Self, _: Subresource) {
        self.metadata.labels.clone_from(&old.metadata.labels);
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        let path = Path::new("spec");
        validate_counts(&path, &[("replicas", spec.replicas)], errors);
        validate_pods(&spec.selector, &spec.template, errors);
        if let Some(strategy) = &spec.strategy {
            validate_strategy(strategy, errors);
        }
        let counts = [
            ("minReadySeconds", spec.min_ready_seconds),
            ("revisionHistoryLimit", spec.revision_history_limit),
            ("progressDeadlineSeconds", spec.progress_deadline_seconds),
        ];
        validate_counts(&path, &counts, errors);
        if let Some(deadline) = spec.progress_deadline_seconds
            && deadline <= spec.min_ready_seconds.unwrap_or(0)
        {
            errors.invalid("spec.progressDeadlineSeconds", deadline, "must be greater than minReadySeconds");
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        if let (Some(new), Some(old)) = (&self.spec, &old.spec) {
            validate_selector_update(&new.selector, &old.selector, errors);
        }
    }

    fn validate_subresource(&self, old: &Self, _: Subresource, errors: &mut ErrorList) {
        let (Some(status), Some(old)) = (&self.status, &old.status) else { return };
        validate_observed_generation(status.observed_generation, errors);
        let replicas = Replicas {
            total: status.replicas,
            ready: status.ready_replicas,
            available: status.available_replicas,
            parts: &[("updatedReplicas", status.updated_replicas)],
            ready_name: "readyReplicas",
        };
        replicas.validate(errors);
        let counts = [
            ("unavailableReplicas", status.unavailable_replicas),
            ("terminatingReplicas", status.terminating_replicas),
        ];
        validate_counts(&Path::new("status"), &counts, errors);
        validate_collision_count(status.collision_count, old.collision_count, errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        workload::warnings(self, old, |deployment| Some(&deployment.spec.as_ref()?.template))
    }
}

fn validate_strategy(strategy: &DeploymentStrategy, errors: &mut ErrorList) {
    let path = Path::new("spec.strategy.rollingUpdate");
    match (strategy.type_.text(), &strategy.rolling_update) {
        ("Recreate" | "RollingUpdate", None) => {}
        ("Recreate", Some(_)) => {
            errors.forbidden(path, "may not be specified when strategy `type` is 'Recreate'")
        }
        ("RollingUpdate", Some(rolling)) => {
            let (unavailable, surge) = (rolling.max_unavailable.as_ref(), rolling.max_surge.as_ref());
            validate_share(unavailable, &path.child("maxUnavailable"), errors);
            validate_amount(surge, &path.child("maxSurge"), errors);
            if is_zero(unavailable) && is_zero(surge) {
                errors.invalid(
                    path.child("maxUnavailable"),
                    unavailable,
                    "may not be 0 when `maxSurge` is 0",
                );
            }
        }
        (type_, rolling) => {
            let shown = json!({ "Type": type_, "RollingUpdate": rolling });
            errors.not_supported("spec.strategy", shown, &["Recreate", "RollingUpdate"]);
        }
    }
}
