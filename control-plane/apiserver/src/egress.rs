//! How the API server reaches kubelets and pods, to which it may have no route.
//! Upstream: apiserver/pkg/server/egressselector, pkg/kubelet/client.

mod dialer;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
pub use skiff_streaming::Io;
use tokio_rustls::TlsConnector;

pub(crate) use self::dialer::{Dialer, Dialers};

/// How long a direct connection may take after the tunnel has failed: this server may have no route at all.
const FALLBACK_TIMEOUT: Duration = Duration::from_secs(5);

/// Which connections go through the nodes' tunnels. Webhooks and aggregated APIs are dialed directly in every
/// mode if no tunnel leads to them. K3s: `--egress-selector-mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum EgressSelectorMode {
    /// None: kubelets and pods are dialed directly.
    Disabled,
    /// Those to kubelets. A pod is dialed through its node, or directly where that fails.
    Agent,
    /// Those to kubelets, and those to a pod through its node.
    #[default]
    Pod,
    /// As [`EgressSelectorMode::Agent`], but through another node while the pod's own is not connected.
    Cluster,
}

/// A connection to something on a node.
pub type Connection = Box<dyn Io>;

/// Opens connections through a node. Errors name the node and the cause: users read them.
#[async_trait]
pub trait NodeDialer: Send + Sync {
    /// Connects to the kubelet's port on the node itself.
    async fn dial_kubelet(&self, node: &str, port: u16) -> io::Result<Connection>;

    /// Connects to an address that the node reaches: a pod's, or its own.
    async fn dial(&self, node: &str, address: SocketAddr) -> io::Result<Connection>;

    /// Whether the node can be dialed without waiting for it.
    fn is_connected(&self, node: &str) -> bool;

    /// The name of any connected node, and the same while it stays connected.
    fn any_connected(&self) -> Option<String> {
        None
    }

    /// The current kubelet client credentials; read for each connection, so that rotation needs no restart.
    async fn kubelet_credentials(&self) -> io::Result<KubeletCredentials>;
}

/// TLS towards kubelets, all as PEM.
pub struct KubeletCredentials {
    /// The CA bundle of their serving certificates.
    pub ca: Vec<u8>,
    /// The API server's client certificate.
    pub certificate: Vec<u8>,
    /// Its key.
    pub key: Vec<u8>,
}

/// Chooses between a tunnel and a direct connection.
#[derive(Clone)]
pub(crate) struct EgressSelector {
    pub(crate) mode: EgressSelectorMode,
    pub(crate) nodes: Arc<dyn NodeDialer>,
    /// For the connections that take no tunnel.
    pub(crate) direct: Dialer,
}

impl EgressSelector {
    /// The node whose tunnel leads to a pod on `node`, which an endpoint need not name.
    pub(crate) fn tunnel_to(&self, node: Option<&str>) -> Option<String> {
        let own = node.map(str::to_owned);
        match self.mode {
            EgressSelectorMode::Disabled => None,
            EgressSelectorMode::Cluster if !node.is_some_and(|node| self.nodes.is_connected(node)) => {
                self.nodes.any_connected().or(own)
            }
            _ => own,
        }
    }

    /// Connects to the kubelet of a node whose Node has the address `ip`.
    pub(crate) async fn dial_kubelet(
        &self,
        node: &str,
        ip: Option<IpAddr>,
        port: u16,
    ) -> io::Result<Connection> {
        if self.mode != EgressSelectorMode::Disabled {
            return self.nodes.dial_kubelet(node, port).await;
        }
        let ip = ip.ok_or_else(|| io::Error::other("the node has no InternalIP or ExternalIP"))?;
        self.direct.dial(&SocketAddr::new(ip, port).to_string()).await
    }

    /// Connects to a pod on a node, or to a port of the node itself.
    pub(crate) async fn dial(&self, node: &str, address: SocketAddr) -> io::Result<Connection> {
        let Some(through) = self.tunnel_to(Some(node)) else {
            return self.direct.dial(&address.to_string()).await;
        };
        let tunnel = match self.nodes.dial(&through, address).await {
            Err(error) if self.mode != EgressSelectorMode::Pod => error,
            dialed => return dialed,
        };
        match tokio::time::timeout(FALLBACK_TIMEOUT, self.direct.dial(&address.to_string())).await {
            Ok(dialed) => dialed.map_err(|direct| io::Error::other(format!("{tunnel}; {direct}"))),
            Err(_) => Err(io::Error::other(format!("{tunnel}; dial tcp {address}: timed out"))),
        }
    }
}

/// Runs the TLS handshake.
pub(crate) async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    connection: Connection,
) -> io::Result<Connection> {
    Ok(Box::new(TlsConnector::from(config).connect(name, connection).await?))
}
