//! NodePorts: a pod's host ports must be free. Upstream: `plugins/nodeports`.

use std::collections::BTreeSet;

use skiff_kube::core::ContainerPort;

use crate::framework::{FilterResult, NodeInfo, PodInfo, Rejection};

const REASON: &str = "node(s) didn't have free ports for the requested pod ports";

/// A port that a pod takes on its node.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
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

    fn conflicts_with(&self, used: &BTreeSet<HostPort>) -> bool {
        // Of the entries for one port, that for all addresses sorts first.
        let all = HostPort { port: self.port, protocol: self.protocol.clone(), ip: String::new() };
        used.range(all..).next().is_some_and(|first| {
            (first.port, &first.protocol) == (self.port, &self.protocol)
                && (self.ip.is_empty() || first.ip.is_empty() || used.contains(self))
        })
    }
}

fn conflict(one: &BTreeSet<HostPort>, other: &BTreeSet<HostPort>) -> bool {
    let (fewer, more) = if one.len() < other.len() { (one, other) } else { (other, one) };
    fewer.iter().any(|port| port.conflicts_with(more))
}

pub(crate) fn filter(pod: &PodInfo, node: &NodeInfo) -> FilterResult {
    if pod.host_ports.is_empty() {
        return Ok(());
    }
    // In K3s, the load balancer's pods hold these ports.
    let is_served = node.load_balancers.ports().any(|(namespace, protocol, port)| {
        let served = HostPort { port: port.into(), protocol: protocol.to_owned(), ip: String::new() };
        namespace != pod.key.namespace && served.conflicts_with(&pod.host_ports)
    });
    match is_served || node.pods.values().any(|other| conflict(&pod.host_ports, &other.host_ports)) {
        true => Err(Rejection::resolvable(vec![REASON.to_owned()])),
        false => Ok(()),
    }
}
