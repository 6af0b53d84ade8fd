//! The server side of the agent tunnels. K3s: `pkg/daemons/control/tunnel.go`, on remotedialer.
//!
//! Every agent keeps a tunnel to every server, since a server often cannot connect to a node.
//! [`NodeTunnels::dial`] is how logs, exec, proxies and the API server reach a kubelet.
//!
//! The HTTP routes are the supervisor's, and the agent's policy decides what a node allows.

mod dial;
mod faults;
mod registry;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use skiff_tunnel::{Announcement, End, Options, RefuseAll, Tunnel, TunnelError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

pub use dial::DialError;
use registry::{Connected, Registry};

use crate::records::Records;

/// The maximum number of nodes: Kubernetes' own limit for a cluster.
const MAX_NODES: usize = 5000;
/// The maximum number of concurrent tunnel handshakes.
const MAX_STARTING: usize = 256;
/// The maximum number of proxied connections.
const MAX_CARRIED: usize = 8192;
/// How long nodes have to acknowledge this server's shutdown.
const LEAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// The tunnels of all nodes to this server.
pub struct NodeTunnels {
    records: Records,
    registry: Mutex<Registry>,
    starting: Arc<Semaphore>,
    carried: Arc<Semaphore>,
    /// Wakes the waiters when a node connects.
    added: Notify,
    state: watch::Sender<ServerState>,
}

/// What every tunnel reports of this server.
#[derive(Clone, Copy, Default)]
struct ServerState {
    announcement: Announcement,
    datastore_lost: bool,
}

/// A node that requests a tunnel.
#[derive(Debug, Clone)]
pub struct Node {
    /// The name in its certificate.
    pub name: String,
    /// The addresses it reports.
    pub addresses: Vec<IpAddr>,
    /// Where it connects from.
    pub remote: Option<IpAddr>,
}

/// A node with a tunnel to this server.
#[derive(Debug, Clone)]
pub struct NodeStatus {
    /// The node.
    pub node: Node,
    /// Since when.
    pub since: SystemTime,
    /// Streams through the tunnel at this moment.
    pub streams: usize,
}

/// Why a node gets no tunnel now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AdmitError {
    /// The node limit is reached.
    #[error("this server has reached its limit of {} connected nodes", MAX_NODES)]
    Full,
    /// Too many handshakes are in progress.
    #[error("too many nodes are connecting; try again")]
    Busy,
    /// The server is shutting down.
    #[error("this server is shutting down")]
    Leaving,
}

/// A permit for one tunnel handshake.
#[derive(Debug)]
pub struct Admission {
    _place: OwnedSemaphorePermit,
}

impl NodeTunnels {
    /// Starts without tunnels. `records` is used to look up nodes that are not connected.
    #[must_use]
    pub fn new(records: Records) -> Arc<NodeTunnels> {
        Arc::new(NodeTunnels {
            records,
            registry: Mutex::new(Registry::new(MAX_NODES)),
            starting: Arc::new(Semaphore::new(MAX_STARTING)),
            carried: Arc::new(Semaphore::new(MAX_CARRIED)),
            added: Notify::new(),
            state: watch::Sender::default(),
        })
    }

    /// Checks whether a node may have a tunnel, before its request is accepted.
    ///
    /// # Errors
    /// See [`AdmitError`].
    pub fn admit(&self, node: &str) -> Result<Admission, AdmitError> {
        self.registry.lock().admits(node)?;
        let place = self.starting.clone().try_acquire_owned().map_err(|_| AdmitError::Busy)?;
        Ok(Admission { _place: place })
    }

    /// Runs a node's tunnel on an upgraded WebSocket connection, replacing any older one, until it closes.
    pub async fn keep<S>(&self, node: Node, io: S, admission: Admission)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        self.keep_until(node, io, admission, std::future::pending()).await;
    }

    /// The same, and closes it when the node's certificate is `revoked`.
    pub(crate) async fn keep_until<S>(
        &self,
        node: Node,
        io: S,
        admission: Admission,
        revoked: impl Future<Output = ()>,
    ) where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        // Servers open streams, nodes do not.
        let options = Options { max_streams: 1, ..Options::default() };
        let tunnel = match Tunnel::start(io, End::Server, options, Arc::new(RefuseAll)).await {
            Ok(tunnel) => tunnel,
            Err(error) => {
                tracing::warn!(node = node.name, %error, "failed to establish a node tunnel");
                return;
            }
        };
        drop(admission);
        let name = node.name.clone();
        let connected = Connected { node, tunnel: tunnel.clone(), since: SystemTime::now() };
        let added = self.registry.lock().add(connected);
        let number = match added {
            Ok(number) => number,
            Err(error) => return tunnel.close(&error.to_string()),
        };
        self.added.notify_waiters();
        let why = tokio::select! {
            why = self.announce_until_closed(&tunnel) => why,
            () = revoked => {
                tunnel.close("the node was deleted");
                tunnel.ended().await
            }
        };
        if let Some(nodes) = self.registry.lock().remove(&name, number) {
            tracing::info!(node = name, %why, nodes, "node tunnel disconnected");
        }
    }

    async fn announce_until_closed(&self, tunnel: &Tunnel) -> TunnelError {
        let mut states = self.state.subscribe();
        loop {
            let state = *states.borrow_and_update();
            // An agent that predates announcements leaves a server only when it loses the tunnel.
            if !tunnel.announce(state.announcement) && state.datastore_lost {
                tunnel.close("this server has lost its datastore");
            }
            tokio::select! {
                why = tunnel.ended() => return why,
                _ = states.changed() => {}
            }
        }
    }

    /// Announces this server's readiness to every node.
    pub(crate) fn set_readiness(&self, ready: bool, datastore_lost: bool) {
        self.state.send_modify(|state| {
            state.announcement.ready = ready;
            state.datastore_lost = datastore_lost;
        });
    }

    /// Makes every node fetch the list of servers.
    pub(crate) fn set_servers_revision(&self, revision: u64) {
        self.state.send_modify(|state| state.announcement.servers_revision = revision);
    }

    /// Whether a node has a tunnel now.
    #[must_use]
    pub fn is_connected(&self, node: &str) -> bool {
        self.registry.lock().tunnel(node).is_some_and(|tunnel| tunnel.end().is_none())
    }

    /// Waits until a node has a tunnel, or for `limit`.
    pub async fn wait_for(&self, node: &str, limit: Duration) {
        let connected = async {
            loop {
                let added = self.added.notified();
                if self.is_connected(node) {
                    return;
                }
                added.await;
            }
        };
        let _ = timeout(limit, connected).await;
    }

    /// The connected nodes, by name.
    #[must_use]
    pub fn status(&self) -> Vec<NodeStatus> {
        self.registry.lock().status()
    }

    /// A permit for one proxied connection; `None` if the limit is reached.
    #[must_use]
    pub fn carry(&self) -> Option<OwnedSemaphorePermit> {
        self.carried.clone().try_acquire_owned().ok()
    }

    /// Announces this server's shutdown to every node, and waits briefly for them to switch servers. Existing
    /// tunnels stay up; new ones are refused. Returns false if no node is connected.
    pub async fn leave(&self) -> bool {
        let tunnels = self.registry.lock().leave();
        tunnels.iter().for_each(Tunnel::leave);
        let all = async {
            for tunnel in &tunnels {
                tunnel.leaving().await;
            }
        };
        if timeout(LEAVE_TIMEOUT, all).await.is_err() {
            tracing::debug!("not all nodes acknowledged this server's shutdown");
        }
        !tunnels.is_empty()
    }

    /// Closes every tunnel. Each keeps the datastore open, which a restart within the process must open again.
    pub fn close(&self) {
        for tunnel in self.registry.lock().leave() {
            tunnel.close("this server has stopped");
        }
    }

    /// Waits until no proxied connection is left. The caller sets the timeout.
    pub async fn drained(&self) {
        // The semaphore is never closed.
        let _ = self.carried.acquire_many(MAX_CARRIED as u32).await;
    }
}
