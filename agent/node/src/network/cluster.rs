//! The servers' network flags, parsed.

use std::net::IpAddr;

use ipnet::IpNet;
use skiff_agent::NodeSettings;
use skiff_flags::value;

use crate::options::of_servers;

/// The network settings of the whole cluster.
pub(super) struct Cluster {
    pub(super) cluster_cidrs: Vec<IpNet>,
    pub(super) service_cidrs: Vec<IpNet>,
    pub(super) domain: String,
    dns: Vec<IpAddr>,
    /// Whether nodes serve `dns` themselves.
    builtin_dns: bool,
    pub(super) flannel_backend: String,
    pub(super) flannel_external_ip: bool,
    pub(super) service_proxy: bool,
    pub(super) network_policy: bool,
    pub(super) servicelb: bool,
}

impl Cluster {
    /// # Errors
    /// A value is invalid; the message names its flag.
    pub(super) fn parse(settings: &NodeSettings) -> Result<Cluster, String> {
        let NodeSettings { cluster, network } = settings;
        let is_set = |text: &str| value::bool(text).unwrap_or_default();
        let disabled = value::list(&network.disable);
        let enabled = |component: &str| !disabled.iter().any(|name| name == component);
        Ok(Cluster {
            cluster_cidrs: of_servers("cluster-cidr", &cluster.cluster_cidr, "CIDR")?,
            service_cidrs: of_servers("service-cidr", &network.service_cidr, "CIDR")?,
            domain: cluster.cluster_domain.clone(),
            dns: of_servers("cluster-dns", &cluster.cluster_dns, "IP address")?,
            builtin_dns: enabled("coredns") && network.cluster_dns_provider != "coredns",
            flannel_backend: cluster.flannel_backend.clone(),
            flannel_external_ip: is_set(&network.flannel_external_ip),
            service_proxy: !is_set(&network.disable_kube_proxy),
            network_policy: !is_set(&network.disable_network_policy),
            servicelb: enabled("servicelb"),
        })
    }

    /// The addresses at which the node answers DNS itself. One outside the Service CIDRs may be a real host's,
    /// which a local route would hide from the node and its pods.
    pub(super) fn local_dns(&self) -> Vec<IpAddr> {
        let is_cluster_ip = |address: &IpAddr| {
            let inside = self.service_cidrs.iter().any(|cidr| cidr.contains(address));
            if !inside {
                tracing::warn!(
                    "--cluster-dns: {address} is outside --service-cidr, so this node does not answer at it"
                );
            }
            inside
        };
        if self.builtin_dns { self.dns.iter().copied().filter(is_cluster_ip).collect() } else { Vec::new() }
    }
}
