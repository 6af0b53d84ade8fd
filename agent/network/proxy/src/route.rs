//! Where traffic for a Service arrives, and where it goes. Upstream: `proxy.ServicePort`.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::layout::Chain;

/// A protocol with ports. It displays as nft spells it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Protocol {
    Tcp,
    Udp,
    Sctp,
}

impl Protocol {
    pub(crate) const ALL: [Protocol; 3] = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];

    /// That of a port in the API.
    pub(crate) fn parse(text: Option<&str>) -> Option<Protocol> {
        match text {
            None | Some("" | "TCP") => Some(Protocol::Tcp),
            Some("UDP") => Some(Protocol::Udp),
            Some("SCTP") => Some(Protocol::Sctp),
            Some(_) => None,
        }
    }

    /// Its number in the IP header. Unlike its name, nft reads it without `/etc/protocols`.
    pub(crate) fn number(self) -> u8 {
        match self {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
            Protocol::Sctp => 132,
        }
    }

    pub(crate) fn of_number(number: u8) -> Option<Protocol> {
        Protocol::ALL.into_iter().find(|protocol| protocol.number() == number)
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        })
    }
}

/// A port number of the API.
pub(crate) fn port(number: i32) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port != 0)
}

/// What a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Frontend {
    /// `None` for the node's local addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) protocol: Protocol,
    pub(crate) port: u16,
}

impl fmt::Display for Frontend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let protocol = self.protocol.to_string().to_uppercase();
        match self.address {
            Some(address) => write!(f, "{}/{protocol}", SocketAddr::new(address, self.port)),
            None => write!(f, "the node's port {}/{protocol}", self.port),
        }
    }
}

/// Why a Service has a frontend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    ClusterIp,
    NodePort,
    /// A port of a LoadBalancer Service that this node serves.
    LoadBalancerPort,
    /// An address in a load balancer's status.
    IngressIp,
    /// An address that the Service's author has chosen.
    ExternalIp,
}

impl Kind {
    /// Whether the API server has allocated the frontend.
    pub(crate) fn is_allocated(self) -> bool {
        matches!(self, Kind::ClusterIp | Kind::NodePort)
    }
}

/// The endpoints of one port of a Service, each list sorted.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Backends {
    /// Those of the traffic policy Cluster. Empty only if no node has any.
    pub(crate) cluster: Vec<SocketAddr>,
    /// Those of the traffic policy Local.
    pub(crate) local: Vec<SocketAddr>,
    /// Those that may keep their flows.
    pub(crate) serving: Vec<SocketAddr>,
    /// The addresses that may reach themselves through this node.
    pub(crate) hairpins: Vec<IpAddr>,
    pub(crate) affinity: Option<Affinity>,
}

/// ClientIP session affinity.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Affinity {
    /// A digest that names the Service's port, the same in every run.
    pub(crate) id: String,
    pub(crate) timeout_seconds: u32,
}

/// What happens at a frontend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) kind: Kind,
    /// Whether its traffic policy is Local.
    pub(crate) local: bool,
    /// The chain that drops the clients that it does not admit.
    pub(crate) source_ranges: Option<Arc<Chain>>,
    /// The local addresses at which the port is left to a process of the host.
    pub(crate) except: Box<[IpAddr]>,
    pub(crate) backends: Arc<Backends>,
}
