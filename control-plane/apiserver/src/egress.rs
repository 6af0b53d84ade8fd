//! How the API server reaches kubelets and pods, to which it may have no route.
//! Upstream: apiserver/pkg/server/egressselector, pkg/kubelet/client.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
pub use skiff_streaming::Io;
use tokio_rustls::TlsConnector;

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

/// Runs the TLS handshake.
pub(crate) async fn handshake(
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
    connection: Connection,
) -> io::Result<Connection> {
    Ok(Box::new(TlsConnector::from(config).connect(name, connection).await?))
}
