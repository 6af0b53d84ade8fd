//! What an update of a Service keeps, drops and may not change.
//!
//! Upstream: `patchAllocatedValues`, `normalizeClusterIPs` and `dropTypeDependentFields` in
//! `pkg/registry/core/service`.

use std::collections::{HashMap, HashSet};

use skiff_kube::core::ServiceSpec;

use super::{ServiceNeeds, is_load_balancer};
use crate::prelude::*;

fn node_ports(spec: &ServiceSpec) -> HashSet<i32> {
    spec.ports.items().iter().filter_map(|port| port.node_port).collect()
}

/// Restores the allocated values that an update omits, as a manifest that is replaced does.
pub(super) fn keep_allocated_values(spec: &mut ServiceSpec, old: &ServiceSpec) {
    let keeps_address = spec.needs_cluster_ip() && old.needs_cluster_ip();
    if keeps_address && spec.cluster_ip.is_none() {
        spec.cluster_ip.clone_from(&old.cluster_ip);
    }
    if spec.cluster_ips.is_none() && (keeps_address || spec.cluster_ip == old.cluster_ip) {
        spec.cluster_ips.clone_from(&old.cluster_ips);
    }
    // Old clients know only `clusterIP`.
    if spec.cluster_ip != old.cluster_ip && spec.cluster_ips == old.cluster_ips {
        spec.cluster_ips = spec.cluster_ip.clone().map(|address| vec![address]);
    }
    if spec.needs_node_ports() && old.needs_node_ports() {
        let used = node_ports(spec);
        let by_name: HashMap<_, _> =
            old.ports.items().iter().map(|port| (&port.name, port.node_port)).collect();
        for port in spec.ports.items_mut().iter_mut().filter(|port| port.node_port.is_none()) {
            port.node_port =
                by_name.get(&port.name).copied().flatten().filter(|number| !used.contains(number));
        }
    }
    if spec.needs_health_check() && old.needs_health_check() {
        spec.health_check_node_port = spec.health_check_node_port.or(old.health_check_node_port);
    }
}

/// Drops the unchanged fields that only the old type uses. Changed ones stay, to be rejected.
pub(super) fn drop_type_dependent_fields(spec: &mut ServiceSpec, old: &ServiceSpec) {
    fn drop_unchanged<T: PartialEq>(new: &mut Option<T>, old: &Option<T>) {
        if new == old {
            *new = None;
        }
    }
    if old.needs_cluster_ip() && !spec.needs_cluster_ip() {
        if spec.cluster_ip == old.cluster_ip && spec.cluster_ips == old.cluster_ips {
            (spec.cluster_ip, spec.cluster_ips) = (None, None);
        }
        drop_unchanged(&mut spec.ip_families, &old.ip_families);
        drop_unchanged(&mut spec.ip_family_policy, &old.ip_family_policy);
    }
    if old.uses_node_ports() && !spec.uses_node_ports() && node_ports(spec).is_subset(&node_ports(old)) {
        spec.ports.items_mut().iter_mut().for_each(|port| port.node_port = None);
    }
    if old.needs_health_check() && !spec.needs_health_check() {
        drop_unchanged(&mut spec.health_check_node_port, &old.health_check_node_port);
    }
    if is_load_balancer(old) && !is_load_balancer(spec) {
        drop_unchanged(&mut spec.allocate_load_balancer_node_ports, &old.allocate_load_balancer_node_ports);
        drop_unchanged(&mut spec.load_balancer_class, &old.load_balancer_class);
    }
    if old.is_externally_accessible() && !spec.is_externally_accessible() {
        drop_unchanged(&mut spec.external_traffic_policy, &old.external_traffic_policy);
    }
}

/// Validates the fields that are fixed while a Service is a load balancer.
pub(super) fn validate_load_balancer_update(spec: &ServiceSpec, old: &ServiceSpec, errors: &mut ErrorList) {
    if is_load_balancer(old) && is_load_balancer(spec) && spec.load_balancer_class != old.load_balancer_class
    {
        errors.invalid("spec.loadBalancerClass", &spec.load_balancer_class, "may not change once set");
    }
    // A Service that an earlier release stored may lack the port.
    let had_port = old.needs_health_check() && old.health_check_node_port.is_some();
    if had_port && spec.needs_health_check() && spec.health_check_node_port != old.health_check_node_port {
        errors.forbidden("spec.healthCheckNodePort", "field is immutable");
    }
}
