//! The warnings about a Service: ignored and deprecated fields, and addresses that are not canonical.
//!
//! Upstream: `GetWarningsForService` in `pkg/api/service`.

use skiff_kube::Object;
use skiff_kube::core::Service;

use super::{CLUSTER_IP, ServiceNeeds, TOPOLOGY_HINTS_ANNOTATION, TOPOLOGY_MODE_ANNOTATION};
use crate::prelude::*;

pub(super) fn of_service(service: &Service) -> Vec<String> {
    let Some(spec) = &service.spec else { return Vec::new() };
    let root = Path::new("spec");
    let addresses = |field, list| {
        root.items(field, list).filter_map(|(path, ip): (_, &String)| validation::ip_warnings(ip, path))
    };
    let when = |applies: bool, warning: &str| applies.then(|| warning.to_owned());
    let is_headless = spec.type_.text() == CLUSTER_IP && spec.is_headless();
    let (is_external_name, has_external_ips) = (!spec.needs_cluster_ip(), spec.external_ips.is_some());

    let mut warnings = Vec::new();
    if service.annotation(TOPOLOGY_HINTS_ANNOTATION).is_some() {
        warnings.push(format!(
            "annotation {TOPOLOGY_HINTS_ANNOTATION} is deprecated, please use {TOPOLOGY_MODE_ANNOTATION} instead"
        ));
    }
    warnings.extend(addresses("clusterIPs", &spec.cluster_ips));
    for (field, is_set) in [
        ("loadBalancerIP", spec.load_balancer_ip.is_some()),
        ("externalIPs", has_external_ips),
        ("SessionAffinity", spec.session_affinity.text() != "None"),
    ] {
        warnings.extend(
            (is_headless && is_set).then(|| format!("spec.{field} is ignored for headless services")),
        );
    }
    warnings.extend(addresses("externalIPs", &spec.external_ips));
    warnings.extend(when(
        has_external_ips && !is_headless && !is_external_name,
        "spec.externalIPs is deprecated and may no longer be implemented in some clusters",
    ));
    warnings.extend(validation::ip_warnings(spec.load_balancer_ip.text(), "spec.loadBalancerIP"));
    for (path, range) in root.items("loadBalancerSourceRanges", &spec.load_balancer_source_ranges) {
        warnings.extend(validation::cidr_warnings(range, path));
    }
    warnings.extend(when(
        is_external_name && has_external_ips,
        r#"spec.externalIPs is ignored when spec.type is "ExternalName""#,
    ));
    warnings.extend(when(
        !is_external_name && spec.external_name.is_some(),
        r#"spec.externalName is ignored when spec.type is not "ExternalName""#,
    ));
    warnings.extend(when(
        spec.traffic_distribution.text() == "PreferClose",
        r#"spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone""#,
    ));
    warnings
}
