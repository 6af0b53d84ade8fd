//! What the node's pods need from the checkpoint, and which of them may start from it.
//!
//! Upstream: `VisitPodSecretNames` and `VisitPodConfigmapNames` in `pkg/api/v1/pod`.

use std::collections::BTreeSet;

use skiff_kube::Object;
use skiff_kube::api::node::v1::RuntimeClass;
use skiff_kube::api::storage::v1::{CSIDriver, VolumeAttachment};
use skiff_kube::checkpoint::AWAITS_SERVER;
use skiff_kube::core::{ConfigMap, PersistentVolume, PersistentVolumeClaim, Pod, Secret};
use skiff_kube::ownership::controller_of;
use skiff_kube::pod::{containers, is_terminal, spec};
use skiff_kube::storage::claim_name;

use super::cache::Cache;
use super::key::{TOKENS, Target};

/// A pod's annotation: with `true` it starts without a server, and with any other value it waits.
const OPT_IN: &str = "skiff.io/node-autonomy";

fn claims(pod: &Pod) -> impl Iterator<Item = String> {
    spec(pod).volumes.iter().flatten().filter_map(|volume| claim_name(pod, volume))
}

fn volume_of(cache: &Cache, pod: &Pod, claim: &str) -> Option<PersistentVolume> {
    cache.get("", &cache.get::<PersistentVolumeClaim>(pod.namespace(), claim)?.spec?.volume_name?)
}

/// The objects that the pods need to start again.
pub(super) fn used(cache: &Cache) -> BTreeSet<Target> {
    let mut used = BTreeSet::new();
    for pod in cache.decoded::<Pod>(&cache.own_pods).filter(|pod| !is_terminal(pod)) {
        add_sources(&pod, &mut used);
        used.insert(Target::new(TOKENS, "", pod.uid()));
        used.extend(spec(&pod).runtime_class_name.iter().map(|name| Target::of::<RuntimeClass>("", name)));
        for claim in claims(&pod) {
            used.insert(Target::of::<PersistentVolumeClaim>(pod.namespace(), &claim));
            let Some(volume) = volume_of(cache, &pod, &claim) else { continue };
            used.insert(Target::of::<PersistentVolume>("", volume.name()));
            let Some(csi) = volume.spec.and_then(|spec| spec.csi) else { continue };
            used.insert(Target::of::<CSIDriver>("", &csi.driver));
            let secrets = [csi.node_stage_secret_ref, csi.node_publish_secret_ref].into_iter().flatten();
            used.extend(
                secrets.filter_map(|secret| Some(Target::of::<Secret>(&secret.namespace?, &secret.name?))),
            );
        }
    }
    for attachment in cache.all::<VolumeAttachment>() {
        let volume = attachment.spec.source.persistent_volume_name.as_deref().unwrap_or_default();
        if used.contains(&Target::of::<PersistentVolume>("", volume)) {
            used.insert(Target::of::<VolumeAttachment>("", attachment.name()));
        }
    }
    used
}

fn add_sources(pod: &Pod, used: &mut BTreeSet<Target>) {
    let mut secrets: Vec<&String> =
        spec(pod).image_pull_secrets.iter().flatten().map(|from| &from.name).collect();
    let mut maps: Vec<&String> = Vec::new();
    for container in containers(pod) {
        for source in container.env_from.iter().flatten() {
            secrets.extend(source.secret_ref.iter().map(|from| &from.name));
            maps.extend(source.config_map_ref.iter().map(|from| &from.name));
        }
        for source in container.env.iter().flatten().flat_map(|variable| &variable.value_from) {
            secrets.extend(source.secret_key_ref.iter().map(|from| &from.name));
            maps.extend(source.config_map_key_ref.iter().map(|from| &from.name));
        }
    }
    for volume in spec(pod).volumes.iter().flatten() {
        secrets.extend(volume.secret.iter().flat_map(|from| &from.secret_name));
        maps.extend(volume.config_map.iter().map(|from| &from.name));
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            secrets.extend(source.secret.iter().map(|from| &from.name));
            maps.extend(source.config_map.iter().map(|from| &from.name));
        }
        if let Some(csi) = &volume.csi {
            secrets.extend(csi.node_publish_secret_ref.iter().map(|from| &from.name));
            used.insert(Target::of::<CSIDriver>("", &csi.driver));
        }
    }
    used.extend(
        secrets
            .iter()
            .filter(|name| !name.is_empty())
            .map(|name| Target::of::<Secret>(pod.namespace(), name)),
    );
    used.extend(maps.iter().map(|name| Target::of::<ConfigMap>(pod.namespace(), name)));
}

/// Whether it could do harm if the cluster has meanwhile started it elsewhere.
pub(super) fn must_wait(cache: &Cache, pod: &Pod) -> bool {
    if let Some(choice) = pod.annotation(OPT_IN) {
        return choice != "true";
    }
    let is_exclusive = |claim: String| {
        let Some(volume) = volume_of(cache, pod, &claim).and_then(|volume| volume.spec) else { return true };
        let is_attached = volume.csi.is_some_and(|csi| {
            cache.get::<CSIDriver>("", &csi.driver).and_then(|driver| driver.spec.attach_required)
                != Some(false)
        });
        let is_shared = volume.access_modes.iter().flatten().any(|mode| mode == "ReadWriteMany")
            || volume.access_modes.iter().flatten().eq(["ReadOnlyMany"]);
        is_attached || !(is_shared || volume.local.is_some() || volume.host_path.is_some())
    };
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "StatefulSet")
        || claims(pod).any(is_exclusive)
}

/// Prepares a pod of an earlier run for the kubelet.
pub(super) fn restore(cache: &Cache, pod: &mut Pod) {
    if must_wait(cache, pod) {
        pod.metadata.annotations.get_or_insert_default().insert(AWAITS_SERVER.to_owned(), "true".to_owned());
    }
    // The registry is probably as unreachable as the servers. A container that never ran still has to pull.
    let (Some(spec), Some(status)) = (&mut pod.spec, &pod.status) else { return };
    let statuses = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    let pulled: BTreeSet<&String> =
        statuses.filter(|run| !run.image_id.is_empty()).map(|run| &run.name).collect();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        if container.image_pull_policy.as_deref() == Some("Always") && pulled.contains(&container.name) {
            container.image_pull_policy = Some("IfNotPresent".to_owned());
        }
    }
}
