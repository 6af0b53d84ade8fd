//! The pods behind a Service, with their addresses and ports.
//!
//! Upstream: `podToEndpoint` and `getEndpointPorts` in `k8s.io/endpointslice`.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use serde::Deserialize;
use skiff_kube::api::discovery::v1::EndpointPort;
use skiff_kube::core::{ContainerPort, ObjectReference, Pod, PodIP, Service, ServicePort};
use skiff_kube::{Cached, Error, IntOrString, Object};

use super::{address_of_family, items, limits, publishes_not_ready};

/// One address of a pod behind a Service.
#[derive(Debug, Clone, Default)]
pub(super) struct Backend {
    pub(super) address: String,
    /// It gets new connections.
    pub(super) ready: bool,
    /// Its pod is Ready, even if it is terminating.
    pub(super) serving: bool,
    pub(super) terminating: bool,
    pub(super) node_name: Option<String>,
    /// Its DNS label under the Service's name.
    pub(super) hostname: Option<String>,
    pub(super) target_ref: ObjectReference,
    /// Shared by all backends that have the same.
    pub(super) ports: Arc<[EndpointPort]>,
    pub(super) preference: Option<Preference>,
    /// The zone that it serves under Topology Aware Routing.
    pub(super) hinted_zone: Option<String>,
}

/// Which clients should prefer a backend, by its Service's `trafficDistribution`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Preference {
    SameZone,
    SameNode,
}

/// The fields of a pod that are decoded at each reconcile of its Services.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
struct Metadata {
    uid: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Spec {
    node_name: Option<String>,
    hostname: Option<String>,
    subdomain: Option<String>,
    containers: Option<Vec<Container>>,
    init_containers: Option<Vec<Container>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    restart_policy: Option<String>,
    ports: Option<Vec<ContainerPort>>,
}

#[derive(Default, Deserialize)]
struct Status {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    pod_ip: Option<String>,
    #[serde(rename = "podIPs")]
    pod_ips: Option<Vec<PodIP>>,
    conditions: Option<Vec<Condition>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

/// The numbers of a pod's ports that a Service names, by name and protocol.
type NamedPorts<'a> = BTreeMap<(&'a str, &'a str), i32>;

/// Resolves a Service's ports once for all pods that have the same numbers for its named ones.
struct PortResolver<'a> {
    ports: &'a [ServicePort],
    /// The protocols of each named `targetPort`.
    named: HashMap<&'a str, HashSet<&'a str>>,
    resolved: HashMap<NamedPorts<'a>, Arc<[EndpointPort]>>,
}

fn protocol(protocol: &Option<String>) -> &str {
    protocol.as_deref().unwrap_or("TCP")
}

impl<'a> PortResolver<'a> {
    fn new(service: &'a Service) -> Self {
        let ports = service.spec.as_ref().map(|spec| items(&spec.ports)).unwrap_or_default();
        let mut named = HashMap::<_, HashSet<_>>::new();
        for port in ports {
            if let Some(IntOrString::String(name)) = &port.target_port {
                named.entry(name.as_str()).or_default().insert(protocol(&port.protocol));
            }
        }
        PortResolver { ports, named, resolved: HashMap::new() }
    }

    fn resolve(&mut self, pod: &Spec) -> Arc<[EndpointPort]> {
        let mut numbers = NamedPorts::new();
        let is_sidecar = |container: &&Container| container.restart_policy.as_deref() == Some("Always");
        let containers =
            items(&pod.containers).iter().chain(items(&pod.init_containers).iter().filter(is_sidecar));
        for port in containers.flat_map(|container| items(&container.ports)) {
            if let Some((name, protocols)) =
                port.name.as_deref().and_then(|name| self.named.get_key_value(name))
                && let Some(protocol) = protocols.get(protocol(&port.protocol))
            {
                numbers.entry((*name, *protocol)).or_insert(port.container_port);
            }
        }
        let ports = self.ports.iter();
        let resolve =
            |numbers: &NamedPorts<'a>| ports.filter_map(|port| endpoint_port(port, numbers)).collect();
        self.resolved.entry(numbers).or_insert_with_key(resolve).clone()
    }
}

/// The backends of the pods that have an address of an IP family, sorted by address.
pub(super) fn of(service: &Service, pods: &[Cached<Pod>], family: &str) -> Result<Vec<Backend>, Error> {
    let (mut backends, mut resolver) = (Vec::new(), PortResolver::new(service));
    for pod in pods {
        backends.extend(backend(service, pod, family, &mut resolver));
        limits::check_ports(resolver.resolved.len() * resolver.ports.len())?;
    }
    backends.sort_by(|one: &Backend, other| one.address.cmp(&other.address));
    Ok(backends)
}

/// Groups backends that have the same ports, in a stable order.
pub(super) fn group_by_ports<'a>(
    backends: impl IntoIterator<Item = &'a Backend>,
) -> impl Iterator<Item = (&'a [EndpointPort], Vec<&'a Backend>)> {
    let mut groups = HashMap::new();
    for backend in backends {
        let ports = &*backend.ports;
        groups.entry(ports.as_ptr().addr()).or_insert_with(|| (ports, Vec::new())).1.push(backend);
    }
    let mut groups: Vec<_> = groups.into_values().collect();
    // Ports have no order but that of their JSON.
    groups.sort_by_cached_key(|(ports, _)| serde_json::to_string(ports).unwrap_or_default());
    groups.into_iter()
}

fn backend(
    service: &Service,
    pod: &Cached<Pod>,
    family: &str,
    resolver: &mut PortResolver<'_>,
) -> Option<Backend> {
    let Fields { metadata, spec, status } = pod.project().ok()?;
    if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
        return None;
    }
    let mut addresses = status.pod_ips.into_iter().flatten().map(|address| address.ip).chain(status.pod_ip);
    let address = addresses.find_map(|address| address_of_family(&address, family))?;
    let ready = status.conditions.iter().flatten().find(|condition| condition.r#type == "Ready");
    let (serving, terminating) = (ready.is_some_and(|ready| ready.status == "True"), pod.is_deleting());
    let ports = resolver.resolve(&spec);
    let in_subdomain = spec.subdomain.as_deref() == Some(service.name());
    Some(Backend {
        address,
        ready: publishes_not_ready(service) || serving && !terminating,
        serving,
        terminating,
        node_name: spec.node_name.filter(|name| !name.is_empty()),
        hostname: spec.hostname.filter(|name| in_subdomain && !name.is_empty()),
        target_ref: ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: Some(pod.namespace().to_owned()),
            name: Some(pod.name().to_owned()),
            uid: metadata.uid,
            ..ObjectReference::default()
        },
        ports,
        hinted_zone: None,
        preference: match service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref()) {
            Some("PreferClose" | "PreferSameZone") => Some(Preference::SameZone),
            Some("PreferSameNode") => Some(Preference::SameNode),
            _ => None,
        },
    })
}

/// Resolves a Service's `targetPort`; `None` if the pod has no port of that name. Upstream: `FindPort`.
fn endpoint_port(port: &ServicePort, named: &NamedPorts<'_>) -> Option<EndpointPort> {
    let protocol = protocol(&port.protocol);
    let number = match &port.target_port {
        None => port.port,
        Some(IntOrString::Int(number)) => *number,
        Some(IntOrString::String(name)) => *named.get(&(name.as_str(), protocol))?,
    };
    Some(EndpointPort {
        // In an EndpointSlice the API server defaults a missing name to an empty one.
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(number),
        protocol: Some(protocol.to_owned()),
        app_protocol: port.app_protocol.clone(),
    })
}
