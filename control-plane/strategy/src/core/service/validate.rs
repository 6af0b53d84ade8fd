//! Validates a Service whose ClusterIP and NodePorts are allocated.
//!
//! Upstream: `validateService` and `ValidateLoadBalancerStatus` in `pkg/apis/core/validation`.

use std::collections::HashSet;

use serde_json::json;
use skiff_kube::core::{LoadBalancerIngress, Service, ServiceSpec};
use skiff_kube::{IntOrString, Object};

use super::{
    CLUSTER_IP, EXTERNAL_NAME, HEADLESS, LOAD_BALANCER, NODE_PORT, ServiceNeeds, TOPOLOGY_HINTS_ANNOTATION,
    TOPOLOGY_MODE_ANNOTATION, TRAFFIC_POLICIES, cluster_ips, is_load_balancer,
};
use crate::core::endpoints::{validate_endpoint_ip, validate_protocols};
use crate::meta::validate_labels;
use crate::prelude::*;

const SOURCE_RANGES_ANNOTATION: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const MAX_AFFINITY_SECONDS: i32 = 86_400;
const ONLY_LOAD_BALANCERS: &str = "may only be used when `type` is 'LoadBalancer'";

pub(super) fn validate_service(service: &Service, errors: &mut ErrorList) {
    let [mode, hints] =
        [TOPOLOGY_MODE_ANNOTATION, TOPOLOGY_HINTS_ANNOTATION].map(|key| service.annotation(key));
    if mode.zip(hints).is_some_and(|(mode, hints)| mode != hints) {
        let detail = format!("must match annotations[{TOPOLOGY_HINTS_ANNOTATION}] when both are specified");
        errors.invalid(Path::new("metadata.annotations").key(TOPOLOGY_MODE_ANNOTATION), mode, detail);
    }
    let Some(spec) = &service.spec else { return };
    if spec.ports.is_none() && spec.needs_cluster_ip() && !spec.is_headless() {
        errors.required("spec.ports", "");
    }
    validate_fields_of_type(spec, errors);
    validate_ports(spec, errors);
    validate_labels(spec.selector.as_ref(), &Path::new("spec.selector"), errors);
    validate_affinity(spec, errors);
    cluster_ips::validate(spec, errors);
    for (path, address) in Path::new("spec").items("externalIPs", &spec.external_ips) {
        if validation::validate_legacy_ip(address, &path, errors).is_some() {
            validate_endpoint_ip(address, &path, errors);
        }
    }
    errors.required_one_of(
        "spec.type",
        spec.type_.text(),
        &[CLUSTER_IP, EXTERNAL_NAME, LOAD_BALANCER, NODE_PORT],
    );
    validate_port_numbers(spec, errors);
    validate_source_ranges(spec, service.annotation(SOURCE_RANGES_ANNOTATION), errors);
    validate_load_balancer_fields(spec, errors);
    validate_traffic_policies(spec, errors);
}

fn validate_fields_of_type(spec: &ServiceSpec, errors: &mut ErrorList) {
    if spec.uses_node_ports() && spec.is_headless() {
        errors.invalid(
            "spec.clusterIPs[0]",
            HEADLESS,
            format!("may not be set to 'None' for {} services", spec.type_.text()),
        );
    }
    if spec.needs_cluster_ip() {
        return;
    }
    let fields = [
        ("spec.clusterIPs", spec.cluster_ips.is_some()),
        ("spec.ipFamilies", spec.ip_families.is_some()),
        ("spec.ipFamilyPolicy", spec.ip_family_policy.is_some()),
    ];
    for (path, _) in fields.iter().filter(|(_, is_set)| *is_set) {
        errors.forbidden(path, "may not be set for ExternalName services");
    }
    let name = spec.external_name.text();
    errors.required_valid(
        "spec.externalName",
        name.strip_suffix('.').unwrap_or(name),
        validation::dns1123_subdomain,
    );
}

fn validate_ports(spec: &ServiceSpec, errors: &mut ErrorList) {
    let mut names = HashSet::new();
    for (path, port) in Path::new("spec").items("ports", &spec.ports) {
        if port.name.is_some() || spec.ports.items().len() > 1 {
            errors.required_valid(path.child("name"), port.name.text(), validation::dns1123_label);
        }
        if port.name.is_some() && !names.insert(&port.name) {
            errors.duplicate(path.child("name"), &port.name);
        }
        errors.invalid_each(path.child("port"), port.port, validation::port_number(port.port));
        validate_protocols(port.protocol.text(), port.app_protocol.as_deref(), &path, errors);
        let problems = match &port.target_port {
            Some(IntOrString::Int(number)) => validation::port_number(*number),
            Some(IntOrString::String(name)) => validation::port_name(name),
            None => Vec::new(),
        };
        errors.invalid_each(path.child("targetPort"), &port.target_port, problems);
    }
}

/// Each protocol uses a port or a NodePort once.
fn validate_port_numbers(spec: &ServiceSpec, errors: &mut ErrorList) {
    let (mut ports, mut node_ports) = (HashSet::new(), HashSet::new());
    for (path, port) in Path::new("spec").items("ports", &spec.ports) {
        if let Some(node_port) = port.node_port {
            if spec.type_.text() == CLUSTER_IP {
                errors.forbidden(path.child("nodePort"), "may not be used when `type` is 'ClusterIP'");
            }
            if !node_ports.insert((&port.protocol, node_port)) {
                errors.duplicate(path.child("nodePort"), node_port);
            }
        }
        if !ports.insert((&port.protocol, port.port)) {
            // Upstream prints its internal struct.
            let key = json!({
                "Name": "", "Protocol": port.protocol, "AppProtocol": null, "Port": port.port, "TargetPort": 0,
                "NodePort": 0,
            });
            errors.duplicate(path, key);
        }
    }
}

fn validate_affinity(spec: &ServiceSpec, errors: &mut ErrorList) {
    errors.required_one_of("spec.sessionAffinity", spec.session_affinity.text(), &["ClientIP", "None"]);
    let config = spec.session_affinity_config.as_ref().filter(|_| spec.session_affinity.text() == "ClientIP");
    let timeout = config.and_then(|config| config.client_ip.as_ref()?.timeout_seconds);
    if let Some(seconds) = timeout.filter(|seconds| !(1..=MAX_AFFINITY_SECONDS).contains(seconds)) {
        let detail = format!("must be greater than 0 and less than {MAX_AFFINITY_SECONDS}");
        errors.invalid("spec.sessionAffinityConfig.clientIP.timeoutSeconds", seconds, detail);
    }
}

/// The field takes precedence over the annotation.
fn validate_source_ranges(spec: &ServiceSpec, annotated: Option<&str>, errors: &mut ErrorList) {
    let path = match (&spec.load_balancer_source_ranges, annotated) {
        (Some(_), _) => Path::new("spec.LoadBalancerSourceRanges"),
        (None, Some(_)) => Path::new("metadata.annotations").key(SOURCE_RANGES_ANNOTATION),
        (None, None) => return,
    };
    if !is_load_balancer(spec) {
        errors.forbidden(&path, ONLY_LOAD_BALANCERS);
    }
    if let Some(ranges) = &spec.load_balancer_source_ranges {
        for (index, range) in ranges.iter().enumerate() {
            validation::validate_legacy_cidr(range.trim(), path.index(index), errors);
        }
    } else if let Some(ranges) = annotated.filter(|ranges| !ranges.trim().is_empty()) {
        for range in ranges.split(',') {
            validation::validate_legacy_cidr(range.trim(), &path, errors);
        }
    }
}

fn validate_load_balancer_fields(spec: &ServiceSpec, errors: &mut ErrorList) {
    if spec.allocate_load_balancer_node_ports.is_some() && !is_load_balancer(spec) {
        errors.forbidden("spec.allocateLoadBalancerNodePorts", ONLY_LOAD_BALANCERS);
    }
    match &spec.load_balancer_class {
        Some(class) if is_load_balancer(spec) => {
            errors.invalid_each("spec.loadBalancerClass", class, validation::qualified_name(class));
        }
        Some(_) => errors.forbidden("spec.loadBalancerClass", ONLY_LOAD_BALANCERS),
        None => {}
    }
}

fn validate_traffic_policies(spec: &ServiceSpec, errors: &mut ErrorList) {
    let (path, policy) = ("spec.externalTrafficPolicy", spec.external_traffic_policy.text());
    if spec.is_externally_accessible() {
        errors.required_one_of(path, policy, TRAFFIC_POLICIES);
    } else if !policy.is_empty() {
        errors.invalid(path, policy, "may only be set for externally-accessible services");
    }
    let path = "spec.healthCheckNodePort";
    match (spec.needs_health_check(), spec.health_check_node_port) {
        (true, None) => errors.required(path, ""),
        (true, Some(port)) => errors.invalid_each(path, port, validation::port_number(port)),
        (false, Some(port)) => {
            let detail =
                "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
            errors.invalid(path, port, detail);
        }
        (false, None) => {}
    }
    if let Some(policy) = &spec.internal_traffic_policy {
        errors.one_of("spec.internalTrafficPolicy", policy, TRAFFIC_POLICIES);
    }
    if let Some(distribution) = &spec.traffic_distribution {
        errors.one_of(
            "spec.trafficDistribution",
            distribution,
            &["PreferClose", "PreferSameZone", "PreferSameNode"],
        );
    }
}

/// The ingress points in the status, each with its path.
pub(super) fn ingresses(service: &Service) -> impl Iterator<Item = (Path, &LoadBalancerIngress)> {
    let load_balancer = service.status.iter().filter_map(|status| status.load_balancer.as_ref());
    load_balancer.flat_map(|status| Path::new("status.loadBalancer").items("ingress", &status.ingress))
}

pub(super) fn validate_status(service: &Service, errors: &mut ErrorList) {
    if !service.spec.as_ref().is_some_and(is_load_balancer) && ingresses(service).next().is_some() {
        return errors
            .forbidden("status.loadBalancer.ingress", "may only be used when `spec.type` is 'LoadBalancer'");
    }
    for (path, ingress) in ingresses(service) {
        let mode = path.child("ipMode");
        if let Some(address) = &ingress.ip {
            validation::validate_legacy_ip(address, path.child("ip"), errors);
            errors.one_of(mode, ingress.ip_mode.text(), &["Proxy", "VIP"]);
        } else if ingress.ip_mode.is_some() {
            errors.forbidden(mode, "may not be specified when `ip` is not set");
        }
        validate_ingress_hostname(ingress.hostname.as_deref(), &path.child("hostname"), errors);
    }
}

/// Validates the hostname of a load balancer's ingress point.
pub(crate) fn validate_ingress_hostname(hostname: Option<&str>, path: &Path, errors: &mut ErrorList) {
    let Some(hostname) = hostname else { return };
    errors.invalid_each(path, hostname, validation::dns1123_subdomain(hostname));
    if validation::parse_ip_sloppy(hostname).is_some() {
        errors.invalid(path, hostname, "must be a DNS name, not an IP address");
    }
}
