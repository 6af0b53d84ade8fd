//! A device of a ResourceSlice.

use std::collections::{BTreeMap, HashSet};

use skiff_kube::api::resource::v1::{Counter, Device, DeviceAttribute, DeviceTaint};
use skiff_kube::core::NodeSelector;

use super::capacity::validate_request_policy;
use super::lists::{bounded, unique};
use super::names::{validate_label, validate_qualified_name};
use crate::core::scheduling::validate_node_selector;
use crate::prelude::*;

pub(super) const TAINT_EFFECTS: &[&str] = &["NoExecute", "NoSchedule", "None"];
const MAX_ATTRIBUTES_AND_CAPACITIES: usize = 32;
const MAX_ATTRIBUTE_VALUES: usize = 48;
const MAX_ATTRIBUTE_BYTES: usize = 64;
const MAX_TAINTS: usize = 16;
const MAX_CONSUMED_COUNTER_SETS: usize = 2;
const MAX_COUNTERS: usize = 32;
const MAX_BINDING_CONDITIONS: usize = 4;

pub(super) fn validate_device(device: &Device, selects_nodes: bool, path: &Path, errors: &mut ErrorList) {
    validate_label(&device.name, &path.child("name"), errors);
    validate_attributes_and_capacities(device, path, errors);
    for (path, taint) in bounded(&device.taints, MAX_TAINTS, &path.child("taints"), errors) {
        validate_taint(taint, &path, errors);
    }
    let (sets, sets_path) = (&device.consumes_counters, path.child("consumesCounters"));
    for (path, set) in unique(sets, MAX_CONSUMED_COUNTER_SETS, |set| &set.counter_set, &sets_path, errors) {
        errors.required_valid(path.child("counterSet"), &set.counter_set, validation::dns1123_label);
        validate_counters(&set.counters, &path, errors);
    }
    if selects_nodes {
        let selection = NodeSelection {
            name: device.node_name.as_deref(),
            selector: device.node_selector.as_ref(),
            flags: &[("allNodes", device.all_nodes)],
            if_empty_name: "must not be empty",
            rule: "exactly one of `nodeName`, `nodeSelector`, or `allNodes` is required when \
                   `perDeviceNodeSelection` is set to true in the ResourceSlice spec",
            if_several: "",
        };
        selection.validate(path, errors);
    } else if device.node_name.is_some() || device.node_selector.is_some() || device.all_nodes.is_some() {
        let rule = "`nodeName`, `nodeSelector` and `allNodes` can only be set if `perDeviceNodeSelection` is set to \
                    true in the ResourceSlice spec";
        errors.invalid(path, (), rule);
    }
    validate_binding_conditions(&device.binding_conditions, &device.binding_failure_conditions, path, errors);
}

/// The fields of a slice or a device that say which nodes reach it, and the messages about them.
pub(super) struct NodeSelection<'a> {
    pub(super) name: Option<&'a str>,
    pub(super) selector: Option<&'a NodeSelector>,
    pub(super) flags: &'a [(&'a str, Option<bool>)],
    pub(super) if_empty_name: &'a str,
    pub(super) rule: &'a str,
    /// What follows the rule if more than one field is set.
    pub(super) if_several: &'a str,
}

impl NodeSelection<'_> {
    /// Validates that exactly one field is set.
    pub(super) fn validate(&self, path: &Path, errors: &mut ErrorList) {
        let mut set = Vec::new();
        match self.name {
            None => {}
            Some("") => errors.invalid(path.child("nodeName"), "", self.if_empty_name),
            Some(name) => {
                set.push("nodeName");
                errors.invalid_each(path.child("nodeName"), name, validation::dns1123_subdomain(name));
            }
        }
        if let Some(selector) = self.selector {
            set.push("nodeSelector");
            validate_node_selector(selector, &path.child("nodeSelector"), errors);
        }
        for &(name, flag) in self.flags {
            match flag {
                None => {}
                Some(true) => set.push(name),
                Some(false) => errors.invalid(path.child(name), false, "must be either unset or set to true"),
            }
        }
        match set.len() {
            0 => errors.required(path, self.rule),
            1 => {}
            _ => errors.invalid(
                path,
                format!("{{`{}`}}", set.join("`, `")),
                [self.rule, self.if_several].concat(),
            ),
        }
    }
}

fn validate_attributes_and_capacities(device: &Device, path: &Path, errors: &mut ErrorList) {
    let attributes = device.attributes.as_ref().map_or(0, BTreeMap::len);
    let both = attributes + device.capacity.as_ref().map_or(0, BTreeMap::len);
    for (what, count, max) in [
        ("attributes and capacities", both, MAX_ATTRIBUTES_AND_CAPACITIES),
        ("attribute values", attributes, MAX_ATTRIBUTE_VALUES),
    ] {
        if count > max {
            errors.invalid(path, count, format!("the total number of {what} must not exceed {max}"));
        }
    }
    let (attributes, capacities) = (path.child("attributes"), path.child("capacity"));
    for (name, attribute) in device.attributes.iter().flatten() {
        validate_qualified_name(name, &attributes, errors);
        validate_attribute(attribute, &attributes.key(name), errors);
    }
    for (name, capacity) in device.capacity.iter().flatten() {
        validate_qualified_name(name, &capacities, errors);
        let Some(policy) = &capacity.request_policy else { continue };
        let path = capacities.key(name).child("requestPolicy");
        match device.allow_multiple_allocations {
            Some(true) => validate_request_policy(policy, &capacity.value, &path, errors),
            _ => errors.forbidden(path, "allowMultipleAllocations must be true"),
        }
    }
}

fn validate_attribute(attribute: &DeviceAttribute, path: &Path, errors: &mut ErrorList) {
    let DeviceAttribute { bool, int, string, version, .. } = attribute;
    if let Some(version) = version.as_ref().filter(|version| semver::Version::parse(version).is_err()) {
        errors.invalid(
            path.child("version"),
            version,
            "must be a string compatible with semver.org spec 2.0.0",
        );
    }
    for (name, value) in [("string", string), ("version", version)] {
        if value.text().len() > MAX_ATTRIBUTE_BYTES {
            errors.too_long(path.child(name), MAX_ATTRIBUTE_BYTES);
        }
    }
    let rule = "exactly one value must be specified";
    match [bool.is_some(), int.is_some(), string.is_some(), version.is_some()].map(usize::from).iter().sum() {
        0_usize => errors.invalid(path, "", rule),
        1 => {}
        _ => errors.invalid(path, attribute, rule),
    }
}

fn validate_taint(taint: &DeviceTaint, path: &Path, errors: &mut ErrorList) {
    errors.invalid_each(path.child("key"), &taint.key, validation::qualified_name(&taint.key));
    errors.invalid_each(path.child("value"), &taint.value, validation::label_value(taint.value.text()));
    errors.required_one_of(path.child("effect"), &taint.effect, TAINT_EFFECTS);
}

/// Validates the `counters` of the struct at `path`.
pub(super) fn validate_counters(counters: &BTreeMap<String, Counter>, path: &Path, errors: &mut ErrorList) {
    let path = path.child("counters");
    match counters.len() {
        0 => errors.required(&path, ""),
        1..=MAX_COUNTERS => {}
        count => errors.too_many(&path, count, MAX_COUNTERS),
    }
    counters.keys().for_each(|name| validate_label(name, &path, errors));
}

/// Validates the `bindingConditions` and `bindingFailureConditions` of the struct at `path`.
pub(super) fn validate_binding_conditions(
    success: &Option<Vec<String>>,
    failure: &Option<Vec<String>>,
    path: &Path,
    errors: &mut ErrorList,
) {
    let lists = [("bindingConditions", success), ("bindingFailureConditions", failure)];
    for [(name, list), (other_name, other)] in [lists, [lists[1], lists[0]]] {
        let path = path.child(name);
        for (path, condition) in unique(list, MAX_BINDING_CONDITIONS, |condition| condition, &path, errors) {
            errors.invalid_each(path, condition, validation::qualified_name(condition));
        }
        if list.is_none() && other.is_some() {
            errors.invalid(path, list, format!("{name} are required to use {other_name}"));
        }
    }
    let success: HashSet<_> = success.items().iter().collect();
    for (path, condition) in path.items("bindingFailureConditions", failure) {
        if success.contains(condition) {
            errors.invalid(
                path,
                condition,
                "bindingFailureConditions must not overlap with bindingConditions",
            );
        }
    }
}
