//! Lists the nodes, which serve the built-in DNS, behind the Services that select CoreDNS's pods. They have the
//! metrics port alone, so that Prometheus finds each node: queries never go through a Service.
//!
//! Upstream has no counterpart.

use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::api::discovery::v1::EndpointPort;
use skiff_kube::controller::Watch;
use skiff_kube::core::{Node, NodeAddress, ObjectReference, Service, ServicePort};
use skiff_kube::labels::Selector;
use skiff_kube::{Cached, IntOrString, Object, ObjectKey};

use super::backends::Backend;
use super::{EndpointSliceController, address_of_family, items, pod_selector};

const NAMESPACE: &str = "kube-system";
const KUBE_DNS: &str = "kube-dns";
/// `kube-dns` has this label under the built-in DNS.
const BUILTIN_LABEL: (&str, &str) = ("service.kubernetes.io/service-proxy-name", "skiff-dns");
const METRICS_PORT: i32 = 9153;

/// What a backend depends on. A heartbeat changes none of it.
#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
struct Fields {
    status: Status,
}

#[derive(Default, Deserialize, PartialEq)]
struct Status {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Default, Deserialize, PartialEq)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

fn fields(node: &Cached<Node>) -> Fields {
    node.project().unwrap_or_default()
}

fn selects_dns(namespace: &str, selector: &Selector) -> bool {
    namespace == NAMESPACE && selector.matches(|label| (label == "k8s-app").then_some(KUBE_DNS))
}

impl EndpointSliceController {
    fn dns_services_if(&self, is_concerned: bool) -> Vec<ObjectKey> {
        if !is_concerned {
            return Vec::new();
        }
        let selectors = self.selectors.lock();
        let services = selectors.iter().filter(|(key, selector)| selects_dns(&key.namespace, selector));
        services.map(|(key, _)| key.clone()).collect()
    }

    pub(super) fn watch_dns_nodes(&self) -> Watch<'_> {
        self.nodes.watch(|event| {
            // A node without an address is no backend.
            let relevant = |node: &Option<Cached<Node>>| {
                node.as_ref().map(fields).filter(|node| !items(&node.status.addresses).is_empty())
            };
            self.dns_services_if(relevant(&event.old) != relevant(&event.new))
        })
    }

    pub(super) fn watch_dns_provider(&self) -> Watch<'_> {
        self.services
            .watch(|event| self.dns_services_if(event.objects().any(|service| service.name() == KUBE_DNS)))
    }

    /// A Service's backends in one IP family, with the nodes if it selects the built-in DNS.
    pub(super) fn with_dns_nodes(
        &self,
        service: &Service,
        family: &str,
        mut backends: Vec<Backend>,
    ) -> Vec<Backend> {
        let is_builtin = |kube_dns: Cached<Service>| kube_dns.label(BUILTIN_LABEL.0) == Some(BUILTIN_LABEL.1);
        if !pod_selector(service).is_some_and(|selector| selects_dns(service.namespace(), &selector))
            || !self.services.get(&ObjectKey::new(NAMESPACE, KUBE_DNS)).is_some_and(is_builtin)
        {
            return backends;
        }
        let ports = service.spec.iter().flat_map(|spec| items(&spec.ports));
        let ports: Arc<[EndpointPort]> = ports.filter_map(metrics_port).collect();
        if ports.is_empty() {
            return backends;
        }
        // Backends are grouped by the address of their ports.
        let ports =
            backends.iter().map(|pod| &pod.ports).find(|own| **own == ports).unwrap_or(&ports).clone();
        backends.extend(self.nodes.all().iter().filter_map(|node| backend(node, family, &ports)));
        backends.sort_by(|one, other| one.address.cmp(&other.address));
        backends
    }
}

fn metrics_port(port: &ServicePort) -> Option<EndpointPort> {
    let is_metrics = match &port.target_port {
        None => port.port == METRICS_PORT,
        Some(IntOrString::Int(number)) => *number == METRICS_PORT,
        Some(IntOrString::String(name)) => name == "metrics",
    };
    (is_metrics && port.protocol.as_deref().unwrap_or("TCP") == "TCP").then(|| EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(METRICS_PORT),
        protocol: Some("TCP".to_owned()),
        app_protocol: port.app_protocol.clone(),
    })
}

fn backend(node: &Cached<Node>, family: &str, ports: &Arc<[EndpointPort]>) -> Option<Backend> {
    let Status { addresses, conditions } = fields(node).status;
    let mut internal = items(&addresses).iter().filter(|address| address.type_ == "InternalIP");
    let ready =
        items(&conditions).iter().any(|condition| condition.r#type == "Ready" && condition.status == "True");
    let name = Some(node.name().to_owned());
    Some(Backend {
        address: internal.find_map(|address| address_of_family(&address.address, family))?,
        ready,
        serving: ready,
        node_name: name.clone(),
        target_ref: ObjectReference {
            kind: Some("Node".to_owned()),
            name,
            uid: node.uid().ok(),
            ..ObjectReference::default()
        },
        ports: ports.clone(),
        ..Backend::default()
    })
}
