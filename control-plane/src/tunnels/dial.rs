//! Dials a node's port through its tunnel.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use skiff_tunnel::{OpenError, RefusalCode, Target, TunnelStream};

use super::NodeTunnels;
use crate::supervisor::node_password;

/// Why a dial failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialError {
    /// No node of that name ever joined.
    #[error("node {0} not found")]
    NoSuchNode(String),
    /// No connected node has the address.
    #[error("no node connected to this server has the address {0}")]
    NoSuchAddress(IpAddr),
    /// Several nodes claim the address.
    #[error("several nodes claim the address {0}: use the node name, and set a distinct --node-ip on each")]
    SharedAddress(IpAddr),
    /// The node is known and not connected.
    #[error(
        "node {0} is not connected to this server: check that skiff agent is running there and can reach this \
         server's port"
    )]
    NotConnected(String),
    /// The node's policy forbids it.
    #[error("node {node} does not allow tunnel connections to port {port}")]
    Forbidden {
        /// The node.
        node: String,
        /// The port.
        port: u16,
    },
    /// The node is connected, but the port is unreachable.
    #[error("failed to connect to port {port} of node {node}: {problem}")]
    Unreachable {
        /// The node.
        node: String,
        /// The port.
        port: u16,
        /// The cause.
        problem: String,
    },
    /// The node is not connected, and looking it up failed.
    #[error("node {0} is not connected to this server, and looking it up in the datastore failed")]
    Unknown(String),
}

impl NodeTunnels {
    /// Connects to a port on a node's loopback address, such as the kubelet's. Dropping the stream resets it;
    /// shutting it down half-closes it.
    ///
    /// # Errors
    /// See [`DialError`].
    pub async fn dial(&self, node: &str, port: u16) -> Result<TunnelStream, DialError> {
        self.dial_address(node, SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await
    }

    /// Connects to an address as the node would: one of its pods', or its own. The agent's policy decides which.
    ///
    /// # Errors
    /// As [`NodeTunnels::dial`].
    pub async fn dial_address(&self, node: &str, address: SocketAddr) -> Result<TunnelStream, DialError> {
        let port = address.port();
        let unreachable = |problem: String| DialError::Unreachable { node: node.to_owned(), port, problem };
        let target = Target::tcp(&address.to_string());
        let target = target.map_err(|error| unreachable(error.to_string()))?;
        let mut again = true;
        loop {
            let tunnel = self.registry.lock().tunnel(node);
            let Some(tunnel) = tunnel else { return Err(self.missing(node).await) };
            return match tunnel.open(target.clone()).await {
                Ok(stream) => Ok(stream),
                // A node that reconnected has a newer tunnel.
                Err(OpenError::Ended(_)) if std::mem::take(&mut again) => continue,
                Err(OpenError::Refused(refusal)) if refusal.code() == RefusalCode::Forbidden => {
                    match address.ip().is_loopback() {
                        true => Err(DialError::Forbidden { node: node.to_owned(), port }),
                        false => Err(unreachable(format!(
                            "{address} is neither in its pod CIDRs nor a declared port of a hostNetwork pod"
                        ))),
                    }
                }
                Err(OpenError::Refused(refusal)) => {
                    Err(unreachable(refusal.text().escape_debug().to_string()))
                }
                Err(error) => Err(unreachable(error.to_string())),
            };
        }
    }

    /// The name of the connected node that has this address.
    ///
    /// # Errors
    /// No node matches, or several do.
    pub fn node_at(&self, address: IpAddr) -> Result<String, DialError> {
        self.registry.lock().at(address)
    }

    async fn missing(&self, node: &str) -> DialError {
        match node_password::is_known(&self.records, node).await {
            Ok(true) => DialError::NotConnected(node.to_owned()),
            Ok(false) => DialError::NoSuchNode(node.to_owned()),
            Err(error) => {
                tracing::debug!(%error, "failed to look up a node");
                DialError::Unknown(node.to_owned())
            }
        }
    }
}
