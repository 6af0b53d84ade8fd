//! Validation of resource names, requests, limits and claims.
//!
//! Upstream: `validateResourceRequirements` and `validatePodResources` in `pkg/apis/core/validation`.

use std::collections::{BTreeSet, HashSet};

use skiff_apimachinery::field::ErrorType;
use skiff_kube::core::{PodSpec, ResourceClaim, ResourceRequirements};
use skiff_kube::quantity::{self, nanos};
use skiff_kube::{Quantity, ResourceList};

use super::quantities::{Side, aggregate, is_fractional};
use super::{os, validate_format};
use crate::prelude::*;

const HUGE_PAGES: &str = "hugepages-";
const CONTAINER_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
const OBJECT_COUNTS: [&str; 9] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
    "services.loadbalancers",
    "services.nodeports",
];

/// The names in a pod's `resourceClaims`.
pub(super) type ClaimNames<'a> = BTreeSet<&'a str>;

type ValidateName = fn(&str, &Path, &mut ErrorList);

pub(super) fn is_huge_pages(name: &str) -> bool {
    name.starts_with(HUGE_PAGES)
}

pub(super) fn is_cpu_or_memory(name: &str) -> bool {
    matches!(name, "cpu" | "memory")
}

/// Whether `spec.resources` may have it.
pub(super) fn is_pod_level(name: &str) -> bool {
    is_cpu_or_memory(name) || is_huge_pages(name)
}

fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

fn is_standard(name: &str) -> bool {
    let requested = name.strip_prefix("requests.").unwrap_or(name);
    CONTAINER_RESOURCES.contains(&name.strip_prefix("limits.").unwrap_or(requested))
        || requested == "storage"
        || is_huge_pages(requested)
        || OBJECT_COUNTS.contains(&name)
}

/// Upstream: `IsExtendedResourceName`.
pub(crate) fn is_extended_resource_name(name: &str) -> bool {
    // A quota names it with this prefix.
    !is_native(name)
        && !name.starts_with("requests.")
        && validation::qualified_name(&format!("requests.{name}")).is_empty()
}

/// Upstream: `validateResourceName`.
pub(crate) fn validate_resource_name(name: &str, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path, name, resource_name(name));
}

fn resource_name(name: &str) -> Vec<String> {
    let mut problems = validation::qualified_name(name);
    if problems.is_empty() && !name.contains('/') && !is_standard(name) {
        problems.push("must be a standard resource type or fully qualified".to_owned());
    }
    problems
}

/// Upstream: `ValidateContainerResourceName`.
pub(crate) fn validate_container_resource_name(name: &str, path: &Path, errors: &mut ErrorList) {
    validate_resource_name(name, path, errors);
    if !name.contains('/') && !CONTAINER_RESOURCES.contains(&name) && !is_huge_pages(name) {
        errors.invalid(path, name, "must be a standard resource for containers");
    } else if !is_native(name) && !is_extended_resource_name(name) {
        errors.invalid(path, name, "doesn't follow extended resource name standard");
    }
}

fn validate_pod_resource_name(name: &str, path: &Path, errors: &mut ErrorList) {
    let problems = resource_name(name);
    if problems.is_empty() && !is_pod_level(name) {
        errors.not_supported(path, name, &["cpu", HUGE_PAGES, "memory"]);
    }
    errors.invalid_each(path, name, problems);
}

/// Upstream: `ValidateResourceQuantityValue`.
pub(crate) fn validate_resource_quantity(
    name: &str,
    quantity: &Quantity,
    path: &Path,
    errors: &mut ErrorList,
) {
    if nanos(quantity) < 0 {
        errors.invalid(path, quantity, "must be greater than or equal to 0");
    }
    if is_fractional(quantity) && (OBJECT_COUNTS.contains(&name) || is_extended_resource_name(name)) {
        errors.invalid(path, quantity, "must be an integer");
    }
}

fn is_whole_pages(page_size: &str, amount: &Quantity) -> bool {
    let page_size = Quantity(page_size.to_owned());
    nanos(&page_size) > 0
        && !is_fractional(&page_size)
        && quantity::value(amount).checked_rem(quantity::value(&page_size)) == Some(0)
}

/// Upstream: `validateOverhead`.
pub(crate) fn validate_overhead(overhead: &ResourceList, path: &Path, errors: &mut ErrorList) {
    let resources = ResourceRequirements { limits: Some(overhead.clone()), ..Default::default() };
    validate_container_resources(&Some(resources), &ClaimNames::new(), path, errors);
}

/// Validates the `resources` of a container at `path`.
pub(super) fn validate_container_resources(
    resources: &Option<ResourceRequirements>,
    claims: &ClaimNames,
    path: &Path,
    errors: &mut ErrorList,
) {
    validate_requirements(resources, validate_container_resource_name, claims, path, errors);
}

fn validate_requirements(
    resources: &Option<ResourceRequirements>,
    validate_name: ValidateName,
    claims: &ClaimNames,
    path: &Path,
    errors: &mut ErrorList,
) {
    let (limits, requests) = (Side::Limits.of(resources), Side::Requests.of(resources));
    for side in [Side::Limits, Side::Requests] {
        for (name, quantity) in side.of(resources) {
            let entry = path.child(side.name()).key(name);
            validate_name(name, &entry, errors);
            validate_resource_quantity(name, quantity, &entry, errors);
            if let Side::Requests = side {
                validate_request(name, quantity, limits.get(name), path, errors);
            }
            if name.strip_prefix(HUGE_PAGES).is_some_and(|page_size| !is_whole_pages(page_size, quantity)) {
                let detail = format!("{} is not positive integer multiple of {name}", quantity.0);
                errors.invalid(entry, quantity, detail);
            }
        }
    }
    let has = |class: fn(&str) -> bool| limits.keys().chain(requests.keys()).any(|name| class(name));
    if has(is_huge_pages) && !has(is_cpu_or_memory) {
        errors.forbidden(path, "HugePages require cpu or memory");
    }
    if let Some(resources) = resources {
        validate_claims(&resources.claims, claims, path, errors);
    }
}

fn validate_request(
    name: &str,
    request: &Quantity,
    limit: Option<&Quantity>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let may_overcommit = is_native(name) && !is_huge_pages(name);
    let (relation, limit) = match limit {
        None if !may_overcommit => {
            return errors
                .required(path.child("limits"), "Limit must be set for non overcommitable resources");
        }
        Some(limit) if !may_overcommit && nanos(request) != nanos(limit) => ("equal to", limit),
        Some(limit) if nanos(request) > nanos(limit) => ("less than or equal to", limit),
        _ => return,
    };
    errors.invalid(
        path.child("requests"),
        request,
        format!("must be {relation} {name} limit of {}", limit.0),
    );
}

/// A container uses each claim either whole or by distinct requests.
fn validate_claims(
    claims: &Option<Vec<ResourceClaim>>,
    known: &ClaimNames,
    path: &Path,
    errors: &mut ErrorList,
) {
    let (mut used, mut used_in_part) = (HashSet::new(), HashSet::new());
    for (path, ResourceClaim { name, request }) in path.items("claims", claims) {
        if name.is_empty() {
            errors.required(path, "");
            continue;
        }
        if used.contains(&(name, "")) {
            errors.duplicate(&path, name);
        } else {
            validate_format(&path, "request", request, validation::dns1123_label, errors);
            let is_new = used.insert((name, request.text()));
            match request {
                Some(request) if !is_new => errors.duplicate(&path, format!("{name}/{request}")),
                Some(_) => drop(used_in_part.insert(name)),
                None if used_in_part.contains(name) => errors.duplicate(&path, name),
                None => {}
            }
        }
        if !known.contains(name.as_str()) && !errors.is_full() {
            let names = Vec::from_iter(known.iter().copied()).join(", ");
            let names = if names.is_empty() { " which is empty".to_owned() } else { format!(": {names}") };
            let detail = format!("must be one of the names in pod.spec.resourceClaims{names}");
            errors.add_with_value(ErrorType::NotFound, path, name, detail);
        }
    }
}

/// Validates the pod-level resources of the spec at `path`, and that the containers fit into them.
pub(super) fn validate_pod_level(spec: &PodSpec, claims: &ClaimNames, path: &Path, errors: &mut ErrorList) {
    let Some(resources) = &spec.resources else { return };
    let path = path.child("resources");
    if os::is_windows(spec) {
        return errors.forbidden(path, "may not be set for a windows pod");
    }
    if resources.claims.is_some() {
        errors.forbidden(path.child("claims"), "claims may not be set for Resources at pod-level");
    }
    validate_requirements(&spec.resources, validate_pod_resource_name, claims, &path, errors);
    for side in [Side::Requests, Side::Limits] {
        for (name, sum) in aggregate(spec, side) {
            // Containers may share a pod's limit, except that of hugepages.
            if (matches!(side, Side::Requests) || is_huge_pages(&name))
                && let Some(own) = side.of(&spec.resources).get(&name).filter(|own| nanos(own) < nanos(&sum))
            {
                let side = side.name();
                let detail =
                    format!("must be greater than or equal to aggregate container {side} of {}", sum.0);
                errors.invalid(path.child(side).key(&name), own, detail);
            }
        }
    }
    for (path, container) in path.each("containers", &spec.containers) {
        for (name, limit) in Side::Limits.of(&container.resources) {
            if let Some(own) =
                Side::Limits.of(&spec.resources).get(name).filter(|own| nanos(own) < nanos(limit))
            {
                let detail = format!("must be less than or equal to pod limits of {}", own.0);
                errors.invalid(path.key(name).child("limits"), limit, detail);
            }
        }
    }
}
