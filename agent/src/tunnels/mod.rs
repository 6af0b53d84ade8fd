//! A tunnel to every server, for logs, exec and metrics. Upstream: K3s's `pkg/agent/tunnel`.
//!
//! Watches the server list. Each server has a link that connects, maintains the tunnel, and
//! reconnects with backoff. Links report server health to the balancer.

mod heartbeat;
mod link;
mod options;
mod policy;
mod status;

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use skiff_tunnel::Acceptor;
use tokio::sync::watch;
use tokio::task::{JoinHandle, JoinSet};

use crate::address::ServerAddress;
use crate::balancer::BalancerHandle;
use crate::join::TlsSource;
use link::{Link, stopped};
pub use options::TunnelsOptions;
pub use policy::{NodePolicy, Ports, Rule};
pub use status::{LinkState, LinkStatus};

/// Maintains a tunnel to every server until stopped or dropped.
#[derive(Debug)]
pub struct Tunnels {
    links: Links,
    stop: watch::Sender<bool>,
    task: Option<JoinHandle<()>>,
}

/// Each link's status.
type Links = Arc<Mutex<Vec<Arc<Mutex<LinkStatus>>>>>;

/// State shared by links.
#[derive(Clone)]
struct TunnelContext {
    options: TunnelsOptions,
    tls: TlsSource,
    acceptor: Arc<dyn Acceptor>,
    balancer: Option<BalancerHandle>,
    links: Links,
}

impl Tunnels {
    /// Starts tunnels to the listed servers. The acceptor authorizes the streams that servers open;
    /// the TLS config is fetched before every connection.
    #[must_use]
    pub fn start(
        options: TunnelsOptions,
        servers: watch::Receiver<Arc<[ServerAddress]>>,
        tls: TlsSource,
        acceptor: Arc<dyn Acceptor>,
        balancer: Option<BalancerHandle>,
    ) -> Self {
        let links = Links::default();
        let context = TunnelContext { options, tls, acceptor, balancer, links: links.clone() };
        let (stop, receiver) = watch::channel(false);
        let task = tokio::spawn(run(servers, context, receiver));
        Tunnels { links, stop, task: Some(task) }
    }

    /// Each link's status, ordered by address.
    #[must_use]
    pub fn status(&self) -> Vec<LinkStatus> {
        let mut links: Vec<_> = self.links.lock().iter().map(|link| link.lock().clone()).collect();
        links.sort_by(|a, b| a.server.cmp(&b.server));
        links
    }

    /// Closes every tunnel and waits for that, with a timeout.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if let Some(task) = self.task.take()
            && let Err(error) = task.await
        {
            tracing::error!(%error, "the task that runs the tunnels failed");
        }
    }
}

impl Drop for Tunnels {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Maintains a link per listed server.
async fn run(
    mut servers: watch::Receiver<Arc<[ServerAddress]>>,
    context: TunnelContext,
    mut stop: watch::Receiver<bool>,
) {
    let mut running: HashMap<ServerAddress, watch::Sender<bool>> = HashMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let wanted = servers.borrow_and_update().clone();
        // A sender that is dropped stops its link.
        running.retain(|server, _| wanted.contains(server));
        for server in
            wanted.iter().filter(|server| !running.contains_key(server)).cloned().collect::<Vec<_>>()
        {
            let (sender, stop) = watch::channel(false);
            tasks.spawn(Link::new(server.clone(), context.clone()).run(stop));
            running.insert(server, sender);
        }
        tokio::select! {
            changed = servers.changed() => if changed.is_err() {
                // The list is now final.
                stopped(&mut stop).await;
                break;
            },
            () = stopped(&mut stop) => break,
            Some(_) = tasks.join_next() => {}
        }
    }
    running.clear();
    while tasks.join_next().await.is_some() {}
}
