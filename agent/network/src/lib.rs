//! The network of the pods of a node: the overlay, CNI configuration and masquerade.
//!
//! ```text
//! flannel      devices and routes to other nodes, the Node's annotations, probes
//! netlink      links, addresses, routes and neighbours; generic netlink
//! cni          the conflist: bridge, host-local, portmap, bandwidth
//! interface    the node's interface and its MTU
//! sysctl       forwarding, and netfilter on the bridge
//! firewall     masquerade, pod traffic past a host firewall, hostPorts after a flush
//! problem      what is reported in node events
//! vip          an address that moves between hosts
//! ```
//!
//! K3s: `pkg/agent/flannel` and `pkg/agent/syssetup`.

mod cni;
mod firewall;
pub mod flannel;
mod interface;
mod netlink;
mod problem;
mod sysctl;
#[cfg(test)]
mod testing;
pub mod vip;

use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};

pub use ipnet::IpNet;
use skiff_files::blocking;
use tokio::sync::watch;
use tokio::task::JoinSet;

pub use self::cni::configured_pod_cidrs;
pub use self::firewall::hint::keep_iptables_hint;
use self::problem::Problem;
pub use self::sysctl::prepare_host;

/// The largest `--flannel-conf` or `--flannel-cni-conf`.
const MAX_CONF: u64 = 64 << 10;

/// What the pod network of a node is made from.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// Where the runtime looks for the CNI configuration.
    pub cni_conf_dir: PathBuf,
    /// Where the runtime finds the CNI plugins.
    pub cni_bin_dir: PathBuf,
    /// The Node's `spec.podCIDRs`: IPv4, IPv6, or one of each.
    pub pod_cidrs: Vec<IpNet>,
    /// `--cluster-cidr`: traffic that stays within is not masqueraded. The pod CIDRs always count.
    pub cluster_cidrs: Vec<IpNet>,
    /// The node's addresses; pods get the MTU of the first one's interface.
    pub node_ips: Vec<IpAddr>,
    /// `--flannel-iface`: take the MTU of this interface instead.
    pub interface: Option<String>,
    /// `--flannel-ipv6-masq`: masquerade IPv6 too.
    pub ipv6_masquerade: bool,
    /// Where host-local records addresses. Below /run, so that a reboot releases them.
    pub ipam_dir: PathBuf,
    /// The MTU of pods, in place of the interface's.
    pub mtu: Option<u32>,
    /// `--flannel-cni-conf`: a CNI configuration list in place of the built-in one.
    pub cni_conf: Option<PathBuf>,
    /// The cluster DNS addresses at which the node itself answers; pods may ask there past a host firewall.
    pub local_dns: Vec<IpAddr>,
}

impl Config {
    /// The defaults for a node with these pod CIDRs.
    pub fn new(cni_conf_dir: PathBuf, cni_bin_dir: PathBuf, pod_cidrs: Vec<IpNet>) -> Config {
        Config {
            cni_conf_dir,
            cni_bin_dir,
            pod_cidrs,
            cluster_cidrs: Vec::new(),
            node_ips: Vec::new(),
            interface: None,
            ipv6_masquerade: false,
            ipam_dir: "/run/skiff/cni/networks".into(),
            mtu: None,
            cni_conf: None,
            local_dns: Vec::new(),
        }
    }
}

/// Why pods cannot get addresses.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The Node has no pod CIDR.
    #[error("the node has no podCIDR")]
    NoPodCidr,
    /// A pod CIDR has no room for a gateway and a pod.
    #[error("podCIDR {0} is too small for a gateway and a pod")]
    PodCidrTooSmall(IpNet),
    /// `--flannel-iface` names no interface.
    #[error("--flannel-iface: there is no network interface {0:?}")]
    UnknownInterface(String),
    /// `--flannel-cni-conf` is unreadable or invalid.
    #[error("--flannel-cni-conf: {}: {cause}", path.display())]
    CniConf {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        cause: String,
    },
    /// The CNI configuration could not be written.
    #[error("cannot write {}: {source}", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The pod network of a node. While it is held, firewall rules that somebody flushes are restored.
/// Dropping it removes nothing: pods keep their network while the agent is down.
#[derive(Debug)]
#[must_use = "flushed firewall rules are restored only while it is held"]
pub struct PodNetwork {
    _resync: JoinSet<()>,
    problems: watch::Receiver<Vec<Problem>>,
}

impl PodNetwork {
    /// Sets the sysctls and firewall rules, then writes the CNI configuration, upon which the runtime
    /// reports its network ready. Idempotent; call it again when the pod CIDRs change. What only
    /// limits pods (no masquerade, no host ports) is logged as a warning and is no error.
    pub async fn set_up(config: &Config) -> Result<PodNetwork, Error> {
        cni::validate(&config.pod_cidrs)?;
        let owned = config.clone();
        let (interface, tools) =
            blocking(move || interface::of_node(&owned).map(|found| (found, firewall::Tools::find())))
                .await?;
        sysctl::apply(&config.pod_cidrs, interface.name.clone()).await;
        let plugins = cni::Plugins::detect(&config.cni_bin_dir, &tools).await;
        let mut firewall = firewall::Firewall::new(config, tools).await;
        let (report, problems) = watch::channel(firewall.reconcile().await);
        let (owned, mtu) = (config.clone(), config.mtu.unwrap_or(interface.mtu));
        blocking(move || cni::write(&owned, mtu, plugins)).await?;
        tracing::info!(pod_cidrs = ?config.pod_cidrs, mtu, "the pod network is configured");

        let mut resync = JoinSet::new();
        resync.spawn(firewall.resync(report));
        resync.spawn(sysctl::resync(config.pod_cidrs.clone(), interface.name));
        Ok(PodNetwork { _resync: resync, problems })
    }
}

/// Reads a user's JSON file, without its BOM. Blocks.
fn read_json(path: &Path) -> io::Result<serde_json::Value> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_CONF + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_CONF {
        return Err(io::Error::other(format!("larger than {} KiB", MAX_CONF >> 10)));
    }
    Ok(serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes))?)
}

/// Replaces a file atomically and durably, unless it has that text. Blocks.
fn replace_file(path: &Path, text: &str) -> io::Result<()> {
    if std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    std::fs::create_dir_all(dir)?;
    // The runtime watches the directory of CNI configurations, and ignores the temporary file's extension.
    skiff_files::replace(path, text.as_bytes(), 0o666)
}
