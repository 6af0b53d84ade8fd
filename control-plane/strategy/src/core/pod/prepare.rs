//! The fields of a pod that the server sets or drops.
//!
//! Upstream: `strategy.go` in `pkg/registry/core/pod`, and `DropDisabledPodFields` in `pkg/api/pod`.

use std::collections::HashMap;

use skiff_kube::conditions;
use skiff_kube::core::{Lifecycle, Pod, PodSpec, PodStatus, PodTemplateSpec, VolumeProjection};

use super::status::{container_statuses, container_statuses_mut};
use super::{annotations, containers, spec_of};
use crate::core::scheduling;
use crate::prelude::*;

/// A new pod is Pending, with the QoS class of its requests and limits.
pub(super) fn for_create(pod: &mut Pod) {
    let mut status = PodStatus {
        phase: Some("Pending".to_owned()),
        qos_class: Some(skiff_kube::pod::qos(pod).as_str().to_owned()),
        ..PodStatus::default()
    };
    if !spec_of(pod).scheduling_gates.items().is_empty() {
        let message = "Scheduling is blocked due to non-empty scheduling gates";
        conditions::set(&mut status.conditions, "PodScheduled", "False", "SchedulingGated", message);
    }
    pod.status = Some(status);
    drop_disabled_fields(&mut pod.spec, None);
    scheduling::merge_label_keys(pod);
    annotations::copy_app_armor_to_fields(pod);
}

/// Keeps what a status update may not change, and what older clients leave out.
pub(super) fn for_status(pod: &mut Pod, old: &Pod) {
    // Otherwise its node could have the pod garbage collected, or adopted by a controller.
    pod.metadata.owner_references.clone_from(&old.metadata.owner_references);
    let empty = PodStatus::default();
    let (status, old) = (pod.status.get_or_insert_default(), old.status.as_ref().unwrap_or(&empty));
    if status.qos_class.is_none() {
        status.qos_class.clone_from(&old.qos_class);
    }
    status.observed_generation = status.observed_generation.or(old.observed_generation);
    // Conditions of the same type are paired in order.
    let mut generations: HashMap<&str, Vec<Option<i64>>> = HashMap::new();
    for condition in old.conditions.items().iter().rev() {
        generations.entry(&condition.type_).or_default().push(condition.observed_generation);
    }
    for condition in status.conditions.items_mut() {
        let old = generations.get_mut(condition.type_.as_str()).and_then(Vec::pop).flatten();
        condition.observed_generation = condition.observed_generation.or(old);
    }
    drop_disabled_status_fields(status, old);
}

fn drop_disabled_status_fields(status: &mut PodStatus, old: &PodStatus) {
    if old.node_allocatable_resource_claim_statuses.items().is_empty() {
        status.node_allocatable_resource_claim_statuses = None;
    }
    let mut old_mounts = container_statuses(old).flat_map(|container| container.volume_mounts.items());
    if old_mounts.all(|mount| mount.volume_status.is_none()) {
        let mounts = container_statuses_mut(status).flat_map(|container| container.volume_mounts.items_mut());
        mounts.for_each(|mount| mount.volume_status = None);
    }
}

/// Drops the fields of disabled features. Upstream: `DropDisabledTemplateFields`.
pub(crate) fn drop_disabled_template_fields(template: &mut PodTemplateSpec, old: Option<&PodTemplateSpec>) {
    drop_disabled_fields(&mut template.spec, old.and_then(|old| old.spec.as_ref()));
}

/// Drops the fields of disabled features, unless the old spec uses them.
pub(super) fn drop_disabled_fields(spec: &mut Option<PodSpec>, old: Option<&PodSpec>) {
    let Some(spec) = spec else { return };
    if old.is_none_or(|old| old.scheduling_group.is_none()) {
        spec.scheduling_group = None;
    }
    let projected = |has: fn(&VolumeProjection) -> bool| {
        let volumes = old.iter().flat_map(|old| old.volumes.items());
        volumes
            .filter_map(|volume| volume.projected.as_ref())
            .flat_map(|volume| volume.sources.items())
            .any(has)
    };
    let keeps_bundles = projected(|source| source.cluster_trust_bundle.is_some());
    let keeps_certificates = projected(|source| source.pod_certificate.is_some());
    let volumes = spec.volumes.items_mut().iter_mut().filter_map(|volume| volume.projected.as_mut());
    for source in volumes.flat_map(|volume| volume.sources.items_mut()) {
        source.cluster_trust_bundle.take_if(|_| !keeps_bundles);
        source.pod_certificate.take_if(|_| !keeps_certificates);
    }
    let mut old_lifecycles = old.into_iter().flat_map(containers::declared).flat_map(|old| &old.lifecycle);
    if old_lifecycles.all(|lifecycle| lifecycle.stop_signal.is_none()) {
        containers::edit_all(spec, |container| {
            let lifecycle = &mut container.lifecycle;
            if lifecycle.as_mut().and_then(|lifecycle| lifecycle.stop_signal.take()).is_some() {
                lifecycle.take_if(|rest| *rest == Lifecycle::default());
            }
        });
    }
}
