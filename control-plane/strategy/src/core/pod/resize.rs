//! What `pods/resize` may change: the amounts of CPU and memory.
//!
//! Upstream: `ValidatePodResize` in `pkg/apis/core/validation`.

use skiff_kube::core::{Container, Pod, PodSpec, ResourceRequirements};
use skiff_kube::pod::{is_sidecar, qos};

use super::quantities::{self, Side};
use super::resources::is_cpu_or_memory;
use super::update::NO_PATH;
use super::{annotations, os, spec_of, validate_pod};
use crate::prelude::*;

/// Validates a resize.
pub(super) fn validate(pod: &Pod, old: &Pod, errors: &mut ErrorList) {
    validate_pod(pod, errors);
    // The rules below must not fire for the unchanged pod, or they would be ratcheted.
    if pod.spec == old.spec {
        return;
    }
    if annotations::is_mirror(&old.metadata) {
        return errors.forbidden(NO_PATH, "static pods cannot be resized");
    }
    if os::is_windows(spec_of(old)) {
        return errors.forbidden(NO_PATH, "windows pods cannot be resized");
    }
    if qos(pod) != qos(old) {
        errors.invalid("spec", qos(old).as_str(), "Pod QOS Class may not change as a result of resizing");
    }
    // A kubelet that can resize reports the resources of running containers.
    let mut statuses = old.status.iter().flat_map(|status| status.container_statuses.items());
    let running = statuses.find(|status| status.state.as_ref().is_some_and(|state| state.running.is_some()));
    if running.is_some_and(|status| status.resources.is_none()) {
        errors.forbidden("spec", "Pod running on node without support for resize");
    }
    let [mut new, mut old] = [pod, old].map(|pod| spec_of(pod).clone());
    [&mut new, &mut old].into_iter().for_each(quantities::normalize);
    validate_pod_level(&new.resources, &old.resources, errors);
    let same_containers = validate_order("containers", &new.containers, &old.containers, errors);
    if validate_order("initContainers", new.init_containers.items(), old.init_containers.items(), errors)
        && same_containers
    {
        validate_containers(&new, &old, errors);
    }
}

fn validate_pod_level(
    new: &Option<ResourceRequirements>,
    old: &Option<ResourceRequirements>,
    errors: &mut ErrorList,
) {
    if new.is_none() && old.as_ref().is_some_and(|old| *old != ResourceRequirements::default()) {
        return errors.forbidden("spec.resources", "pod-level resources cannot be removed");
    }
    validate_none_removed(new, old, "pod-level resource", &Path::new("spec"), errors);
    if fixed_resources(new) != fixed_resources(old) {
        errors.forbidden("spec", "only cpu and memory resources are mutable at pod-level");
    }
}

/// Returns whether both lists have the same names in the same order.
fn validate_order(list: &str, new: &[Container], old: &[Container], errors: &mut ErrorList) -> bool {
    let path = Path::new("spec");
    if new.len() != old.len() {
        errors.forbidden(path.child(list), format!("{list} may not be added or removed on resize"));
        return false;
    }
    let mut is_same = true;
    for ((path, _), _) in path.each(list, new).zip(old).filter(|((_, new), old)| new.name != old.name) {
        errors.forbidden(path.child("name"), format!("{list} may not be renamed or reordered on resize"));
        is_same = false;
    }
    is_same
}

fn validate_containers(new: &PodSpec, old: &PodSpec, errors: &mut ErrorList) {
    let path = Path::new("spec");
    for ((path, new), old) in
        path.items("initContainers", &new.init_containers).zip(old.init_containers.items())
    {
        validate_none_removed(&new.resources, &old.resources, "resource", &path, errors);
        if fixed_part(new) != fixed_part(old) {
            errors
                .forbidden(&path, "only cpu and memory resources for init or sidecar containers are mutable");
        }
        let restarts =
            new.resize_policy.items().iter().any(|policy| policy.restart_policy == "RestartContainer");
        if restarts && !is_sidecar(new) && new != old {
            let detail =
                "non-sidecar init containers with a resize policy of RestartContainer cannot be resized";
            errors.forbidden(&path, detail);
        }
    }
    for ((path, new), old) in path.each("containers", &new.containers).zip(&old.containers) {
        validate_none_removed(&new.resources, &old.resources, "resource", &path, errors);
        if fixed_part(new) != fixed_part(old) {
            errors.forbidden("spec", "only cpu and memory resources are mutable");
        }
    }
}

fn validate_none_removed(
    new: &Option<ResourceRequirements>,
    old: &Option<ResourceRequirements>,
    what: &str,
    owner: &Path,
    errors: &mut ErrorList,
) {
    for side in [Side::Requests, Side::Limits] {
        if side.of(old).keys().any(|name| !side.of(new).contains_key(name)) {
            let side = side.name();
            errors
                .forbidden(owner.child("resources").child(side), format!("{what} {side} cannot be removed"));
        }
    }
}

/// The resources without CPU and memory.
fn fixed_resources(resources: &Option<ResourceRequirements>) -> ResourceRequirements {
    let mut fixed = resources.clone().unwrap_or_default();
    for list in [&mut fixed.requests, &mut fixed.limits] {
        list.get_or_insert_default().retain(|name, _| !is_cpu_or_memory(name));
    }
    fixed
}

fn fixed_part(container: &Container) -> Container {
    Container { resources: Some(fixed_resources(&container.resources)), ..container.clone() }
}
