//! Validation of a pod's status.
//!
//! Upstream: `ValidatePodStatusUpdate` in `pkg/apis/core/validation`.

use std::collections::{HashMap, HashSet};

use skiff_apimachinery::field::ErrorType;
use skiff_kube::core::{
    Container, ContainerStatus, Pod, PodExtendedResourceClaimStatus, PodSpec, PodStatus, ResourceStatus,
};

use super::quantities::Side;
use super::{containers, os, security, spec_of, validate_format};
use crate::prelude::*;

const MAX_HEALTH_MESSAGE_BYTES: usize = 1024;

/// The statuses of init, regular and ephemeral containers.
pub(super) fn container_statuses(status: &PodStatus) -> impl Iterator<Item = &ContainerStatus> {
    let lists =
        [&status.init_container_statuses, &status.container_statuses, &status.ephemeral_container_statuses];
    lists.into_iter().flatten().flatten()
}

/// The same, mutable.
pub(super) fn container_statuses_mut(status: &mut PodStatus) -> impl Iterator<Item = &mut ContainerStatus> {
    let PodStatus { init_container_statuses: init, ephemeral_container_statuses: ephemeral, .. } = status;
    [init, &mut status.container_statuses, ephemeral].into_iter().flatten().flatten()
}

/// Validates an update of the status.
pub(super) fn validate(pod: &Pod, old: &Pod, errors: &mut ErrorList) {
    let (empty, spec, path) = (PodStatus::default(), spec_of(pod), Path::new("status"));
    let [status, old] = [pod, old].map(|pod| pod.status.as_ref().unwrap_or(&empty));
    for (path, condition) in path.items("conditions", &status.conditions) {
        validate_generation(condition.observed_generation, &path, errors);
        errors.invalid_each(
            path.child("Type"),
            &condition.type_,
            validation::qualified_name(&condition.type_),
        );
    }
    let nominated = &status.nominated_node_name;
    if nominated.is_some() && *nominated != old.nominated_node_name {
        validate_format(&path, "nominatedNodeName", nominated, validation::dns1123_subdomain, errors);
        if !spec.node_name.text().is_empty() {
            errors.forbidden(
                "status.nominatedNodeName",
                "may not be set on pods that are already bound to a node",
            );
        }
    }
    validate_generation(status.observed_generation, &path, errors);
    errors.immutable("status.qosClass", status.qos_class.text(), old.qos_class.text());
    validate_restarts(spec, status, old, errors);
    validate_claim_statuses(spec, status, &path, errors);
    if let Some(claim) = &status.extended_resource_claim_status {
        validate_extended_resource_claim(claim, spec, &path.child("extendedResourceClaimStatus"), errors);
    }
    let [pod_ips, host_ips] = addresses(status);
    validate_addresses(&pod_ips, errors);
    if let Some(first) = host_ips.1.first().filter(|first| **first != status.host_ip.text()) {
        errors.invalid("status.hostIPs[0].ip", first, "must be equal to `hostIP`");
    }
    validate_addresses(&host_ips, errors);
    for (name, statuses, containers) in [
        ("containerStatuses", &status.container_statuses, Some(&spec.containers[..])),
        ("initContainerStatuses", &status.init_container_statuses, Some(spec.init_containers.items())),
        ("ephemeralContainerStatuses", &status.ephemeral_container_statuses, None),
    ] {
        path.items(name, statuses).for_each(|(path, status)| validate_user(status, spec, &path, errors));
        let allocated =
            path.items(name, statuses).filter(|(_, status)| status.allocated_resources_status.is_some());
        validate_allocated_resources(allocated.collect(), containers, errors);
    }
}

fn validate_generation(generation: Option<i64>, owner: &Path, errors: &mut ErrorList) {
    if let Some(generation @ ..0) = generation {
        errors.invalid(owner.child("observedGeneration"), generation, "must be a non-negative integer");
    }
}

fn exit_code(status: &ContainerStatus) -> Option<i32> {
    Some(status.state.as_ref()?.terminated.as_ref()?.exit_code)
}

/// A terminated container stays terminated unless its restart policy or rules restart it.
fn validate_restarts(spec: &PodSpec, new: &PodStatus, old: &PodStatus, errors: &mut ErrorList) {
    let mut rules = containers::declared(spec).flat_map(|container| container.restart_policy_rules.items());
    let all_may_restart = rules.any(|rule| rule.action == "RestartAllContainers");
    let lists = [
        ("containerStatuses", &new.container_statuses, &old.container_statuses, Some(&spec.containers[..])),
        (
            "initContainerStatuses",
            &new.init_container_statuses,
            &old.init_container_statuses,
            Some(spec.init_containers.items()),
        ),
        (
            "ephemeralContainerStatuses",
            &new.ephemeral_container_statuses,
            &old.ephemeral_container_statuses,
            None,
        ),
    ];
    for (name, new, old, containers) in lists {
        if all_may_restart && containers.is_some() {
            continue;
        }
        let containers = by_name(containers.unwrap_or_default());
        let not_terminated = new.items().iter().filter(|status| exit_code(status).is_none());
        let mut not_terminated: HashSet<_> = not_terminated.map(|status| &status.name).collect();
        for (path, status) in Path::new("status").items(name, old) {
            if let Some(code) = exit_code(status)
                && not_terminated.remove(&status.name)
                && !containers.get(&status.name).is_some_and(|container| restarts(container, spec, code))
            {
                errors.forbidden(path.child("state"), "may not be transitioned to non-terminated state");
            }
        }
    }
}

fn by_name<'a>(containers: impl IntoIterator<Item = &'a Container>) -> HashMap<&'a String, &'a Container> {
    containers.into_iter().map(|container| (&container.name, container)).collect()
}

/// Upstream: `ContainerShouldRestart`.
fn restarts(container: &Container, spec: &PodSpec, exit_code: i32) -> bool {
    let mut rules = container.restart_policy_rules.items().iter().filter_map(|rule| rule.exit_codes.as_ref());
    rules.any(|codes| codes.values.items().contains(&exit_code) == (codes.operator == "In"))
        || match container.restart_policy.as_deref().unwrap_or(spec.restart_policy.text()) {
            "Never" => false,
            "OnFailure" => exit_code != 0,
            _ => true,
        }
}

fn validate_claim_statuses(spec: &PodSpec, status: &PodStatus, path: &Path, errors: &mut ErrorList) {
    let claims: HashSet<_> = spec.resource_claims.items().iter().map(|claim| &claim.name).collect();
    let mut names = HashSet::new();
    for (path, claim) in path.items("resourceClaimStatuses", &status.resource_claim_statuses) {
        if !claims.contains(&claim.name) {
            let detail = "must match the name of an entry in `spec.resourceClaims`";
            errors.invalid(path.child("name"), &claim.name, detail);
        }
        if !names.insert(&claim.name) {
            errors.duplicate(path.child("name"), &claim.name);
        }
        validate_format(
            &path,
            "resourceClaimName",
            &claim.resource_claim_name,
            validation::dns1123_subdomain,
            errors,
        );
    }
}

fn validate_extended_resource_claim(
    claim: &PodExtendedResourceClaimStatus,
    spec: &PodSpec,
    path: &Path,
    errors: &mut ErrorList,
) {
    if claim.request_mappings.is_empty() {
        errors.required(path.child("requestMappings"), "at least one request mapping is required");
    }
    let (containers, mut seen) = (by_name(containers::declared(spec)), HashSet::new());
    for (item, mapping) in path.each("requestMappings", &claim.request_mappings) {
        let (container, resource, request) =
            (&mapping.container_name, &mapping.resource_name, &mapping.request_name);
        match containers.get(container) {
            None => {
                let detail =
                    "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                errors.invalid(item.child("containerName"), container, detail);
            }
            Some(container) if !Side::Requests.of(&container.resources).contains_key(resource) => {
                let detail = "must match the extended resource name of an entry in \
                              spec.initContainers.resources.requests or spec.containers.resources.requests";
                errors.invalid(item.child("resourceName"), resource, detail);
            }
            Some(_) => {}
        }
        errors.invalid_each(path.child("requestName"), request, validation::dns1123_label(request));
        if !seen.insert((container, resource, request)) {
            errors.duplicate(item.child("containerName"), container);
            errors.duplicate(item.child("resourceName"), resource);
            errors.duplicate(item.child("requestName"), request);
        }
    }
    errors.required_valid(
        path.child("resourceClaimName"),
        &claim.resource_claim_name,
        validation::dns1123_subdomain,
    );
}

/// `podIPs` and `hostIPs`, each with its path.
fn addresses(status: &PodStatus) -> [(Path, Vec<&str>); 2] {
    [
        (Path::new("status.podIPs"), status.pod_ips.items().iter().map(|item| item.ip.as_str()).collect()),
        (Path::new("status.hostIPs"), status.host_ips.items().iter().map(|item| item.ip.as_str()).collect()),
    ]
}

fn validate_addresses((path, addresses): &(Path, Vec<&str>), errors: &mut ErrorList) {
    for (index, address) in addresses.iter().enumerate() {
        validation::validate_legacy_ip(address, path.index(index), errors);
    }
    let parsed: Vec<_> = addresses.iter().map(|address| validation::parse_ip_sloppy(address)).collect();
    match parsed[..] {
        [] | [_] => return,
        [Some(first), Some(second)] if first.is_ipv4() != second.is_ipv4() => return,
        _ => {}
    }
    if let Some(index) = parsed.iter().position(Option::is_none) {
        let detail =
            format!("failed to check for dual stack with error:invalid IP[{index}]: {}", addresses[index]);
        errors.add(ErrorType::Internal, path, detail);
    }
    let shown: Vec<_> = addresses.iter().map(|address| HashMap::from([("IP", address)])).collect();
    errors.invalid(path, shown, "may specify no more than one IP for each IP family");
}

/// The warnings about addresses that are not canonical.
pub(super) fn warnings(status: &PodStatus) -> Vec<String> {
    let mut warnings = Vec::new();
    for (path, addresses) in addresses(status) {
        for (index, address) in addresses.iter().enumerate() {
            warnings.extend(validation::ip_warnings(address, path.index(index).child("ip")));
        }
    }
    warnings
}

fn validate_user(status: &ContainerStatus, spec: &PodSpec, path: &Path, errors: &mut ErrorList) {
    let Some(user) = status.user.as_ref().and_then(|user| user.linux.as_ref()) else { return };
    let path = path.child("user.linux");
    if os::is_windows(spec) {
        return errors.forbidden(path, "cannot be set for a windows pod");
    }
    let ids = [("uid", Some(user.uid)), ("gid", Some(user.gid))];
    security::validate_ids(&ids, user.supplemental_groups.items(), &path, errors);
}

/// Validates `allocatedResourcesStatus`; `containers` is absent for ephemeral ones, which have no resources.
fn validate_allocated_resources(
    statuses: Vec<(Path, &ContainerStatus)>,
    containers: Option<&[Container]>,
    errors: &mut ErrorList,
) {
    if statuses.is_empty() {
        return;
    }
    let names: HashMap<_, _> = containers
        .into_iter()
        .flatten()
        .map(|container| (&container.name, resource_names(container)))
        .collect();
    for (path, status) in statuses {
        if containers.is_none() {
            errors.forbidden(
                path.child("allocatedResourcesStatus"),
                "must not be specified in container status",
            );
            continue;
        }
        for (path, resource) in path.items("allocatedResourcesStatus", &status.allocated_resources_status) {
            if names.get(&status.name).is_some_and(|names| !names.contains(&resource.name)) {
                let detail = match resource.name.starts_with("claim:") {
                    true => {
                        "must match one of the container's resource claims in a format \
                         'claim:<claimName>/<request>' or 'claim:<claimName>' if request is empty"
                    }
                    false => "must match one of the container's resource requests",
                };
                errors.invalid(path.child("name"), &resource.name, detail);
            }
            validate_health(resource, &path, errors);
        }
    }
}

/// The names by which a status refers to a container's requests and claims.
fn resource_names(container: &Container) -> HashSet<String> {
    let claims = container.resources.iter().flat_map(|resources| resources.claims.items());
    let claims = claims.map(|claim| match &claim.request {
        Some(request) => format!("claim:{}/{request}", claim.name),
        None => format!("claim:{}", claim.name),
    });
    claims.chain(Side::Requests.of(&container.resources).keys().cloned()).collect()
}

fn validate_health(resource: &ResourceStatus, path: &Path, errors: &mut ErrorList) {
    let mut ids = HashSet::new();
    for (path, device) in path.items("resources", &resource.resources) {
        errors.one_of(path.child("health"), device.health.text(), &["Healthy", "Unhealthy", "Unknown"]);
        if device.message.as_deref() == Some("") {
            errors.required(path.child("message"), "must be non-empty if specified");
        } else if device.message.text().len() > MAX_HEALTH_MESSAGE_BYTES {
            errors.too_long(path.child("message"), MAX_HEALTH_MESSAGE_BYTES);
        }
        if !ids.insert(&device.resource_id) {
            errors.duplicate(path.child("resourceID"), &device.resource_id);
        }
    }
}
