//! Which nodes are connected: one tunnel a node, the newest.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::SystemTime;

use prometheus::IntGauge;
use skiff_tunnel::Tunnel;

use super::{AdmitError, DialError, Node, NodeStatus};

/// How many nodes are connected.
static NODES: LazyLock<IntGauge> = LazyLock::new(|| {
    let gauge = IntGauge::new("skiff_node_tunnels", "Number of nodes with a tunnel to this server.");
    let gauge = gauge.expect("the name is a constant");
    if let Err(error) = prometheus::register(Box::new(gauge.clone())) {
        tracing::warn!(%error, "failed to register a metric");
    }
    gauge
});

/// A node's tunnel.
pub(super) struct Connected {
    pub(super) node: Node,
    pub(super) tunnel: Tunnel,
    pub(super) since: SystemTime,
}

/// Tunnels by the nodes' names.
pub(super) struct Registry {
    most: usize,
    nodes: HashMap<String, (u64, Connected)>,
    /// Distinguishes a node's tunnels.
    last: u64,
    leaving: bool,
}

impl Registry {
    pub(super) fn new(most: usize) -> Registry {
        NODES.set(0);
        Registry { most, nodes: HashMap::new(), last: 0, leaving: false }
    }

    /// Whether a node may have a tunnel. A node may always replace its existing one.
    pub(super) fn admits(&self, node: &str) -> Result<(), AdmitError> {
        match self.leaving {
            true => Err(AdmitError::Leaving),
            false if self.nodes.len() >= self.most && !self.nodes.contains_key(node) => Err(AdmitError::Full),
            false => Ok(()),
        }
    }

    /// Adds a tunnel; closes the node's older one.
    pub(super) fn add(&mut self, connected: Connected) -> Result<u64, AdmitError> {
        let name = connected.node.name.clone();
        self.admits(&name)?;
        self.last += 1;
        let (addresses, remote) = (shown(&connected.node.addresses), connected.node.remote);
        let older = self.nodes.insert(name.clone(), (self.last, connected));
        let nodes = self.nodes.len();
        NODES.set(nodes as i64);
        match older {
            Some((_, older)) => {
                let alive = older.tunnel.end().is_none();
                older.tunnel.close("the node has a newer tunnel");
                if alive && older.node.remote != remote {
                    tracing::warn!(
                        node = name,
                        before = ?older.node.remote,
                        now = ?remote,
                        "a connected node is connecting from a different address: if two hosts share its name, stop \
                         the agent on one and set another --node-name"
                    );
                } else {
                    tracing::info!(node = name, addresses, nodes, "node tunnel reconnected");
                }
            }
            None => tracing::info!(node = name, addresses, nodes, "node tunnel connected"),
        }
        Ok(self.last)
    }

    /// Forgets a tunnel, unless the node has a newer one; how many nodes are left.
    pub(super) fn remove(&mut self, node: &str, number: u64) -> Option<usize> {
        if self.nodes.get(node).is_none_or(|(newest, _)| *newest != number) {
            return None;
        }
        self.nodes.remove(node);
        NODES.set(self.nodes.len() as i64);
        Some(self.nodes.len())
    }

    pub(super) fn tunnel(&self, node: &str) -> Option<Tunnel> {
        self.nodes.get(node).map(|(_, connected)| connected.tunnel.clone())
    }

    /// The only node with this address. If two claim it neither is chosen, so that one cannot get the other's
    /// traffic.
    pub(super) fn at(&self, address: IpAddr) -> Result<String, DialError> {
        let address = address.to_canonical();
        let has = |connected: &Connected| connected.node.addresses.contains(&address);
        let mut found = self.nodes.iter().filter(|(_, (_, connected))| has(connected));
        match (found.next(), found.next()) {
            (Some((name, _)), None) => Ok(name.clone()),
            (None, _) => Err(DialError::NoSuchAddress(address)),
            (Some(_), Some(_)) => Err(DialError::SharedAddress(address)),
        }
    }

    pub(super) fn status(&self) -> Vec<NodeStatus> {
        let of = |(_, connected): &(u64, Connected)| NodeStatus {
            node: connected.node.clone(),
            since: connected.since,
            streams: connected.tunnel.status().streams,
        };
        let mut nodes: Vec<NodeStatus> = self.nodes.values().map(of).collect();
        nodes.sort_by(|a, b| a.node.name.cmp(&b.node.name));
        nodes
    }

    /// Stops admitting tunnels, and returns the existing ones.
    pub(super) fn leave(&mut self) -> Vec<Tunnel> {
        self.leaving = true;
        self.nodes.values().map(|(_, connected)| connected.tunnel.clone()).collect()
    }
}

fn shown(addresses: &[IpAddr]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
