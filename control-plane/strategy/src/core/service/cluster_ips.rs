//! Validates `clusterIP`, `clusterIPs`, `ipFamilies` and `ipFamilyPolicy` against each other and their old values.
//!
//! Upstream: `ValidateServiceClusterIPsRelatedFields` and `validateUpgradeDowngrade*` in `pkg/apis/core/validation`.

use std::collections::HashSet;

use skiff_kube::core::ServiceSpec;

use super::ip_families::{IpFamily, PREFER_DUAL_STACK, REQUIRE_DUAL_STACK, SINGLE_STACK};
use super::{HEADLESS, ServiceNeeds};
use crate::prelude::*;

const CLUSTER_IPS: &str = "spec.clusterIPs";
const FIXED: &str = "may not change once set";

pub(super) fn validate(spec: &ServiceSpec, errors: &mut ErrorList) {
    if !spec.needs_cluster_ip() {
        return;
    }
    let (root, addresses) = (Path::new("spec"), spec.cluster_ips.items());
    match (&spec.cluster_ip, addresses.first()) {
        (Some(_), None) => errors.required(CLUSTER_IPS, ""),
        (None, Some(_)) => {
            errors.invalid(CLUSTER_IPS, addresses, "must be empty when `clusterIP` is not specified")
        }
        (Some(one), Some(first)) if one != first => {
            errors.invalid(CLUSTER_IPS, addresses, "first value must match `clusterIP`")
        }
        _ => {}
    }
    let mut seen = HashSet::new();
    for (path, family) in root.items("ipFamilies", &spec.ip_families) {
        errors.one_of(&path, family, &["IPv4", "IPv6"]);
        if !seen.insert(family) {
            errors.duplicate(path, family);
        }
    }
    if let Some(policy) = &spec.ip_family_policy {
        errors.one_of("spec.ipFamilyPolicy", policy, &[PREFER_DUAL_STACK, REQUIRE_DUAL_STACK, SINGLE_STACK]);
    }
    if spec.is_headless() {
        return;
    }
    let mut families = Vec::new();
    for (path, address) in root.each("clusterIPs", addresses) {
        if families.is_empty() && address == HEADLESS {
            errors.invalid(CLUSTER_IPS, addresses, "'None' must be the first and only value");
            families.push(None);
        } else {
            families.push(validation::validate_legacy_ip(address, path, errors).map(IpFamily::of));
        }
    }
    if addresses.len() > 2 {
        errors.invalid(CLUSTER_IPS, addresses, "may only hold up to 2 values");
    }
    let Some(families) = families.into_iter().collect::<Option<Vec<_>>>() else { return };
    if families.len() > 1 && !(families.contains(&IpFamily::V4) && families.contains(&IpFamily::V6)) {
        errors.invalid(CLUSTER_IPS, addresses, "may specify no more than one IP for each IP family");
    }
    for (index, ((address, family), wanted)) in
        addresses.iter().zip(families).zip(spec.ip_families.items()).enumerate()
    {
        if wanted == family.other().name() {
            let detail = format!("expected an {wanted} value as indicated by `ipFamilies[{index}]`");
            errors.invalid(Path::new(CLUSTER_IPS).index(index), address, detail);
        }
    }
}

/// A Service may gain or release its secondary address; nothing else about its addresses changes.
pub(super) fn validate_update(spec: &ServiceSpec, old: &ServiceSpec, errors: &mut ErrorList) {
    if !spec.needs_cluster_ip() || !old.needs_cluster_ip() || spec.is_headless() && old.is_headless() {
        return;
    }
    let (addresses, old_addresses) = (spec.cluster_ips.items(), old.cluster_ips.items());
    if addresses.is_empty() && !old_addresses.is_empty() {
        errors.invalid("spec.clusterIPs[0]", &spec.cluster_ips, "primary clusterIP can not be unset");
    }
    if let Some(index) = first_change(addresses, old_addresses) {
        errors.invalid(Path::new(CLUSTER_IPS).index(index), addresses, FIXED);
    }
    validate_release(addresses, old_addresses, "clusterIP", spec, errors);
    if spec.is_headless() || old.is_headless() {
        return;
    }
    let (families, old_families) = (spec.ip_families.items(), old.ip_families.items());
    if addresses.is_empty() && families.len() < old_families.len() {
        errors.invalid("spec.ipFamilies[0]", &spec.ip_families, "primary ipFamily can not be unset");
    }
    if first_change(families, old_families).is_some() {
        errors.invalid("spec.ipFamilies[0]", families, FIXED);
    }
    validate_release(families, old_families, "ipFamily", spec, errors);
}

fn first_change(new: &[String], old: &[String]) -> Option<usize> {
    new.iter().zip(old).position(|(new, old)| new != old)
}

fn validate_release(new: &[String], old: &[String], what: &str, spec: &ServiceSpec, errors: &mut ErrorList) {
    if new.len() == 1 && old.len() > 1 && spec.ip_family_policy.text() != SINGLE_STACK {
        let detail = format!("must be set to 'SingleStack' when releasing the secondary {what}");
        errors.invalid("spec.ipFamilyPolicy", &spec.ip_family_policy, detail);
    }
}
