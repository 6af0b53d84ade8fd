//! ResourceSlice.

use skiff_kube::api::resource::v1::{Device, ResourcePool, ResourceSlice, ResourceSliceSpec};

use super::device::{NodeSelection, validate_counters, validate_device};
use super::lists::unique;
use super::names::validate_pool_name;
use crate::core::volume::validate_csi_driver_name;
use crate::prelude::*;

const MAX_DEVICES: usize = 128;
/// The limit if a device has taints or consumes counters.
const MAX_ADVANCED_DEVICES: usize = 64;
const MAX_COUNTER_SETS: usize = 8;

impl Strategy for ResourceSlice {
    fn set_defaults(&mut self) {
        for taint in self.spec.devices.items_mut().iter_mut().flat_map(|device| device.taints.items_mut()) {
            taint.time_added.get_or_insert_with(skiff_kube::now);
        }
    }

    fn prepare_for_create(&mut self) {
        drop_disabled_fields(self.spec.devices.items_mut(), &[]);
    }

    fn prepare_for_update(&mut self, old: &Self) {
        drop_disabled_fields(self.spec.devices.items_mut(), old.spec.devices.items());
    }

    fn validate(&self, errors: &mut ErrorList) {
        let (spec, path) = (&self.spec, Path::new("spec"));
        validate_csi_driver_name(&spec.driver, &path.child("driver"), errors);
        validate_pool(&spec.pool, &path.child("pool"), errors);
        validate_node_selection(spec, &path, errors);
        if spec.shared_counters.is_some() && spec.devices.is_some() {
            errors.invalid(&path, "", "only one of `sharedCounters` or `devices` is allowed");
        }
        let is_advanced = |device: &Device| device.taints.is_some() || device.consumes_counters.is_some();
        let max =
            if spec.devices.items().iter().any(is_advanced) { MAX_ADVANCED_DEVICES } else { MAX_DEVICES };
        for (path, device) in
            unique(&spec.devices, max, |device| &device.name, &path.child("devices"), errors)
        {
            validate_device(device, spec.per_device_node_selection == Some(true), &path, errors);
        }
        let sets = path.child("sharedCounters");
        for (path, set) in unique(&spec.shared_counters, MAX_COUNTER_SETS, |set| &set.name, &sets, errors) {
            errors.required_valid(path.child("name"), &set.name, validation::dns1123_label);
            validate_counters(&set.counters, &path, errors);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        self.validate(errors);
        errors.immutable("spec.pool.name", &self.spec.pool.name, &old.spec.pool.name);
        errors.immutable("spec.driver", &self.spec.driver, &old.spec.driver);
        errors.immutable("spec.nodeName", &self.spec.node_name, &old.spec.node_name);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        let driver = &self.spec.driver;
        Vec::from_iter((*driver != driver.to_lowercase()).then(|| {
            format!("spec.driver: driver names should be lowercase; {driver:?} contains uppercase characters")
        }))
    }
}

/// DRANodeAllocatableResources and DRAListTypeAttributes are off.
fn drop_disabled_fields(devices: &mut [Device], old: &[Device]) {
    let had_mappings = old.iter().any(|device| device.node_allocatable_resource_mappings.is_some());
    let had_lists = old.iter().flat_map(|device| device.attributes.iter().flatten()).any(|(_, attribute)| {
        attribute.bools.is_some()
            || attribute.ints.is_some()
            || attribute.strings.is_some()
            || attribute.versions.is_some()
    });
    for device in devices {
        device.node_allocatable_resource_mappings.take_if(|_| !had_mappings);
        for (_, attribute) in device.attributes.iter_mut().flatten().filter(|_| !had_lists) {
            (attribute.bools, attribute.ints, attribute.strings, attribute.versions) =
                (None, None, None, None);
        }
    }
}

fn validate_pool(pool: &ResourcePool, path: &Path, errors: &mut ErrorList) {
    validate_pool_name(&pool.name, &path.child("name"), errors);
    if pool.resource_slice_count <= 0 {
        errors.invalid(
            path.child("resourceSliceCount"),
            pool.resource_slice_count,
            "must be greater than zero",
        );
    }
    if pool.generation < 0 {
        errors.invalid(path.child("generation"), pool.generation, "must be greater than or equal to zero");
    }
}

fn validate_node_selection(spec: &ResourceSliceSpec, path: &Path, errors: &mut ErrorList) {
    let selection = NodeSelection {
        name: spec.node_name.as_deref(),
        selector: spec.node_selector.as_ref(),
        flags: &[("allNodes", spec.all_nodes), ("perDeviceNodeSelection", spec.per_device_node_selection)],
        if_empty_name: "must be either unset or set to a non-empty string",
        rule: "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required",
        if_several: ", but multiple fields are set",
    };
    selection.validate(path, errors);
    if let Some(selector) =
        spec.node_selector.as_ref().filter(|selector| selector.node_selector_terms.len() != 1)
    {
        let path = path.child("nodeSelector.nodeSelectorTerms");
        errors.invalid(path, &selector.node_selector_terms, "must have exactly one node selector term");
    }
}
