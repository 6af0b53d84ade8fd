//! A claim's requests, and the devices that suit each. Upstream: `requestData`, `isSelectable` and
//! `consumable_capacity.go` in `k8s.io/dynamic-resource-allocation/structured`.

use std::sync::Arc;

use skiff_cel::{Expression, device_matches};
use skiff_kube::api::resource::v1::{
    DeviceCapacity, DeviceClass, DeviceRequest, DeviceSubRequest, ResourceClaim,
};
use skiff_kube::quantity::{from_nanos, nanos};
use skiff_kube::{Quantity, ResourceList, resourceclaim};

use super::pools::PoolDevice;
use super::{DeviceCache, DeviceError};

/// A claim without an allocation.
pub(super) struct PendingClaim {
    pub(super) claim: Arc<ResourceClaim>,
    /// The alternatives of each request, the preferred first.
    pub(super) requests: Vec<Vec<Alternative>>,
}

/// A request's `exactly`, or an entry of its `firstAvailable`.
pub(super) struct Alternative {
    /// Its `name` is `request` or `request/subrequest`.
    pub(super) spec: DeviceSubRequest,
    pub(super) class: Arc<DeviceClass>,
    pub(super) admin_access: bool,
    selectors: Vec<Expression>,
}

impl PendingClaim {
    pub(super) fn new(claim: Arc<ResourceClaim>, cache: &DeviceCache) -> Result<Self, DeviceError> {
        let requests = claim.spec.devices.iter().flat_map(|devices| devices.requests.iter().flatten());
        let requests =
            requests.map(|request| alternatives(request.clone(), cache)).collect::<Result<_, _>>()?;
        Ok(PendingClaim { claim, requests })
    }
}

fn alternatives(request: DeviceRequest, cache: &DeviceCache) -> Result<Vec<Alternative>, DeviceError> {
    let DeviceRequest { name, exactly, first_available } = request;
    let admin_access = exactly.as_ref().is_some_and(|exactly| exactly.admin_access == Some(true));
    let exactly = exactly.map(|exactly| DeviceSubRequest {
        name: name.clone(),
        allocation_mode: exactly.allocation_mode,
        capacity: exactly.capacity,
        count: exactly.count,
        device_class_name: exactly.device_class_name,
        selectors: exactly.selectors,
        tolerations: exactly.tolerations,
    });
    let listed = first_available
        .into_iter()
        .flatten()
        .map(|sub| DeviceSubRequest { name: format!("{name}/{}", sub.name), ..sub });
    let mut all = Vec::new();
    for spec in exactly.into_iter().chain(listed) {
        let Some(class) = cache.classes.named(&spec.device_class_name).cloned() else {
            return Err(DeviceError::NoClass(spec.name, spec.device_class_name));
        };
        let selectors = class
            .spec
            .selectors
            .iter()
            .chain(&spec.selectors)
            .flatten()
            .filter_map(|selector| selector.cel.as_ref());
        let selectors: Result<Vec<_>, _> =
            selectors.map(|cel| Expression::read(&cel.expression, &["device"])).collect();
        let selectors = selectors.map_err(|problem| DeviceError::Selector(spec.name.clone(), problem))?;
        all.push(Alternative { spec, class, admin_access, selectors });
    }
    Ok(all)
}

impl Alternative {
    /// `None` for all devices that match.
    pub(super) fn count(&self) -> Option<usize> {
        let count = usize::try_from(self.spec.count.unwrap_or(1)).unwrap_or(usize::MAX);
        (self.spec.allocation_mode.as_deref() != Some("All")).then_some(count)
    }

    /// Whether the `requests` of a constraint or a configuration include it.
    pub(super) fn is_among(&self, requests: &Option<Vec<String>>) -> bool {
        let (requests, own) = (requests.as_deref().unwrap_or_default(), &self.spec.name);
        requests.is_empty()
            || requests.iter().any(|name| name == own || own.split('/').next() == Some(name.as_str()))
    }

    pub(super) fn selects(&self, device: &PoolDevice<'_>) -> Result<bool, DeviceError> {
        device_matches(&self.selectors, &device.slice.driver, device.is_shareable(), &device.values())
            .map_err(|fault| DeviceError::Selector(self.spec.name.clone(), fault.to_string()))
    }

    pub(super) fn tolerates(&self, device: &PoolDevice<'_>) -> bool {
        device.spec.taints.iter().flatten().all(|taint| {
            !matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute")
                || self
                    .spec
                    .tolerations
                    .iter()
                    .flatten()
                    .any(|toleration| resourceclaim::tolerates(toleration, taint))
        })
    }

    /// What it takes of each capacity of a device; `None` if the whole device is not enough.
    pub(super) fn consumption(&self, device: &PoolDevice<'_>) -> Option<ResourceList> {
        let mut wanted: Vec<_> =
            self.spec.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten()).collect();
        let mut consumed = ResourceList::new();
        for (name, capacity) in device.spec.capacity.iter().flatten() {
            let index = wanted.iter().position(|(other, _)| device.short(other) == device.short(name));
            let amount = round_up(name, index.map(|index| wanted.swap_remove(index).1), capacity);
            consumed.insert(
                name.clone(),
                amount.filter(|amount| (0..=nanos(&capacity.value)).contains(&nanos(amount)))?,
            );
        }
        wanted.is_empty().then_some(consumed)
    }
}

/// The least amount that a capacity's `requestPolicy` allows.
fn round_up(name: &str, wanted: Option<&Quantity>, capacity: &DeviceCapacity) -> Option<Quantity> {
    let policy = capacity.request_policy.as_ref();
    let Some(wanted) = wanted else {
        return Some(policy.and_then(|policy| policy.default.as_ref()).unwrap_or(&capacity.value).clone());
    };
    if let Some(values) =
        policy.and_then(|policy| policy.valid_values.as_ref()).filter(|values| !values.is_empty())
    {
        return values.iter().find(|value| nanos(value) >= nanos(wanted)).cloned();
    }
    let Some(range) = policy.and_then(|policy| policy.valid_range.as_ref()) else {
        return Some(wanted.clone());
    };
    let (min, step) = (nanos(&range.min), range.step.as_ref().map_or(1, nanos).max(1));
    let steps = nanos(wanted).saturating_sub(min).max(0).checked_add(step - 1)? / step;
    let amount = min.checked_add(steps * step)?;
    range.max.as_ref().is_none_or(|max| amount <= nanos(max)).then(|| from_nanos(name, amount))
}
