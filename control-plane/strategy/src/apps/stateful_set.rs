//! StatefulSets.
//!
//! `rollingUpdate.maxUnavailable` is accepted, because the controller implements it, but has no default, because
//! upstream's gate MaxUnavailableStatefulSet is off.

use std::collections::BTreeSet;

use serde_json::json;
use skiff_kube::api::apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy};
use skiff_kube::core::{PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};

use super::int_or_percent::{is_zero, validate_share};
use super::selector::{shown, validate_selector};
use super::status::{Replicas, validate_collision_count, validate_observed_generation};
use super::workload::{self, validate_counts, validate_long_running};
use crate::core::{pod, volume};
use crate::prelude::*;

const IMMUTABLE: &str = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', \
                         'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and \
                         'minReadySeconds' are forbidden";

fn template(set: &StatefulSet) -> Option<&PodTemplateSpec> {
    Some(&set.spec.as_ref()?.template)
}

impl Strategy for StatefulSet {
    const NAME: NameFormat = validation::dns1123_label;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        spec.replicas.get_or_insert(1);
        spec.revision_history_limit.get_or_insert(10);
        spec.pod_management_policy.default_to("OrderedReady");
        let strategy = spec.update_strategy.get_or_insert_default();
        if strategy.type_.text().is_empty() {
            strategy.type_.default_to("RollingUpdate");
            strategy.rolling_update.get_or_insert_default();
        }
        if let ("RollingUpdate", Some(rolling)) = (strategy.type_.text(), &mut strategy.rolling_update) {
            rolling.partition.get_or_insert(0);
        }
        let retention = spec.persistent_volume_claim_retention_policy.get_or_insert_default();
        retention.when_deleted.default_to("Retain");
        retention.when_scaled.default_to("Retain");
        pod::set_template_defaults(&mut spec.template);
        spec.volume_claim_templates.items_mut().iter_mut().for_each(volume::set_claim_defaults);
    }

    fn prepare_for_create(&mut self) {
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, None);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        pod::drop_disabled_template_fields(&mut self.spec.get_or_insert_default().template, template(old));
    }

    fn validate(&self, errors: &mut ErrorList) {
        let Some(spec) = &self.spec else { return };
        for (path, claim) in Path::new("spec").items("volumeClaimTemplates", &spec.volume_claim_templates) {
            if let Some(claim) = &claim.spec {
                volume::validate_claim_spec(claim, &path.child("spec"), errors);
            }
        }
        let service = spec.service_name.text();
        if !service.is_empty() {
            errors.invalid_each("spec.serviceName", service, validation::dns1123_label(service));
        }
        validate_spec(spec, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        let (Some(new), Some(old)) = (&self.spec, &old.spec) else { return };
        validate_spec(new, errors);
        if new.selector != old.selector
            || new.service_name.text() != old.service_name.text()
            || new.pod_management_policy != old.pod_management_policy
            || new.volume_claim_templates != old.volume_claim_templates
        {
            errors.forbidden("spec", IMMUTABLE);
        }
    }

    fn validate_subresource(&self, old: &Self, _: Subresource, errors: &mut ErrorList) {
        let (Some(status), Some(old)) = (&self.status, &old.status) else { return };
        let replicas = Replicas {
            total: Some(status.replicas),
            ready: status.ready_replicas,
            available: status.available_replicas,
            parts: &[
                ("currentReplicas", status.current_replicas),
                ("updatedReplicas", status.updated_replicas),
            ],
            ready_name: "status.readyReplicas",
        };
        replicas.validate(errors);
        validate_observed_generation(status.observed_generation, errors);
        validate_collision_count(status.collision_count, old.collision_count, errors);
    }

    fn warnings(&self, old: Option<&Self>) -> Vec<String> {
        let mut warnings = workload::warnings(self, old, template);
        let Some(spec) = &self.spec else { return warnings };
        for (path, claim) in Path::new("spec").items("volumeClaimTemplates", &spec.volume_claim_templates) {
            // Upstream's two paths differ like this.
            let path = if old.is_some() { path.child("Spec") } else { path };
            warnings.extend(claim.spec.iter().flat_map(|claim| volume::claim_spec_warnings(claim, &path)));
        }
        if spec.revision_history_limit.is_some_and(|limit| limit < 0) {
            let advice = "a negative value retains all historical revisions; a value >= 0 is recommended";
            warnings.push(format!("spec.revisionHistoryLimit: {advice}"));
        }
        warnings
    }
}

/// What is validated on updates too.
fn validate_spec(spec: &StatefulSetSpec, errors: &mut ErrorList) {
    let (path, policy) = (Path::new("spec"), spec.pod_management_policy.text());
    if !["OrderedReady", "Parallel"].contains(&policy) {
        errors.invalid("spec.podManagementPolicy", policy, "must be 'OrderedReady' or 'Parallel'");
    }
    if let Some(strategy) = &spec.update_strategy {
        validate_strategy(strategy, errors);
    }
    if let Some(retention) = &spec.persistent_volume_claim_retention_policy {
        let path = path.child("persistentVolumeClaimRetentionPolicy");
        errors.one_of(path.child("whenDeleted"), retention.when_deleted.text(), &["Retain", "Delete"]);
        errors.one_of(path.child("whenScaled"), retention.when_scaled.text(), &["Retain", "Delete"]);
    }
    let counts = [
        ("replicas", spec.replicas),
        ("minReadySeconds", spec.min_ready_seconds),
        ("ordinals.start", spec.ordinals.as_ref().and_then(|ordinals| ordinals.start)),
    ];
    validate_counts(&path, &counts, errors);
    if validate_selector(&spec.selector, &spec.template, "statefulset", errors) {
        pod::validate_template(&effective_template(spec), &path.child("template"), errors);
    } else {
        errors.invalid("spec.selector", shown(&spec.selector), "");
    }
    validate_long_running(&spec.template, "StatefulSet", errors);
}

/// The template as the controller uses it: it sets the hostname and subdomain, and a volume for each claim template.
fn effective_template(spec: &StatefulSetSpec) -> PodTemplateSpec {
    let mut template = spec.template.clone();
    let pod = template.spec.get_or_insert_default();
    (pod.hostname, pod.subdomain) = (None, None);
    let claims: BTreeSet<&str> =
        spec.volume_claim_templates.items().iter().map(|claim| claim.metadata.name.text()).collect();
    let claimed = claims.iter().map(|name| Volume {
        name: (*name).to_owned(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: (*name).to_owned(),
            read_only: None,
        }),
        ..Volume::default()
    });
    let own =
        pod.volumes.take().into_iter().flatten().filter(|volume| !claims.contains(volume.name.as_str()));
    pod.volumes = Some(claimed.chain(own).collect());
    template
}

fn validate_strategy(strategy: &StatefulSetUpdateStrategy, errors: &mut ErrorList) {
    let path = Path::new("spec.updateStrategy.rollingUpdate");
    let shown = strategy.rolling_update.as_ref().map(|rolling| {
        json!({ "Partition": rolling.partition.unwrap_or(0), "MaxUnavailable": rolling.max_unavailable })
    });
    match (strategy.type_.text(), &strategy.rolling_update) {
        ("OnDelete" | "RollingUpdate", None) => {}
        ("OnDelete", Some(_)) => {
            errors.invalid(path, shown, "only allowed for updateStrategy 'RollingUpdate'")
        }
        ("RollingUpdate", Some(rolling)) => {
            errors.nonnegative(path.child("partition"), rolling.partition.unwrap_or(0));
            let (path, unavailable) = (path.child("maxUnavailable"), rolling.max_unavailable.as_ref());
            validate_share(unavailable, &path, errors);
            if unavailable.is_some() && is_zero(unavailable) {
                errors.invalid(path, unavailable, "cannot be 0");
            }
        }
        (type_, _) => {
            let shown = json!({ "Type": type_, "RollingUpdate": shown });
            errors.invalid("spec.updateStrategy", shown, "must be 'RollingUpdate' or 'OnDelete'");
        }
    }
}
