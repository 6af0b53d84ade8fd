//! Resolves a request's node, address and container. Upstream: `ResourceLocation` and
//! `validateContainer` in pkg/registry/core/{pod,node,service}.

use std::net::{IpAddr, SocketAddr};

use rand::seq::SliceRandom;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};

use super::transport::Backend;
use crate::error::{Error, Result};
use crate::request::Target;
use crate::server::ApiServer;
use crate::webhook::{ReadyEndpoint, retain_primary_family};

/// The kubelet's port, unless its Node sets another.
const KUBELET_PORT: u16 = 10250;
/// Endpoints of a Service whose pods are looked up before giving up.
const MAX_CANDIDATES: usize = 16;

/// The fields of an object that matter here.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct View<Spec: Default, Status: Default> {
    spec: Spec,
    status: Status,
}

pub(super) type Pod = View<PodSpec, PodStatus>;
type Node = View<serde::de::IgnoredAny, NodeStatus>;
type Service = View<ServiceSpec, serde::de::IgnoredAny>;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodSpec {
    node_name: String,
    #[serde(deserialize_with = "nullable")]
    init_containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    containers: Vec<Container>,
    #[serde(deserialize_with = "nullable")]
    ephemeral_containers: Vec<Container>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Container {
    name: String,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<ContainerPort>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerPort {
    container_port: i64,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct PodStatus {
    #[serde(rename = "podIP")]
    pod_ip: String,
    #[serde(rename = "podIPs", deserialize_with = "nullable")]
    pod_ips: Vec<PodIp>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodIp {
    ip: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<NodeAddress>,
    daemon_endpoints: DaemonEndpoints,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeAddress {
    r#type: String,
    address: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DaemonEndpoints {
    kubelet_endpoint: DaemonEndpoint,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DaemonEndpoint {
    #[serde(rename = "Port")]
    port: i64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServiceSpec {
    #[serde(deserialize_with = "nullable")]
    ip_families: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    ports: Vec<ServicePort>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ServicePort {
    name: String,
    port: i64,
}

/// A stored list may be `null`.
fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de>>(deserializer: D) -> Result<Vec<T>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

impl Pod {
    /// The node that it is bound to.
    pub(super) fn node(&self) -> Option<&str> {
        Some(self.spec.node_name.as_str()).filter(|node| !node.is_empty())
    }

    /// The same, where a request needs one.
    pub(super) fn host(&self, pod: &str) -> Result<&str> {
        self.node().ok_or_else(|| Error::bad_request(format!("pod {pod} does not have a host assigned")))
    }

    /// The container of a name, or the only one.
    pub(super) fn container(&self, pod: &str, wanted: &str) -> Result<&str> {
        let PodSpec { init_containers, containers, ephemeral_containers, .. } = &self.spec;
        let all = init_containers.iter().chain(containers).chain(ephemeral_containers);
        let mut names = all.map(|container| container.name.as_str());
        match (wanted, containers.as_slice()) {
            ("", [only]) => Ok(&only.name),
            ("", _) => Err(Error::bad_request(format!(
                "a container name must be specified for pod {pod}, choose one of: [{}]",
                names.collect::<Vec<_>>().join(" ")
            ))),
            _ => names
                .find(|name| *name == wanted)
                .ok_or_else(|| Error::bad_request(format!("container {wanted} is not valid for pod {pod}"))),
        }
    }

    fn ips(&self) -> impl Iterator<Item = IpAddr> {
        let listed = self.status.pod_ips.iter().map(|listed| &listed.ip);
        listed.chain([&self.status.pod_ip]).filter_map(|ip| ip.parse().ok())
    }
}

impl Node {
    fn kubelet(&self, name: &str, is_verified: bool, prefers_external_ip: bool) -> Backend {
        let external = self.address("ExternalIP").filter(|_| prefers_external_ip);
        Backend::Kubelet {
            node: name.to_owned(),
            ip: external.or(self.ip()),
            port: self.kubelet_port(),
            is_verified,
        }
    }

    fn kubelet_port(&self) -> u16 {
        let port = u16::try_from(self.status.daemon_endpoints.kubelet_endpoint.port).ok();
        port.filter(|port| *port != 0).unwrap_or(KUBELET_PORT)
    }

    fn ip(&self) -> Option<IpAddr> {
        self.address("InternalIP").or_else(|| self.address("ExternalIP"))
    }

    fn address(&self, kind: &str) -> Option<IpAddr> {
        let mut of_kind = self.status.addresses.iter().filter(|address| address.r#type == kind);
        of_kind.find_map(|address| address.address.parse().ok())
    }
}

/// `[scheme:]name[:port]`.
struct ProxyName<'a> {
    is_https: bool,
    name: &'a str,
    port: &'a str,
}

impl<'a> ProxyName<'a> {
    fn parse(target: &'a Target) -> Result<ProxyName<'a>> {
        let parsed = match target.name.split(':').collect::<Vec<_>>()[..] {
            [name] => Some(ProxyName { is_https: false, name, port: "" }),
            [name, port] | ["" | "http", name, port] => Some(ProxyName { is_https: false, name, port }),
            ["https", name, port] => Some(ProxyName { is_https: true, name, port }),
            _ => None,
        };
        let invalid =
            || Error::bad_request(format!("invalid {} request {:?}", target.resource.singular, target.name));
        parsed.filter(|parsed| !parsed.name.is_empty()).ok_or_else(invalid)
    }

    fn port_number(&self) -> Result<Option<u16>> {
        let invalid = |_| Error::bad_request(format!("{:?} is not a port number", self.port));
        Some(self.port).filter(|port| !port.is_empty()).map(|port| port.parse().map_err(invalid)).transpose()
    }

    fn backend(&self, node: &str, ip: Option<IpAddr>, port: u16) -> Result<Backend> {
        let ip = ip.map(|ip| ip.to_canonical()).filter(|ip| is_global_unicast(*ip));
        let address = SocketAddr::new(ip.ok_or_else(|| Error::bad_request("address not allowed"))?, port);
        Ok(Backend::Address { node: node.to_owned(), address, is_https: self.is_https })
    }
}

/// The address comes from a client-written status, so it must not be loopback or link-local.
fn is_global_unicast(ip: IpAddr) -> bool {
    let is_of_link = match ip {
        IpAddr::V4(ip) => ip.is_link_local() || ip.is_broadcast(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    };
    !(is_of_link || ip.is_unspecified() || ip.is_loopback() || ip.is_multicast())
}

impl ApiServer {
    async fn view<T: DeserializeOwned>(&self, plural: &str, namespace: &str, name: &str) -> Result<T> {
        let resource = self.registry.get("", "v1", plural).ok_or_else(Error::unknown_resource)?;
        let stored = self.engine.get(&Target::new(resource, namespace, name), false).await?;
        serde_json::from_slice(stored.json()).map_err(Error::internal)
    }

    pub(super) async fn pod(&self, namespace: &str, name: &str) -> Result<Pod> {
        self.view("pods", namespace, name).await
    }

    pub(super) async fn kubelet(&self, node: &str, is_verified: bool) -> Result<Backend> {
        Ok(self.view::<Node>("nodes", "", node).await?.kubelet(node, is_verified, self.prefers_external_ip))
    }

    /// Without a port it is the pod's first, else that of the scheme.
    pub(super) async fn pod_location(&self, target: &Target) -> Result<Backend> {
        let wanted = ProxyName::parse(target)?;
        let pod = self.pod(&target.namespace, wanted.name).await?;
        let first = pod.spec.containers.iter().find_map(|container| container.ports.first());
        let port = wanted.port_number()?.or(first.and_then(|port| u16::try_from(port.container_port).ok()));
        let port = port.unwrap_or(if wanted.is_https { 443 } else { 80 });
        wanted.backend(pod.host(wanted.name)?, pod.ips().next(), port)
    }

    /// The default port is the kubelet's. No other port gets the API server's certificate.
    pub(super) async fn node_location(&self, target: &Target) -> Result<Backend> {
        let wanted = ProxyName::parse(target)?;
        let node: Node = self.view("nodes", "", wanted.name).await?;
        match wanted.port_number()?.filter(|port| *port != node.kubelet_port()) {
            None => Ok(node.kubelet(wanted.name, true, self.prefers_external_ip)),
            Some(port) => wanted.backend(wanted.name, node.ip(), port),
        }
    }

    /// A ready endpoint at random. The port is the Service's, by name or by number.
    pub(super) async fn service_location(&self, target: &Target) -> Result<Backend> {
        let unavailable = |message: String| Error::new(503, "ServiceUnavailable", message);
        let (wanted, namespace) = (ProxyName::parse(target)?, &target.namespace);
        let service: Service = self.view("services", namespace, wanted.name).await?;
        let port_name = match wanted.port.parse::<i64>() {
            Err(_) => wanted.port,
            Ok(number) => {
                let port = service.spec.ports.iter().find(|port| port.port == number);
                let missing =
                    || unavailable(format!("no service port {number} found for service {:?}", wanted.name));
                &port.ok_or_else(missing)?.name
            }
        };
        let mut endpoints =
            self.webhook_client.endpoints(&self.engine.caches, namespace, wanted.name, port_name).await?;
        retain_primary_family(&mut endpoints, service.spec.ip_families.first().map(String::as_str));
        endpoints.shuffle(&mut rand::rng());
        // Users write endpoints freely: only the address of a pod in their own namespace counts.
        let of_pods =
            endpoints.iter().filter_map(|ReadyEndpoint { address, pod, .. }| Some((address, pod.as_ref()?)));
        for (address, name) in of_pods.take(MAX_CANDIDATES).collect::<Vec<_>>() {
            let pod = match self.pod(namespace, name).await {
                Err(error) if error.is_not_found() => continue,
                found => found?,
            };
            if let Some(node) = pod.node().filter(|_| pod.ips().any(|ip| ip == address.ip())) {
                return wanted.backend(node, Some(address.ip()), address.port());
            }
        }
        Err(unavailable(format!("no endpoints available for service {:?}", target.name)))
    }
}
