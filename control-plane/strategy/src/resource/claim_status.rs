//! The status of a ResourceClaim: its allocation, its consumers, and what drivers report about its devices.

use std::collections::HashSet;

use serde::Serialize;
use skiff_kube::api::resource::v1::{
    AllocatedDeviceStatus, AllocationResult, DeviceRequestAllocationResult, NetworkDeviceData,
    ResourceClaimStatus,
};

use super::claim::{MAX_REQUESTS, RequestNames};
use super::device::validate_binding_conditions;
use super::device_class::{MAX_CONFIGS, validate_opaque, validate_raw_object};
use super::lists::{bounded, unique};
use super::names::{validate_label, validate_pool_name, validate_uid};
use crate::core::scheduling::validate_node_selector;
use crate::core::volume::validate_csi_driver_name;
use crate::meta::validate_conditions;
use crate::prelude::*;

const MAX_CONSUMERS: usize = 256;
const MAX_CONDITIONS: usize = 8;
const MAX_ADDRESSES: usize = 16;
const MAX_INTERFACE_NAME_BYTES: usize = 256;
const MAX_HARDWARE_ADDRESS_BYTES: usize = 128;

/// A device, or a share of one. Upstream: `SharedDeviceID`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize)]
struct DeviceId<'a> {
    driver: &'a str,
    pool: &'a str,
    device: &'a str,
    #[serde(rename = "shareID", skip_serializing_if = "Option::is_none")]
    share_id: Option<&'a str>,
}

impl<'a> DeviceId<'a> {
    fn allocated(result: &'a DeviceRequestAllocationResult) -> Self {
        let DeviceRequestAllocationResult { driver, pool, device, share_id, .. } = result;
        DeviceId { driver, pool, device, share_id: share_id.as_deref() }
    }

    fn reported(status: &'a AllocatedDeviceStatus) -> Self {
        let AllocatedDeviceStatus { driver, pool, device, share_id, .. } = status;
        DeviceId { driver, pool, device, share_id: share_id.as_deref() }
    }

    fn validate(self, path: &Path, errors: &mut ErrorList) {
        validate_csi_driver_name(self.driver, &path.child("driver"), errors);
        validate_pool_name(self.pool, &path.child("pool"), errors);
        validate_label(self.device, &path.child("device"), errors);
        if let Some(share_id) = self.share_id {
            validate_uid(share_id, &path.child("shareID"), errors);
        }
    }
}

fn allocated_devices(allocation: &Option<AllocationResult>) -> HashSet<DeviceId<'_>> {
    let devices = allocation.iter().flat_map(|allocation| &allocation.devices);
    devices.flat_map(|devices| devices.results.items()).map(DeviceId::allocated).collect()
}

/// Drops the status of devices that the update deallocates, so that the client need not know of it.
pub(super) fn drop_deallocated_devices(status: &mut ResourceClaimStatus, old: &ResourceClaimStatus) {
    let deallocated = &allocated_devices(&old.allocation) - &allocated_devices(&status.allocation);
    if let Some(devices) = &mut status.devices {
        devices.retain(|device| !deallocated.contains(&DeviceId::reported(device)));
    }
    status.devices.take_if(|devices| devices.is_empty());
}

pub(super) fn validate_status(
    status: &ResourceClaimStatus,
    old: &ResourceClaimStatus,
    is_deleted: bool,
    requests: &RequestNames,
    errors: &mut ErrorList,
) {
    validate_consumers(status, old, is_deleted, errors);
    let allocated = allocated_devices(&status.allocation);
    for (path, device) in
        unique(&status.devices, usize::MAX, DeviceId::reported, &Path::new("status.devices"), errors)
    {
        let id = DeviceId::reported(device);
        id.validate(&path, errors);
        if !allocated.contains(&id) {
            errors.invalid(&path, id, "must be an allocated device in the claim");
        }
        validate_device_status(device, &path, errors);
    }
    let path = Path::new("status.allocation");
    match (&status.allocation, &old.allocation) {
        (None, _) => {}
        (Some(allocation), None) => validate_allocation(allocation, requests, &path, errors),
        (Some(allocation), Some(old)) => errors.immutable(path, allocation, old),
    }
}

fn validate_consumers(
    status: &ResourceClaimStatus,
    old: &ResourceClaimStatus,
    is_deleted: bool,
    errors: &mut ErrorList,
) {
    let path = Path::new("status.reservedFor");
    let consumers = unique(&status.reserved_for, MAX_CONSUMERS, |consumer| &consumer.uid, &path, errors);
    for (path, consumer) in &consumers {
        for (name, value) in
            [("resource", &consumer.resource), ("name", &consumer.name), ("uid", &consumer.uid)]
        {
            if value.is_empty() {
                errors.required(path.child(name), "");
            }
        }
    }
    if status.reserved_for.is_some() && status.allocation.is_none() {
        errors.forbidden(path, "may not be specified when `allocated` is not set");
    } else if is_deleted && consumers.iter().any(|(_, consumer)| !old.reserved_for.items().contains(consumer))
    {
        errors.forbidden(
            path,
            "new entries may not be added while `deallocationRequested` or `deletionTimestamp` are set",
        );
    }
}

fn validate_allocation(
    allocation: &AllocationResult,
    requests: &RequestNames,
    path: &Path,
    errors: &mut ErrorList,
) {
    if let Some(devices) = &allocation.devices {
        for (path, result) in bounded(&devices.results, MAX_REQUESTS, &path.child("devices.results"), errors)
        {
            requests.validate_reference(&result.request, &path.child("request"), errors);
            DeviceId::allocated(result).validate(&path, errors);
            validate_binding_conditions(
                &result.binding_conditions,
                &result.binding_failure_conditions,
                &path,
                errors,
            );
        }
        // It holds the configuration of the classes and of the claim.
        for (path, config) in bounded(&devices.config, 2 * MAX_CONFIGS, &path.child("devices.config"), errors)
        {
            errors.required_one_of(path.child("source"), &config.source, &["FromClaim", "FromClass"]);
            requests.validate_references(&config.requests, &path, errors);
            validate_opaque(&config.opaque, &path, errors);
        }
    }
    if let Some(selector) = &allocation.node_selector {
        validate_node_selector(selector, &path.child("nodeSelector"), errors);
    }
}

fn validate_device_status(device: &AllocatedDeviceStatus, path: &Path, errors: &mut ErrorList) {
    let conditions = device.conditions.items();
    if conditions.len() > MAX_CONDITIONS {
        errors.too_many(path.child("conditions"), conditions.len(), MAX_CONDITIONS);
    }
    validate_conditions(conditions, &path.child("conditions"), errors);
    if let Some(data) = &device.data {
        validate_raw_object(&data.0, &path.child("data"), errors);
    }
    if let Some(network) = &device.network_data {
        validate_network_data(network, &path.child("networkData"), errors);
    }
}

fn validate_network_data(network: &NetworkDeviceData, path: &Path, errors: &mut ErrorList) {
    if network.interface_name.text().len() > MAX_INTERFACE_NAME_BYTES {
        errors.too_long(path.child("interfaceName"), MAX_INTERFACE_NAME_BYTES);
    }
    if network.hardware_address.text().len() > MAX_HARDWARE_ADDRESS_BYTES {
        errors.too_long(path.child("hardwareAddress"), MAX_HARDWARE_ADDRESS_BYTES);
    }
    for (path, address) in unique(&network.ips, MAX_ADDRESSES, |address| address, &path.child("ips"), errors)
    {
        validation::validate_interface_address(address, path, errors);
    }
}
