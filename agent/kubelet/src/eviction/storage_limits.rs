//! Evicts pods that use more local storage than they may. Upstream: `localStorageEviction`.

use skiff_kube::core::{Container, Pod};
use skiff_kube::pod::{containers, limits, spec};
use skiff_kube::{Object, Quantity, quantity};
use skiff_stats::{FsStats, PodStats};

use super::{IMMEDIATE, candidates, evict};
use crate::context::Context;
use crate::state::KillCause;

const RESOURCE: &str = "ephemeral-storage";

/// Says whether it has evicted a pod. Only pods with a limit are measured, since that walks their files.
pub(super) async fn enforce(context: &Context) -> bool {
    let mut handles = candidates(context, IMMEDIATE);
    handles.retain(|handle| has_limit(&handle.pod()));
    let pods: Vec<_> = handles.iter().map(|handle| handle.pod()).collect();
    if pods.is_empty() {
        return false;
    }
    let Ok(summary) = context.stats.summary(&pods, false).await else { return false };
    for (handle, pod) in handles.iter().zip(&pods) {
        let stats = summary.pods.iter().find(|stats| stats.pod_ref.uid == pod.uid());
        if let Some((signal, message)) = stats.and_then(|stats| exceeded(pod, stats)) {
            evict(context, handle, KillCause::StorageLimit, signal, message, IMMEDIATE).await;
            return true;
        }
    }
    false
}

fn volume_limits(pod: &Pod) -> impl Iterator<Item = (&str, &Quantity)> {
    let volumes = spec(pod).volumes.iter().flatten();
    volumes.filter_map(|volume| Some((volume.name.as_str(), volume.empty_dir.as_ref()?.size_limit.as_ref()?)))
}

fn container_limit(container: &Container) -> Option<&Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get(RESOURCE)
}

fn has_limit(pod: &Pod) -> bool {
    volume_limits(pod).next().is_some()
        || containers(pod).any(|container| container_limit(container).is_some())
}

/// The signal and message of the first limit that is exceeded.
fn exceeded(pod: &Pod, stats: &PodStats) -> Option<(&'static str, String)> {
    let used = |fs: Option<&FsStats>| fs.and_then(|fs| fs.used_bytes).unwrap_or(0);
    let over = |used: u64, limit: &Quantity| {
        quantity::value(limit) > 0 && used > quantity::value(limit).cast_unsigned()
    };
    for (name, limit) in volume_limits(pod) {
        if over(used(stats.volume.iter().find(|volume| volume.name == name).map(|volume| &volume.fs)), limit)
        {
            return Some((
                "emptydirfs.limit",
                format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", limit.0),
            ));
        }
    }
    if let Some(limit) =
        limits(pod).get(RESOURCE).filter(|limit| over(used(stats.ephemeral_storage.as_ref()), limit))
    {
        let message =
            format!("Pod ephemeral local storage usage exceeds the total limit of containers {}. ", limit.0);
        return Some(("ephemeralpodfs.limit", message));
    }
    containers(pod).find_map(|container| {
        let (name, limit) = (&container.name, container_limit(container)?);
        let stats = stats.containers.iter().find(|stats| stats.name == *name)?;
        let message =
            || format!("Container {name} exceeded its local ephemeral storage limit {:?}. ", limit.0);
        over(used(stats.rootfs.as_ref()) + used(stats.logs.as_ref()), limit)
            .then(|| ("ephemeralcontainerfs.limit", message()))
    })
}
