//! The cluster's DNS, served by every node.
//!
//! ```text
//! listen       the cluster DNS addresses on this node: sockets, the serving thread, repair
//! rules        the nftables table, and `route` the local routes
//! server       UDP and TCP; `wire` decodes queries and encodes responses
//! resolver     who answers a name: rewrites, hosts, the cluster, or an upstream server
//! zone         the cluster's names, from `records`
//! custom       the ConfigMap: hosts, rewrites, stub domains, upstreams, clients
//! forward      fail-over and coalescing; `exchange` asks one server, `cache` keeps answers
//! sync         follows the informers; `snapshot` is the saved copy, `resolv_conf` the node's resolvers
//! ```
//!
//! Upstream: CoreDNS as K3s configures it, and NodeLocal DNSCache.

mod cache;
mod custom;
mod exchange;
mod forward;
mod limit;
mod listen;
mod name;
mod records;
mod resolv_conf;
mod resolver;
mod route;
mod rules;
mod server;
mod snapshot;
mod sync;
#[cfg(test)]
mod tests;
mod wire;
mod zone;

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{ConfigMap, Node, ObjectReference, Service};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::Subscription;
use tokio::sync::{Mutex, mpsc};

use crate::resolver::Resolver;

/// The namespace of [`CONFIG_MAP`].
pub const CONFIG_MAP_NAMESPACE: &str = "kube-system";
/// The ConfigMap with hosts, rewrites and stub domains.
pub const CONFIG_MAP: &str = "skiff-dns";
const PORT: u16 = 53;
/// Failures to listen that may wait for their events; further ones are only logged.
const MAX_PENDING_FAILURES: usize = 16;

/// The settings of a node's DNS server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// `--cluster-dns`: where it answers.
    pub addresses: Vec<IpAddr>,
    /// `--cluster-domain`.
    pub domain: String,
    /// `--cluster-cidr`: the clients that are served, beside the node itself.
    pub cluster_cidrs: Vec<IpNet>,
    /// `--service-cidr`.
    pub service_cidrs: Vec<IpNet>,
    /// The node's addresses.
    pub node_ips: Vec<IpAddr>,
    /// The file that names the node's resolvers.
    pub resolv_conf: PathBuf,
    /// Where a copy of the records is kept, for a start without any server.
    pub snapshot: Option<PathBuf>,
}

impl Config {
    /// The defaults for these addresses and this cluster domain.
    pub fn new(addresses: Vec<IpAddr>, domain: &str) -> Config {
        Config {
            addresses,
            domain: domain.to_owned(),
            cluster_cidrs: Vec::new(),
            service_cidrs: Vec::new(),
            node_ips: Vec::new(),
            resolv_conf: "/etc/resolv.conf".into(),
            snapshot: None,
        }
    }
}

/// The objects that records are made from.
pub struct Sources {
    /// All Services.
    pub services: Subscription<Service>,
    /// All EndpointSlices.
    pub endpoint_slices: Subscription<EndpointSlice>,
    /// All Nodes.
    pub nodes: Subscription<Node>,
    /// [`CONFIG_MAP`] alone.
    pub config_map: Subscription<ConfigMap>,
}

/// The cluster domain is no DNS name.
#[derive(Debug, thiserror::Error)]
#[error("--cluster-domain: {0:?} is not a valid DNS name")]
pub struct InvalidDomain(String);

/// A node's DNS server. It can answer from the saved copy long before there is a client for the API.
pub struct NodeDns {
    resolver: Arc<Resolver>,
    report: mpsc::Sender<String>,
    failures: Mutex<mpsc::Receiver<String>>,
}

impl NodeDns {
    /// Loads the saved copy, if there is one.
    pub async fn new(config: Config) -> Result<NodeDns, InvalidDomain> {
        let resolver = Arc::new(Resolver::new(config)?);
        sync::restore(&resolver).await;
        let (report, failures) = mpsc::channel(MAX_PENDING_FAILURES);
        Ok(NodeDns { resolver, report, failures: Mutex::new(failures) })
    }

    /// Answers queries until it is dropped, which removes nothing from the host.
    pub async fn serve(&self) -> Infallible {
        tokio::select! {
            never = resolv_conf::follow(&self.resolver) => never,
            never = listen::keep(&self.resolver, |message| _ = self.report.try_send(message)) => never,
        }
    }

    /// Keeps the records up to date until it is dropped. `node` is the subject of its events.
    pub async fn sync(&self, sources: Sources, recorder: &Recorder, node: &ObjectReference) -> Infallible {
        let mut failures = self.failures.lock().await;
        let mut follow = std::pin::pin!(sync::follow(&self.resolver, sources, recorder));
        loop {
            tokio::select! {
                never = &mut follow => return never,
                Some(message) = failures.recv() => recorder.warning(node, "ClusterDNSUnavailable", message),
            }
        }
    }
}

/// Serves until it is dropped, which removes nothing from the host. `node` is the subject of its events.
pub async fn run(
    config: Config,
    sources: Sources,
    recorder: &Recorder,
    node: &ObjectReference,
) -> Result<Infallible, InvalidDomain> {
    let dns = NodeDns::new(config).await?;
    tokio::select! {
        never = dns.sync(sources, recorder, node) => Ok(never),
        never = dns.serve() => Ok(never),
    }
}

/// As [`run`], in a pod: it serves on these sockets, and changes no route or rule.
pub async fn serve(
    config: Config,
    sources: Sources,
    recorder: &Recorder,
    (udp, tcp): (tokio::net::UdpSocket, tokio::net::TcpListener),
) -> Result<Infallible, InvalidDomain> {
    let resolver = Arc::new(Resolver::new(config)?);
    sync::restore(&resolver).await;
    let server = server::Server::new(resolver.clone());
    tokio::select! {
        never = sync::follow(&resolver, sources, recorder) => Ok(never),
        never = resolv_conf::follow(&resolver) => Ok(never),
        never = server.clone().serve_udp(udp) => Ok(never),
        never = server.serve_tcp(tcp) => Ok(never),
    }
}

/// Removes the routes and rules that an earlier [`run`] left. A failure is logged.
pub async fn remove() {
    if let Err(error) = listen::remove().await {
        tracing::warn!(%error, "failed to remove the built-in DNS server's routes and rules");
    }
}

/// Runs file operations off the async workers.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(tokio::task::JoinError::try_into_panic) {
        Ok(value) => value,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller too.
        Err(Err(_)) => std::future::pending().await,
    }
}
