//! Whether a running pod gets the resources that its spec now asks for. Upstream: `pkg/kubelet/allocation`.

use skiff_kube::core::{Container, Pod};
use skiff_kube::pod::{containers, spec};

use super::{Candidate, Rejection};
use crate::state::ResizePending;

/// Whether a pod asks for other resources than are allocated to it.
pub(crate) fn is_requested(allocated: &Pod, desired: &Pod) -> bool {
    spec(allocated).resources != spec(desired).resources
        || containers(allocated).zip(containers(desired)).any(|(old, new)| old.resources != new.resources)
}

pub(crate) fn admit(candidate: &Candidate<'_>) -> Result<(), ResizePending> {
    candidate.check_resources().map_err(|rejection| match rejection {
        Rejection::OutOf { resource, requested, capacity, .. } if requested > capacity => ResizePending {
            reason: "Infeasible",
            message: format!(
                "Node didn't have enough capacity: {resource}, requested: {requested}, capacity: {capacity}"
            ),
        },
        rejection => ResizePending { reason: "Deferred", message: rejection.to_string() },
    })
}

fn containers_mut(pod: &mut Pod) -> impl Iterator<Item = &mut Container> {
    pod.spec.iter_mut().flat_map(|spec| spec.init_containers.iter_mut().flatten().chain(&mut spec.containers))
}

/// One pod with the resources of another.
pub(crate) fn with_resources_of(desired: &Pod, allocated: &Pod) -> Pod {
    let mut pod = desired.clone();
    for (container, old) in containers_mut(&mut pod).zip(containers(allocated)) {
        container.resources.clone_from(&old.resources);
    }
    pod.spec.get_or_insert_default().resources.clone_from(&spec(allocated).resources);
    pod
}

/// The pod with the resources that its status reports, where these are others: a resize was pending when the
/// kubelet ended, or was asked for while it was away.
pub(crate) fn allocated_before(pod: &Pod) -> Option<Pod> {
    let status = pod.status.as_ref()?;
    let mut allocated = pod.clone();
    for container in containers_mut(&mut allocated) {
        let mut statuses = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        if let Some(resources) =
            statuses.find(|status| status.name == container.name).and_then(|s| s.resources.clone())
        {
            container.resources = Some(resources);
        }
    }
    if let Some(resources) = &status.resources {
        allocated.spec.get_or_insert_default().resources = Some(resources.clone());
    }
    is_requested(&allocated, pod).then_some(allocated)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::{requesting, with_candidate};
    use super::*;

    #[test]
    fn a_resize_is_deferred_while_others_hold_the_room_and_infeasible_where_there_is_none() {
        for (cpu, expected) in [("400m", None), ("1", Some("Deferred")), ("1001m", Some("Infeasible"))] {
            let verdict = with_candidate(requesting(json!({"cpu": cpu})), Default::default(), admit);
            assert_eq!(verdict.err().map(|pending| pending.reason), expected, "{cpu}");
        }
    }
}
