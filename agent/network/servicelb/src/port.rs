//! A port of the node, and why it may be unavailable. As with a hostPort, the IP family makes no difference.

use std::fmt;
use std::net::IpAddr;

use skiff_kube::ObjectKey;
use skiff_kube::core::{Service, ServicePort};

use crate::annotation::{MAX_PORTS, MAX_SERVICES};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protocol {
    Tcp = 6,
    Udp = 17,
    Sctp = 132,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Port {
    pub(crate) protocol: Protocol,
    pub(crate) number: u16,
}

impl Port {
    /// From the fields of an API object; `None` for 0 and what is no port.
    pub(crate) fn new(protocol: Option<&str>, number: i32) -> Option<Port> {
        let protocol = match protocol {
            None | Some("TCP") => Protocol::Tcp,
            Some("UDP") => Protocol::Udp,
            Some("SCTP") => Protocol::Sctp,
            Some(_) => return None,
        };
        Some(Port { protocol, number: u16::try_from(number).ok().filter(|number| *number != 0)? })
    }
}

impl Protocol {
    pub(crate) const ALL: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Protocol::Tcp => "TCP",
            Protocol::Udp => "UDP",
            Protocol::Sctp => "SCTP",
        }
    }
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol.name())
    }
}

fn entries(service: &Service) -> impl Iterator<Item = &ServicePort> {
    service.spec.iter().flat_map(|spec| spec.ports.iter().flatten())
}

/// The ports that a Service needs as a load balancer, less those that are their own nodePort.
pub(crate) fn load_balancer_ports(service: &Service) -> impl Iterator<Item = Port> {
    let distinct = entries(service).filter(|entry| entry.node_port != Some(entry.port));
    distinct.filter_map(|entry| Port::new(entry.protocol.as_deref(), entry.port))
}

/// A Service's nodePorts and its healthCheckNodePort.
pub(crate) fn node_ports(service: &Service) -> impl Iterator<Item = Port> {
    let health_check = service.spec.as_ref().and_then(|spec| Port::new(None, spec.health_check_node_port?));
    entries(service)
        .filter_map(|entry| Port::new(entry.protocol.as_deref(), entry.node_port?))
        .chain(health_check)
}

/// Why a Service cannot have a port.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Conflict {
    #[error("is reserved for the cluster's own components")]
    Reserved,
    #[error("is a node port of Service {0}")]
    NodePort(ObjectKey),
    #[error("is a hostPort of pod {0}")]
    HostPort(ObjectKey),
    #[error("is bound by a process of the host, on {0}")]
    Bound(IpAddr),
    #[error("is served for Service {0}")]
    LoadBalancer(ObjectKey),
    #[error("may be bound: cannot read the host's sockets: {0}")]
    Unknown(String),
}

/// Why a node does not serve a Service that selects it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("port {0} {1}")]
    Port(Port, Conflict),
    #[error("the limit is {MAX_SERVICES} Services with {MAX_PORTS} ports, and its namespace asks for most")]
    TooMany,
}
