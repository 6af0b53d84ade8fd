//! NodePorts: a pod's host ports must be free. Upstream: `plugins/nodeports`.

use skiff_kube::core::ContainerPort;

use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

const REASON: &str = "node(s) didn't have free ports for the requested pod ports";

/// A port that a pod takes on its node.
#[derive(Debug)]
pub(crate) struct HostPort {
    port: i32,
    protocol: String,
    /// Empty for all addresses.
    ip: String,
}

impl HostPort {
    /// The host port of a container port, if it has one.
    pub(crate) fn new(port: &ContainerPort, host_network: bool) -> Option<HostPort> {
        Some(HostPort {
            port: port.host_port.filter(|port| *port > 0).or(host_network.then_some(port.container_port))?,
            protocol: port.protocol.as_deref().unwrap_or("TCP").to_owned(),
            ip: port.host_ip.clone().filter(|ip| ip != "0.0.0.0").unwrap_or_default(),
        })
    }

    fn conflicts_with(&self, other: &HostPort) -> bool {
        self.port == other.port
            && self.protocol == other.protocol
            && (self.ip.is_empty() || other.ip.is_empty() || self.ip == other.ip)
    }
}

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    let is_used =
        |port| node.pods.values().flat_map(|other| &other.host_ports).any(|used| used.conflicts_with(port));
    match pod.host_ports.iter().any(is_used) {
        true => Err(Rejection::resolvable(vec![REASON.to_owned()])),
        false => Ok(()),
    }
}
