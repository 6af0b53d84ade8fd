//! What a node runs with.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;

use ipnet::IpNet;
use skiff_agent::join::Node;
use skiff_agent::{ClusterSettings, NodeSettings};
use skiff_flags::value;
use skiff_kubelet_server::Transport;

use crate::network::ManagedDns;

/// The static pod directory below [`Options::dir`], unless a kubelet flag overrides it.
pub const STATIC_POD_DIR: &str = "pod-manifests";

/// The settings that are known when the process starts.
pub struct Options {
    /// The agent's files.
    pub dir: PathBuf,
    /// The node's password and ID.
    pub node_dir: PathBuf,
    /// Exists where the node succeeds one of K3s.
    pub finished_takeover: PathBuf,
    /// The kubelet's listen address.
    pub listen: SocketAddr,
    /// `--node-autonomy`.
    pub is_autonomous: bool,
    /// `--bind-address`, if it is given.
    pub bind_address: Option<IpAddr>,
    /// A server's `--https-listen-port`, if it is given.
    pub api_port: Option<u16>,
    /// `--flannel-conf`.
    pub flannel_conf: Option<PathBuf>,
    /// `--flannel-cni-conf`.
    pub flannel_cni_conf: Option<PathBuf>,
    /// Whether the service proxy's `healthz-bind-address` is given.
    pub has_proxy_healthz_address: bool,
    /// All other settings.
    pub source: Box<dyn ConfigSource>,
    /// Held here since the options last as long as the process.
    pub dns: ManagedDns,
}

/// Supplies the settings that are validated at each start of the node, so that a bad value stops only the node.
pub trait ConfigSource: Send + Sync {
    /// The settings of a node in this cluster.
    ///
    /// # Errors
    /// A flag is invalid; the message names it.
    fn config(&self, node: &Node, cluster: &ClusterSettings) -> Result<Config, String>;

    /// Sets the kubelet's defaults that depend on which components the servers run.
    fn apply_components(&self, kubelet: &mut skiff_kubelet::Config, cluster: &NodeSettings);

    /// The service proxy's settings; flags without effect are added to `warnings`.
    ///
    /// # Errors
    /// A flag is refused or invalid; the message names it.
    fn proxy_options(&self, warnings: &mut Vec<String>) -> Result<skiff_proxy::Options, String>;
}

/// A node's settings.
pub struct Config {
    /// The kubelet's.
    pub kubelet: skiff_kubelet::Config,
    /// TLS and timeouts of the kubelet's port.
    pub transport: Transport,
    /// containerd's.
    pub containerd: skiff_containerd::Config,
    /// `--container-runtime-endpoint`: the socket of a runtime in place of containerd.
    pub runtime_socket: Option<PathBuf>,
    /// `--image-service-endpoint`.
    pub image_socket: Option<PathBuf>,
    /// `None` with `--flannel-backend=none`.
    pub network: Option<Network>,
    /// Whether kernel tunables that differ are an error, and not changed.
    pub protect_kernel_defaults: bool,
}

impl Config {
    /// Gives containerd what it needs to know of the cluster and of the kubelet.
    pub(crate) fn complete_containerd(&mut self, NodeSettings { cluster, network }: &NodeSettings) {
        let Config { containerd, kubelet, .. } = self;
        containerd.no_proxy = skiff_tls::proxy::cluster_entries(
            &cluster.cluster_domain,
            &cluster.cluster_cidr,
            &network.service_cidr,
        );
        containerd.embedded_registry = value::bool(&network.embedded_registry) == Ok(true);
        containerd.node_name.clone_from(&kubelet.node_name);
        containerd.static_pod_dir.clone_from(&kubelet.static_pod_path);
        if containerd.embedded_registry && self.runtime_socket.is_some() {
            tracing::warn!("--embedded-registry has no effect on a node with --container-runtime-endpoint");
        }
    }
}

/// Pod network settings, other than the Node's podCIDRs.
pub struct Network {
    /// The servers' `--cluster-cidr`.
    pub cluster_cidrs: Vec<IpNet>,
    /// `--flannel-iface`.
    pub interface: Option<String>,
    /// The servers' `--flannel-ipv6-masq`.
    pub ipv6_masquerade: bool,
}

/// A list among the cluster's settings.
///
/// # Errors
/// An item is not a `kind`; the message names the flag.
pub fn of_servers<T: FromStr>(flag: &str, list: &str, kind: &str) -> Result<Vec<T>, String> {
    let parse = |text: &String| {
        text.parse().map_err(|_| format!("the servers' --{flag}: {text:?} is not a valid {kind}"))
    };
    value::list(list).iter().map(parse).collect()
}

/// The servers' `--cluster-cidr`, the primary family first. An invalid one is reported when the node starts.
pub fn cluster_cidrs(settings: &NodeSettings) -> Vec<IpNet> {
    value::list(&settings.cluster.cluster_cidr).iter().filter_map(|cidr| cidr.parse().ok()).collect()
}
