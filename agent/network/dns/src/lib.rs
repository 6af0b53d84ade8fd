//! The cluster's DNS, served by every node.
//!
//! ```text
//! listen       the cluster DNS addresses on this node: `sockets`, their server, repair
//! process      the process that serves them, and outlives the agent
//! rules        the nftables table, and `route` the local routes
//! server       UDP and TCP; `wire` decodes queries and encodes responses
//! resolver     who answers a name: rewrites, hosts, the cluster, or an upstream server
//! zone         the cluster's names, from `records`; `quota` bounds those of a namespace
//! custom       the ConfigMap skiff-dns: hosts, rewrites, stub domains, upstreams, clients
//! corefile     the ConfigMap coredns-custom
//! forward      fail-over and coalescing; `exchange` asks one server, `cache` keeps answers
//! metrics      CoreDNS's series, which `exporter` serves
//! sync         follows the informers; `snapshot` is the saved copy, `resolv_conf` the node's resolvers
//! ```
//!
//! Upstream: CoreDNS as K3s configures it, and NodeLocal DNSCache.

mod cache;
mod corefile;
mod custom;
mod exchange;
mod exporter;
mod forward;
mod limit;
mod listen;
mod metrics;
mod name;
mod process;
mod quota;
mod records;
mod resolv_conf;
mod resolver;
mod route;
mod rules;
mod server;
mod snapshot;
mod sockets;
mod sync;
#[cfg(test)]
mod tests;
mod wire;
mod zone;

use std::convert::Infallible;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use skiff_files::blocking;
use skiff_kube::api::discovery::v1::EndpointSlice;
use skiff_kube::core::{ConfigMap, Node, ObjectReference, Service};
use skiff_kube::events::Recorder;
use skiff_kube::shared_informer::Subscription;
use tokio::sync::{Mutex, mpsc};

pub use crate::process::daemon::run_process;
use crate::process::handover;
use crate::resolver::Resolver;
use crate::sockets::Sockets;

/// The namespace of [`CONFIG_MAP`].
pub const CONFIG_MAP_NAMESPACE: &str = "kube-system";
/// The ConfigMap with hosts, rewrites and stub domains.
pub const CONFIG_MAP: &str = "skiff-dns";
/// The name under which the binary is invoked for [`run_process`].
pub const PROCESS_NAME: &str = "skiff-dns";
const PORT: u16 = 53;
const METRICS_PORT: u16 = 9153;
/// Failures to listen that may wait for their events; further ones are only logged.
const MAX_PENDING_FAILURES: usize = 16;

/// The settings of a node's DNS server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Config {
    /// `--cluster-dns`: where it answers.
    pub addresses: Vec<IpAddr>,
    /// `--cluster-domain`.
    pub domain: String,
    /// `--cluster-cidr`: clients that are always served.
    #[serde(with = "process::cidrs")]
    pub cluster_cidrs: Vec<IpNet>,
    /// `--service-cidr`.
    #[serde(with = "process::cidrs")]
    pub service_cidrs: Vec<IpNet>,
    /// The node's addresses.
    pub node_ips: Vec<IpAddr>,
    /// The file that names the node's resolvers.
    pub resolv_conf: PathBuf,
    /// Where a copy of the records is kept, for a start without any server.
    #[serde(skip)]
    pub snapshot: Option<PathBuf>,
    /// systemd-resolved's list of servers, which replace its stub. If set, a node without a resolver uses K3s's
    /// public ones; if not, `resolv_conf` is taken as it is.
    pub resolved_conf: Option<PathBuf>,
    /// Whether clients with public addresses are served by default, as when another CNI plugin assigns those of pods.
    pub any_client: bool,
    /// If set, queries are answered by [`run_process`], which listens here in a directory of its own.
    pub control_socket: Option<PathBuf>,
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
            resolved_conf: None,
            any_client: false,
            control_socket: None,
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

/// CoreDNS's ConfigMaps.
pub struct CoreDnsSources {
    custom: Subscription<ConfigMap>,
    /// It only gets an event.
    corefile: Subscription<ConfigMap>,
}

impl CoreDnsSources {
    /// `watch` subscribes to one ConfigMap of [`CONFIG_MAP_NAMESPACE`], by its name.
    pub fn new(watch: impl Fn(&str) -> Subscription<ConfigMap>) -> CoreDnsSources {
        CoreDnsSources { custom: watch("coredns-custom"), corefile: watch("coredns") }
    }
}

/// The cluster domain is no DNS name.
#[derive(Debug, thiserror::Error)]
#[error("--cluster-domain: {0:?} is not a valid DNS name")]
pub struct InvalidDomain(String);

/// A node's DNS server. It can answer from the saved copy long before there is a client for the API.
pub struct NodeDns {
    resolver: Arc<Resolver>,
    inherited: Mutex<Vec<Sockets>>,
    report: mpsc::Sender<String>,
    failures: Mutex<mpsc::Receiver<String>>,
}

impl NodeDns {
    /// Loads the records of the running process, or else the saved copy.
    pub async fn new(config: Config) -> Result<NodeDns, InvalidDomain> {
        let resolver = Arc::new(Resolver::new(config)?);
        let inherited = Mutex::new(handover::inherit(&resolver).await);
        sync::restore(&resolver).await;
        let (report, failures) = mpsc::channel(MAX_PENDING_FAILURES);
        Ok(NodeDns { resolver, inherited, report, failures: Mutex::new(failures) })
    }

    /// Answers queries until it is dropped, which removes nothing from the host and leaves its process running.
    pub async fn serve(&self) -> Infallible {
        let inherited = std::mem::take(&mut *self.inherited.lock().await);
        listen::keep(&self.resolver, inherited, |message| _ = self.report.try_send(message)).await
    }

    /// Keeps the records up to date until it is dropped. `node` is the subject of its events.
    pub async fn sync(
        &self,
        sources: Sources,
        coredns: Option<CoreDnsSources>,
        recorder: &Recorder,
        node: &ObjectReference,
    ) -> Infallible {
        let mut failures = self.failures.lock().await;
        let mut follow = std::pin::pin!(sync::follow(&self.resolver, sources, coredns, recorder));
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
        never = dns.sync(sources, None, recorder, node) => Ok(never),
        never = dns.serve() => Ok(never),
    }
}

/// As [`run`], in a pod: it serves on these sockets, and changes no route or rule.
pub async fn serve(
    config: Config,
    sources: Sources,
    recorder: &Recorder,
    sockets: (tokio::net::UdpSocket, tokio::net::TcpListener),
) -> Result<Infallible, InvalidDomain> {
    serve_with(config, sources, None, recorder, sockets).await
}

/// As [`serve`], and reads CoreDNS's ConfigMaps.
pub async fn serve_with(
    config: Config,
    sources: Sources,
    coredns: Option<CoreDnsSources>,
    recorder: &Recorder,
    (udp, tcp): (tokio::net::UdpSocket, tokio::net::TcpListener),
) -> Result<Infallible, InvalidDomain> {
    let resolver = Arc::new(Resolver::new(config)?);
    sync::restore(&resolver).await;
    let server = server::Server::new(resolver.clone());
    tokio::select! {
        never = sync::follow(&resolver, sources, coredns, recorder) => Ok(never),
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

/// Ends the process that listens at a [`Config::control_socket`], if there is one.
pub async fn stop_process(control_socket: &Path) {
    handover::stop(control_socket).await;
}
