//! Rounds and adds quantities. The results are stored or quoted, so they keep the notation of their operands.
//!
//! Upstream: `SetDefaults_ResourceList`, and `AggregateContainerRequests` in `k8s.io/component-helpers/resource`.

use std::collections::BTreeMap;

use skiff_apimachinery::quantity::Quantity as Parsed;
use skiff_kube::core::{Container, PodSpec, ResourceRequirements};
use skiff_kube::pod::is_sidecar;
use skiff_kube::quantity::nanos;
use skiff_kube::{Quantity, ResourceList};

use crate::prelude::*;

const NANOS_PER_MILLI: i128 = 1_000_000;
pub(super) const NANOS_PER_UNIT: i128 = 1_000_000_000;

/// The requests or the limits of resource requirements.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Requests,
    Limits,
}

impl Side {
    /// Its field name.
    pub(super) fn name(self) -> &'static str {
        match self {
            Side::Requests => "requests",
            Side::Limits => "limits",
        }
    }

    /// Its quantities; none if absent.
    pub(super) fn of(self, resources: &Option<ResourceRequirements>) -> &ResourceList {
        static EMPTY: ResourceList = ResourceList::new();
        let list = resources.as_ref().and_then(|resources| match self {
            Side::Requests => resources.requests.as_ref(),
            Side::Limits => resources.limits.as_ref(),
        });
        list.unwrap_or(&EMPTY)
    }
}

/// An amount of billionths in the notation of `model`.
fn written_like(model: &Quantity, nanos: i128) -> Quantity {
    let decimal = Parsed::from_nanos(nanos);
    let parsed = if model.0.ends_with('i') {
        decimal.in_binary()
    } else if model.0.trim_end_matches('E').contains(['e', 'E']) {
        format!("{nanos}e-9").parse().unwrap_or(decimal)
    } else {
        decimal
    };
    Quantity(parsed.to_string())
}

/// Rounds quantities away from zero to milli units. Upstream: `SetDefaults_ResourceList`.
pub(crate) fn set_resource_list_defaults(list: &mut Option<ResourceList>) {
    for quantity in list.iter_mut().flat_map(BTreeMap::values_mut) {
        let exact = nanos(quantity);
        let excess = exact % NANOS_PER_MILLI;
        if excess != 0 {
            *quantity =
                written_like(quantity, (exact - excess).saturating_add(excess.signum() * NANOS_PER_MILLI));
        }
    }
}

/// Rounds requests and limits.
pub(super) fn set_requirements_defaults(resources: &mut Option<ResourceRequirements>) {
    if let Some(resources) = resources {
        set_resource_list_defaults(&mut resources.limits);
        set_resource_list_defaults(&mut resources.requests);
    }
}

/// Whether a quantity has a fractional part.
pub(super) fn is_fractional(quantity: &Quantity) -> bool {
    nanos(quantity) % NANOS_PER_UNIT != 0
}

fn plus(first: Option<&Quantity>, second: Option<&Quantity>) -> Quantity {
    match (first, second) {
        (Some(first), Some(second)) if nanos(first) != 0 => {
            written_like(first, nanos(first).saturating_add(nanos(second)))
        }
        _ => second.or(first).cloned().unwrap_or_default(),
    }
}

/// The most that the containers of a pod request, or are limited to, at one time.
pub(super) fn aggregate(spec: &PodSpec, side: Side) -> ResourceList {
    let add = |sum: &mut ResourceList, container: &Container| {
        for (name, quantity) in side.of(&container.resources) {
            sum.insert(name.clone(), plus(sum.get(name), Some(quantity)));
        }
    };
    let init_containers = spec.init_containers.items();
    let (mut peak, mut sidecars) = (ResourceList::new(), ResourceList::new());
    let running = spec.containers.iter().chain(init_containers.iter().filter(|init| is_sidecar(init)));
    running.for_each(|container| add(&mut peak, container));
    for container in init_containers {
        if is_sidecar(container) {
            add(&mut sidecars, container);
            continue;
        }
        for (name, quantity) in side.of(&container.resources) {
            let meanwhile = plus(Some(quantity), sidecars.get(name));
            if peak.get(name).is_none_or(|peak| nanos(peak) < nanos(&meanwhile)) {
                peak.insert(name.clone(), meanwhile);
            }
        }
    }
    peak
}

/// Writes the resources and sizes of a spec in one notation, so that `1Ki` compares equal to `1024`.
pub(super) fn normalize(spec: &mut PodSpec) {
    fn rewrite(quantity: &mut Quantity) {
        quantity.0 = Parsed::from_nanos(nanos(quantity)).to_string();
    }
    fn rewrite_all(resources: &mut Option<ResourceRequirements>) {
        let lists =
            resources.iter_mut().flat_map(|resources| [&mut resources.limits, &mut resources.requests]);
        lists.flatten().flat_map(BTreeMap::values_mut).for_each(rewrite);
    }
    super::containers::declared_mut(spec).for_each(|container| rewrite_all(&mut container.resources));
    rewrite_all(&mut spec.resources);
    spec.overhead.iter_mut().flat_map(BTreeMap::values_mut).for_each(rewrite);
    let volumes = spec.volumes.items_mut().iter_mut();
    volumes.filter_map(|volume| volume.empty_dir.as_mut()?.size_limit.as_mut()).for_each(rewrite);
}
