//! The copies of Services. Upstream: `service.go` of the syncers.
//!
//! A copy asks for the inner Service's cluster IP and node ports. The inner cluster allocates them without knowing
//! the host's, so the host may refuse; the copy then takes others, and the inner Service is told.

use std::collections::HashMap;
use std::net::IpAddr;

use async_trait::async_trait;
use ipnet::IpNet;
use skiff_kube::Object;
use skiff_kube::core::{Service, ServicePort, ServiceSpec};

use super::syncer::Copied;
use super::translate::{harmless_annotations, inner_uid};
use super::{Context, Refusal, Settings};
use crate::Error;
use crate::reconciler::modify;

/// On an inner Service whose cluster IP is not the one that pods reach it at: that one.
const HOST_IP: &str = "skiff.io/host-cluster-ip";
/// The first 2^this addresses of a Service CIDR hold what the host has fixed, such as its DNS.
const STATIC_BAND_BITS: u8 = 9;

pub(super) fn is_api_service(service: &Service) -> bool {
    (service.namespace(), service.name()) == ("default", "kubernetes")
}

/// Gives a Service the address that pods reach it at, for DNS and their variables.
pub(super) fn with_host_ip(service: &mut Service) {
    if let (Some(ip), Some(spec)) = (service.annotation(HOST_IP).map(str::to_owned), &mut service.spec) {
        (spec.cluster_ips, spec.cluster_ip) = (Some(vec![ip.clone()]), Some(ip));
    }
}

fn may_ask_for(settings: &Settings, ip: &str) -> bool {
    let mut cidrs = settings.service_cidr.split(',').filter_map(|cidr| cidr.parse::<IpNet>().ok());
    let is_static = |cidr: IpNet, ip| {
        IpNet::new(cidr.network(), cidr.max_prefix_len() - STATIC_BAND_BITS)
            .is_ok_and(|band| band.contains(&ip))
    };
    ip.parse::<IpAddr>().is_ok_and(|ip| cidrs.any(|cidr| cidr.contains(&ip) && !is_static(cidr, ip)))
}

fn ports(service: &Service) -> impl Iterator<Item = &ServicePort> {
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten())
}

/// By the names of its ports.
fn node_ports(service: &Service) -> HashMap<&Option<String>, i32> {
    ports(service).filter_map(|port| Some((&port.name, port.node_port?))).collect()
}

#[async_trait]
impl Copied for Service {
    fn to_host(&self, settings: &Settings) -> Result<Vec<Self>, Refusal> {
        // DNS alone serves a headless Service and an ExternalName.
        let has_ip =
            |spec: &&ServiceSpec| spec.cluster_ip.as_deref().is_some_and(|ip| !matches!(ip, "" | "None"));
        let is_copied = !is_api_service(self) && settings.sync.services.selects(&self.metadata);
        let Some(spec) = self.spec.as_ref().filter(has_ip).filter(|_| is_copied) else {
            return Ok(Vec::new());
        };
        // Either could draw the traffic of addresses that are not the tenant's.
        let Some(selector) = spec.selector.as_ref().filter(|selector| !selector.is_empty()) else {
            return Err(Refusal::Unsupported("a Service with a cluster IP and no selector".to_owned()));
        };
        if spec.external_ips.as_ref().is_some_and(|ips| !ips.is_empty()) {
            return Err(Refusal::Unsupported("spec.externalIPs".to_owned()));
        }
        let copy = |(asks_for_ip, asks_for_ports): (bool, bool)| {
            let port = |port: &ServicePort| ServicePort {
                node_port: port.node_port.filter(|_| asks_for_ports),
                ..port.clone()
            };
            let spec = ServiceSpec {
                allocate_load_balancer_node_ports: spec.allocate_load_balancer_node_ports,
                cluster_ip: spec.cluster_ip.clone().filter(|ip| asks_for_ip && may_ask_for(settings, ip)),
                external_traffic_policy: spec.external_traffic_policy.clone(),
                internal_traffic_policy: spec.internal_traffic_policy.clone(),
                load_balancer_class: spec.load_balancer_class.clone(),
                load_balancer_source_ranges: spec.load_balancer_source_ranges.clone(),
                ports: Some(ports(self).map(port).collect()),
                publish_not_ready_addresses: spec.publish_not_ready_addresses,
                selector: Some(settings.host_labels(self.namespace(), Some(selector))),
                session_affinity: spec.session_affinity.clone(),
                session_affinity_config: spec.session_affinity_config.clone(),
                traffic_distribution: spec.traffic_distribution.clone(),
                type_: spec.type_.clone(),
                ..ServiceSpec::default()
            };
            Service {
                metadata: settings.host_metadata(self, harmless_annotations(&self.metadata)),
                spec: Some(spec),
                status: None,
            }
        };
        let mut copies: Vec<_> =
            [(true, true), (false, true), (true, false), (false, false)].map(copy).into();
        copies.dedup();
        Ok(copies)
    }

    fn update(&mut self, desired: &Self) {
        let (mut spec, old) =
            (desired.spec.clone().unwrap_or_default(), self.spec.clone().unwrap_or_default());
        if spec.type_.as_deref() != Some("ClusterIP") {
            let allocated = node_ports(self);
            spec.ports
                .iter_mut()
                .flatten()
                .for_each(|port| port.node_port = port.node_port.or(allocated.get(&port.name).copied()));
        }
        let needs_health_check =
            spec.type_ == old.type_ && spec.external_traffic_policy == old.external_traffic_policy;
        self.spec = Some(ServiceSpec {
            cluster_ip: old.cluster_ip,
            cluster_ips: old.cluster_ips,
            ip_families: old.ip_families,
            ip_family_policy: old.ip_family_policy,
            health_check_node_port: old.health_check_node_port.filter(|_| needs_health_check),
            ..spec
        });
    }

    /// A new Service of that name asks for its own cluster IP.
    fn must_be_replaced(&self, desired: &Self) -> bool {
        inner_uid(self) != inner_uid(desired)
    }

    async fn report(&self, context: &Context, copy: Option<&Self>) -> Result<(), Error> {
        let ip_of = |service: &Service| service.spec.as_ref()?.cluster_ip.clone();
        let host_ip = match is_api_service(self) {
            true => Some(context.settings.server.ip().to_string()),
            false => copy.and_then(ip_of).filter(|ip| Some(ip) != ip_of(self).as_ref()),
        };
        let allocated = copy.map(node_ports).unwrap_or_default();
        let told = modify(&context.inner, self, "", |service| {
            match host_ip.clone() {
                Some(ip) => {
                    drop(service.metadata.annotations.get_or_insert_default().insert(HOST_IP.to_owned(), ip))
                }
                None => service.metadata.annotations.iter_mut().for_each(|all| drop(all.remove(HOST_IP))),
            }
            for port in service.spec.iter_mut().flat_map(|spec| spec.ports.iter_mut().flatten()) {
                port.node_port = port.node_port.map(|own| allocated.get(&port.name).copied().unwrap_or(own));
            }
        })
        .await?;
        let Some(copy) = copy else { return Ok(()) };
        if let Some(ip) = host_ip.filter(|ip| self.annotation(HOST_IP) != Some(ip)) {
            let message =
                format!("the host cannot give it its cluster IP; pods reach it by its name, or at {ip}");
            context.recorder.warning(&self.reference(), "ClusterIPTaken", message);
        }
        if told.spec != self.spec {
            context.recorder.warning(
                &self.reference(),
                "NodePortTaken",
                "a nodePort was not free on the host, and has been changed",
            );
        }
        if self.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer")) {
            let balancer = copy.status.as_ref().and_then(|status| status.load_balancer.clone());
            modify(&context.inner, &told, "status", |service| {
                service.status.get_or_insert_default().load_balancer = balancer
            })
            .await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::kubelet::settings;
    use crate::testing::object;

    /// The cluster IP and the node port that each copy asks for.
    fn asked(spec: Value) -> Result<Vec<(bool, bool)>, Refusal> {
        let service: Service =
            object(json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec}));
        let asks = |copy: &Service| {
            (
                copy.spec.as_ref().unwrap().cluster_ip.is_some(),
                ports(copy).any(|port| port.node_port.is_some()),
            )
        };
        Ok(service.to_host(&settings("a"))?.iter().map(asks).collect())
    }

    #[test]
    fn a_copy_asks_for_less_and_less_and_never_for_a_fixed_address_of_the_host() {
        let spec =
            |ip| json!({"clusterIP": ip, "selector": {"a": "b"}, "ports": [{"port": 80, "nodePort": 30080}]});
        assert_eq!(
            asked(spec("10.43.9.9")).unwrap(),
            [(true, true), (false, true), (true, false), (false, false)]
        );
        for ip in ["10.43.0.10", "10.96.9.9"] {
            assert_eq!(asked(spec(ip)).unwrap(), [(false, true), (false, false)]);
        }
        assert_eq!(asked(spec("None")).unwrap(), []);
    }

    #[test]
    fn what_could_draw_others_traffic_is_refused() {
        assert!(asked(json!({"clusterIP": "10.43.9.9"})).is_err());
        let refusal =
            asked(json!({"clusterIP": "10.43.9.9", "selector": {"a": "b"}, "externalIPs": ["192.0.2.1"]}));
        assert_eq!(refusal, Err(Refusal::Unsupported("spec.externalIPs".to_owned())));
    }
}
