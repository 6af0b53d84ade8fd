//! Recovers the devices of a pod without a checkpoint from its `allocatedResourcesStatus`: after a takeover, or when
//! the file was damaged.

use skiff_kube::core::Pod;
use skiff_kube::{Object, pod};

use super::allocate::all_requests;
use super::{MAX_RESOURCES, Resource, is_extended_resource};
use crate::state::{Allocation, State};

/// Reserves the devices. The pod's next container waits until their plugin has allocated them again.
pub(crate) fn recover(state: &mut State, pod: &Pod) {
    let is_unknown = !state.pods.contains_key(pod.uid()) && !pod::is_terminal(pod);
    let Some(status) = pod.status.as_ref().filter(|_| is_unknown) else { return };
    for request in all_requests(pod, is_extended_resource) {
        let containers = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
        let ids: Vec<String> = containers
            .filter(|container| container.name == request.container)
            .flat_map(|container| container.allocated_resources_status.iter().flatten())
            .filter(|resource| resource.name == request.resource)
            .flat_map(|resource| resource.resources.iter().flatten())
            .map(|device| device.resource_id.clone())
            .take(request.count)
            .collect();
        let fits = state.resources.len() < MAX_RESOURCES || state.resources.contains_key(request.resource);
        if fits && !ids.is_empty() {
            state.resources.entry(request.resource.to_owned()).or_insert_with(|| Resource::without_plugin(0));
            state.pods.entry(pod.uid().to_owned()).or_default().allocations.push(Allocation {
                container: request.container.to_owned(),
                resource: request.resource.to_owned(),
                ids,
                is_reusable: request.is_reusable,
                needs_pre_start: false,
                options: None,
            });
        }
    }
}
