//! Services. The API server allocates their ClusterIPs and NodePorts between `prepare` and `validate`, with
//! [`init_ip_families`] and [`ServiceNeeds`].
//!
//! Upstream: `pkg/registry/core/service`, and `pkg/api/service`.

mod cluster_ips;
mod ip_families;
#[cfg(test)]
mod tests;
mod update;
mod validate;
mod warnings;

use skiff_kube::IntOrString;
use skiff_kube::core::{Service, ServiceSpec};

pub use self::ip_families::{IpFamily, init_ip_families};
pub(crate) use self::validate::validate_ingress_hostname;
use crate::prelude::*;

const CLUSTER_IP: &str = "ClusterIP";
const EXTERNAL_NAME: &str = "ExternalName";
const LOAD_BALANCER: &str = "LoadBalancer";
const NODE_PORT: &str = "NodePort";
/// The `clusterIP` of a headless Service.
const HEADLESS: &str = "None";
const TRAFFIC_POLICIES: &[&str] = &["Cluster", "Local"];
const TOPOLOGY_HINTS_ANNOTATION: &str = "service.kubernetes.io/topology-aware-hints";
const TOPOLOGY_MODE_ANNOTATION: &str = "service.kubernetes.io/topology-mode";
const DEFAULT_AFFINITY_SECONDS: i32 = 10_800;

/// What a Service's type and policies imply.
pub trait ServiceNeeds {
    /// Whether it has a `clusterIP`, which may be `None`.
    fn needs_cluster_ip(&self) -> bool;

    /// Whether its only ClusterIP is `None`.
    fn is_headless(&self) -> bool;

    /// Whether its ports may have NodePorts.
    fn uses_node_ports(&self) -> bool;

    /// Whether a port without a NodePort is given one.
    fn needs_node_ports(&self) -> bool;

    /// Whether it has a `healthCheckNodePort`.
    fn needs_health_check(&self) -> bool;

    /// Whether traffic from outside the cluster reaches it.
    fn is_externally_accessible(&self) -> bool;
}

impl ServiceNeeds for ServiceSpec {
    fn needs_cluster_ip(&self) -> bool {
        self.type_.text() != EXTERNAL_NAME
    }

    fn is_headless(&self) -> bool {
        self.cluster_ips.items() == [HEADLESS]
    }

    fn uses_node_ports(&self) -> bool {
        matches!(self.type_.text(), NODE_PORT | LOAD_BALANCER)
    }

    fn needs_node_ports(&self) -> bool {
        self.type_.text() == NODE_PORT
            || is_load_balancer(self) && self.allocate_load_balancer_node_ports != Some(false)
    }

    fn needs_health_check(&self) -> bool {
        is_load_balancer(self) && self.external_traffic_policy.text() == "Local"
    }

    fn is_externally_accessible(&self) -> bool {
        self.uses_node_ports() || self.type_.text() == CLUSTER_IP && self.external_ips.is_some()
    }
}

fn is_load_balancer(spec: &ServiceSpec) -> bool {
    spec.type_.text() == LOAD_BALANCER
}

impl Strategy for Service {
    const NAME: NameFormat = validation::dns1123_label;

    fn set_defaults(&mut self) {
        let spec = self.spec.get_or_insert_default();
        set_spec_defaults(spec);
        if is_load_balancer(spec) {
            let load_balancer = self.status.iter_mut().filter_map(|status| status.load_balancer.as_mut());
            for ingress in load_balancer.flat_map(|status| status.ingress.items_mut()) {
                if ingress.ip.is_some() {
                    ingress.ip_mode.get_or_insert_with(|| "VIP".to_owned());
                }
            }
        }
    }

    fn prepare_for_create(&mut self) {
        let spec = self.spec.get_or_insert_default();
        drop_unused_policy(spec);
        if spec.cluster_ips.is_none() {
            spec.cluster_ips = spec.cluster_ip.clone().map(|address| vec![address]);
        }
    }

    fn prepare_for_update(&mut self, old: &Self) {
        let (Some(spec), Some(old)) = (&mut self.spec, &old.spec) else { return };
        update::keep_allocated_values(spec, old);
        update::drop_type_dependent_fields(spec, old);
        drop_unused_policy(spec);
        if !is_load_balancer(spec) {
            self.status.get_or_insert_default().load_balancer = Some(Default::default());
        }
    }

    fn validate(&self, errors: &mut ErrorList) {
        validate::validate_service(self, errors);
    }

    fn validate_update(&self, old: &Self, errors: &mut ErrorList) {
        if let (Some(spec), Some(old)) = (&self.spec, &old.spec) {
            cluster_ips::validate_update(spec, old, errors);
            update::validate_load_balancer_update(spec, old, errors);
        }
        self.validate(errors);
    }

    fn validate_subresource(&self, _old: &Self, _subresource: Subresource, errors: &mut ErrorList) {
        validate::validate_status(self, errors);
    }

    fn warnings(&self, _old: Option<&Self>) -> Vec<String> {
        warnings::of_service(self)
    }

    fn subresource_warnings(&self, _old: &Self, _subresource: Subresource) -> Vec<String> {
        let ingresses = validate::ingresses(self);
        ingresses.filter_map(|(path, ingress)| validation::ip_warnings(ingress.ip.text(), path)).collect()
    }
}

fn set_spec_defaults(spec: &mut ServiceSpec) {
    spec.type_.default_to(CLUSTER_IP);
    spec.session_affinity.default_to("None");
    match spec.session_affinity.text() {
        "None" => spec.session_affinity_config = None,
        "ClientIP" => {
            let config =
                spec.session_affinity_config.get_or_insert_default().client_ip.get_or_insert_default();
            config.timeout_seconds.get_or_insert(DEFAULT_AFFINITY_SECONDS);
        }
        _ => {}
    }
    for port in spec.ports.items_mut() {
        port.protocol.default_to("TCP");
        match &port.target_port {
            Some(IntOrString::Int(number)) if *number != 0 => {}
            Some(IntOrString::String(name)) if !name.is_empty() => {}
            _ => port.target_port = Some(IntOrString::Int(port.port)),
        }
    }
    if spec.is_externally_accessible() {
        spec.external_traffic_policy.default_to("Cluster");
    }
    if matches!(spec.type_.text(), CLUSTER_IP | NODE_PORT | LOAD_BALANCER) {
        spec.internal_traffic_policy.get_or_insert_with(|| "Cluster".to_owned());
    }
    if is_load_balancer(spec) {
        spec.allocate_load_balancer_node_ports.get_or_insert(true);
    }
}

/// An ExternalName has no `internalTrafficPolicy`. An invalid value stays, to be rejected.
fn drop_unused_policy(spec: &mut ServiceSpec) {
    if !spec.needs_cluster_ip() {
        spec.internal_traffic_policy.take_if(|policy| TRAFFIC_POLICIES.contains(&policy.as_str()));
    }
}
