//! The devices that a ResourceClaim uses of a quota.
//!
//! Upstream: `pkg/quota/v1/evaluator/core/resource_claims.go`.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{ONE, Usage};

/// What a request for all devices of a class counts as: the most that a claim can be allocated.
const ALL_DEVICES: i128 = 32;
/// After a class's name, it counts the devices of that class.
pub(super) const DEVICES_SUFFIX: &str = ".deviceclass.resource.k8s.io/devices";
/// Before a class's name, it counts the extended resource that each class has.
pub(super) const IMPLICIT_PREFIX: &str = "requests.deviceclass.resource.kubernetes.io/";

#[derive(Deserialize)]
pub(super) struct ResourceClaim {
    spec: Option<Spec>,
}

#[derive(Deserialize)]
struct Spec {
    devices: Option<DeviceClaim>,
}

#[derive(Deserialize)]
struct DeviceClaim {
    requests: Option<Vec<DeviceRequest>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DeviceRequest {
    exactly: Option<Alternative>,
    first_available: Option<Vec<Alternative>>,
}

/// An `ExactDeviceRequest` or a `DeviceSubRequest`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Alternative {
    device_class_name: Option<String>,
    allocation_mode: Option<String>,
    count: Option<i64>,
}

impl ResourceClaim {
    /// Its devices by class. Of a request with alternatives, each class counts with its largest.
    pub(super) fn usage(&self) -> Usage {
        let mut usage = Usage::new();
        let requests = self.spec.as_ref().and_then(|spec| spec.devices.as_ref()?.requests.as_ref());
        for request in requests.into_iter().flatten() {
            let mut largest: BTreeMap<&str, i128> = BTreeMap::new();
            for alternative in request.first_available.iter().flatten().chain(&request.exactly) {
                let count = match alternative.allocation_mode.as_deref() {
                    Some("All") => ALL_DEVICES,
                    _ => alternative.count.unwrap_or(1).max(1).into(),
                };
                let known =
                    largest.entry(alternative.device_class_name.as_deref().unwrap_or_default()).or_default();
                *known = count.max(*known);
            }
            for (class, count) in largest {
                for name in [format!("{class}{DEVICES_SUFFIX}"), format!("{IMPLICIT_PREFIX}{class}")] {
                    let sum = usage.entry(name).or_default();
                    *sum = sum.saturating_add(count * ONE);
                }
            }
        }
        usage
    }
}
