//! The API server's egress to kubelets and pods: the nodes' tunnels, so that no node port need be
//! open. The API server decides by `--egress-selector-mode` when to use them. K3s: `pkg/daemons/control/tunnel.go`.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use skiff_apiserver::ApiServer;
use skiff_apiserver::egress::{Connection, KubeletCredentials, NodeDialer};
use skiff_control_plane::pki::{Ca, Pki};
use skiff_control_plane::tunnels::NodeTunnels;

/// How long a request waits for a tunnel to connect, as after a restart of either end.
const TUNNEL_WAIT: Duration = Duration::from_secs(5);
/// The API server's client certificate; it is in `system:masters`, which every kubelet authorizes.
const CLIENT: &str = "client-kube-apiserver";

/// Gives the API server, where this server has one, its dialer.
pub(super) fn connect(api: &Option<Arc<ApiServer>>, tunnels: Arc<NodeTunnels>, pki: &Arc<Pki>) {
    if let Some(api) = api {
        api.set_node_dialer(Arc::new(TunnelDialer { tunnels, pki: pki.clone() }));
    }
}

struct TunnelDialer {
    tunnels: Arc<NodeTunnels>,
    pki: Arc<Pki>,
}

#[async_trait]
impl NodeDialer for TunnelDialer {
    async fn dial_kubelet(&self, node: &str, port: u16) -> io::Result<Connection> {
        self.tunnels.wait_for(node, TUNNEL_WAIT).await;
        Ok(Box::new(self.tunnels.dial(node, port).await.map_err(io::Error::other)?))
    }

    async fn dial(&self, node: &str, address: SocketAddr) -> io::Result<Connection> {
        self.tunnels.wait_for(node, TUNNEL_WAIT).await;
        Ok(Box::new(self.tunnels.dial_address(node, address).await.map_err(io::Error::other)?))
    }

    fn is_connected(&self, node: &str) -> bool {
        self.tunnels.is_connected(node)
    }

    fn any_connected(&self) -> Option<String> {
        let mut names = self.tunnels.status().into_iter().map(|status| status.node.name);
        names.find(|name| self.tunnels.is_connected(name))
    }

    async fn kubelet_credentials(&self) -> io::Result<KubeletCredentials> {
        let pki = self.pki.clone();
        let read = move || {
            let file = |ending| {
                let path = pki.file(CLIENT, ending);
                std::fs::read(&path).map_err(|error| io::Error::other(format!("{}: {error}", path.display())))
            };
            let ca = pki.bundle(Ca::Server).map_err(io::Error::other)?;
            Ok(KubeletCredentials { ca, certificate: file("crt")?, key: file("key")? })
        };
        tokio::task::spawn_blocking(read).await?
    }
}
