//! The proxy's settings. Upstream: `KubeProxyConfiguration`, with K3s's defaults.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use skiff_nftables::Family;
use tokio::sync::watch;

/// What the proxy knows of its node and its cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Config {
    /// The name of the Node.
    pub node_name: String,
    /// The node's primary addresses.
    pub node_ips: Vec<IpAddr>,
    /// The pods' ranges. Traffic from them is internal.
    pub cluster_cidrs: Vec<IpNet>,
    /// The cluster IPs' ranges.
    pub service_cidrs: Vec<IpNet>,
    /// Addresses that the node answers at itself. They are never translated, rejected or dropped.
    pub exempt: Vec<IpAddr>,
    /// TCP ports of nodes' addresses that no node port or external IP may take, even while nothing listens there.
    pub reserved_ports: BTreeSet<u16>,
    /// kube-proxy's flags.
    pub options: Options,
    /// The port at which an API server on this host, if there is one, listens on all addresses.
    pub apiserver_port: Option<u16>,
    /// Where the proxy records which Service is served at each port.
    pub checkpoint_dir: Option<PathBuf>,
    /// Set by the proxy while no Service can be programmed: the cause.
    pub failure: watch::Sender<Option<String>>,
}

/// The flags of kube-proxy that are honoured.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// `healthz-bind-address`; `None` for no server.
    pub healthz_address: Option<SocketAddr>,
    /// `metrics-bind-address`; `None` for no server.
    pub metrics_address: Option<SocketAddr>,
    /// `nodeport-addresses`.
    pub nodeport_addresses: NodePortAddresses,
    /// `iptables-localhost-nodeports`: whether 127.0.0.0/8 has node ports, and 127.0.0.1 those of load balancers. It
    /// needs `route_localnet`.
    pub localhost_nodeports: bool,
    /// `masquerade-all`.
    pub masquerade_all: bool,
    /// `cluster-cidr`, in place of the cluster's.
    pub cluster_cidrs: Option<Vec<IpNet>>,
    /// The `conntrack-` flags.
    pub conntrack: Conntrack,
}

/// The local addresses that have node ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodePortAddresses {
    /// All.
    #[default]
    All,
    /// [`Config::node_ips`].
    Primary,
    /// Those in these ranges. As upstream, a family without a range is not restricted.
    Within(Vec<IpNet>),
}

/// The conntrack sysctls. Zero and false leave the kernel's values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Conntrack {
    /// `conntrack-max-per-core`.
    pub max_per_core: u32,
    /// `conntrack-min`, which counts only with `max_per_core`.
    pub min: u32,
    /// `conntrack-tcp-timeout-established`.
    pub tcp_established: Duration,
    /// `conntrack-tcp-timeout-close-wait`.
    pub tcp_close_wait: Duration,
    /// `conntrack-udp-timeout`.
    pub udp: Duration,
    /// `conntrack-udp-timeout-stream`.
    pub udp_stream: Duration,
    /// `conntrack-tcp-be-liberal`.
    pub tcp_be_liberal: bool,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            healthz_address: Some((Ipv4Addr::LOCALHOST, Options::HEALTHZ_PORT).into()),
            metrics_address: Some((Ipv4Addr::LOCALHOST, Options::METRICS_PORT).into()),
            nodeport_addresses: NodePortAddresses::All,
            localhost_nodeports: true,
            masquerade_all: false,
            cluster_cidrs: None,
            conntrack: Conntrack {
                max_per_core: 32_768,
                min: 131_072,
                tcp_established: Duration::from_secs(86_400),
                tcp_close_wait: Duration::from_secs(3600),
                ..Conntrack::default()
            },
        }
    }
}

impl Options {
    /// The default port of `/healthz` and `/livez`.
    pub const HEALTHZ_PORT: u16 = 10256;
    /// The default port of `/metrics`.
    pub const METRICS_PORT: u16 = 10249;
}

impl Config {
    /// The families that get a table.
    pub(crate) fn families(&self) -> BTreeSet<Family> {
        self.service_cidrs.iter().chain(&self.cluster_cidrs).map(|cidr| Family::of(cidr.addr())).collect()
    }

    /// The pods' ranges of a family.
    pub(crate) fn pod_cidrs(&self, family: Family) -> Vec<IpNet> {
        of_family(self.options.cluster_cidrs.as_ref().unwrap_or(&self.cluster_cidrs), family)
    }

    /// The ranges of a family that have node ports; none for all.
    pub(crate) fn nodeport_cidrs(&self, family: Family) -> Vec<IpNet> {
        match &self.options.nodeport_addresses {
            NodePortAddresses::All => Vec::new(),
            NodePortAddresses::Primary => {
                of_family(&self.node_ips.iter().map(|ip| IpNet::from(*ip)).collect::<Vec<_>>(), family)
            }
            NodePortAddresses::Within(cidrs) => of_family(cidrs, family),
        }
    }

    /// Whether `nodeport-addresses` allows an address.
    pub(crate) fn is_nodeport_address(&self, address: IpAddr) -> bool {
        let cidrs = self.nodeport_cidrs(Family::of(address));
        cidrs.is_empty() || cidrs.iter().any(|cidr| cidr.contains(&address))
    }

    /// Whether Services are served on the loopback addresses of a family. The kernel cannot route `::1`.
    pub(crate) fn localhost_nodeports(&self, family: Family) -> bool {
        family == Family::V4
            && self.options.localhost_nodeports
            && self.is_nodeport_address(Ipv4Addr::LOCALHOST.into())
    }
}

/// The ranges of a family, without host bits and overlaps.
pub(crate) fn of_family(cidrs: &[IpNet], family: Family) -> Vec<IpNet> {
    IpNet::aggregate(&cidrs.iter().filter(|cidr| Family::of(cidr.addr()) == family).copied().collect())
}
