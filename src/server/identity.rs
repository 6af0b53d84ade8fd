//! This server's name and addresses, from the flags or detected.

use std::net::{IpAddr, SocketAddr};

use skiff_control_plane::identity::GuardOptions;
use skiff_control_plane::join::ServerUrl;
use skiff_control_plane::pki::Names;
use skiff_control_plane::supervisor::Role;
use skiff_control_plane::{fallback_address, node_address};

use super::config::{Config, family};

/// This server's name and addresses.
pub(super) struct ServerIdentity {
    pub(super) node: String,
    /// The first of its addresses.
    pub(super) address: IpAddr,
    /// The node IPs, that of the cluster's primary family first.
    pub(super) addresses: Vec<IpAddr>,
    /// Where other servers reach its etcd member.
    pub(super) etcd_address: IpAddr,
    /// Whether the address is a fallback, for lack of a default route.
    pub(super) is_fallback: bool,
    /// The advertised host and port of its supervisor.
    pub(super) supervisor: String,
}

impl ServerIdentity {
    pub(super) fn of(config: &Config) -> Result<ServerIdentity, String> {
        let node = match config.with_node_id {
            true => node_address::with_node_id(&config.node, &config.layout)?,
            false => config.node.clone(),
        };
        let found = match config.node_ips.first() {
            Some(given) => Some(*given),
            None => detect(config)?,
        };
        let address = found.unwrap_or_else(fallback_address::choose);
        let addresses = match config.node_ips.is_empty() {
            true => node_address::for_cluster(address, &config.network.cluster_cidrs),
            false => config.node_ips.clone(),
        };
        let address = addresses.first().copied().unwrap_or(address);
        let supervisor =
            SocketAddr::new(config.advertise.unwrap_or(address), config.advertise_port).to_string();
        let etcd_address = config.etcd_advertise.unwrap_or(address);
        Ok(ServerIdentity {
            node,
            address,
            addresses,
            etcd_address,
            is_fallback: found.is_none(),
            supervisor,
        })
    }

    /// What the checks of the cluster's identity need to know of this server.
    pub(super) fn guard_options(&self, config: &Config) -> GuardOptions {
        GuardOptions {
            layout: config.layout.clone(),
            host_dir: crate::agent::NODE_DIR.into(),
            datastore: config.datastore.clone(),
            is_remote: config.role == Role::ControlPlane,
            url: ServerUrl::new(&config.advertise.unwrap_or(self.address).to_string(), config.advertise_port),
            server: config.server.clone().or(config.named_server.clone()),
            vip: config.vip_url(),
            accept: config.accept_datastore,
        }
    }

    /// The SANs of this server's certificates.
    pub(super) fn certificate_names(&self, config: &Config) -> Names {
        let mut own =
            vec!["127.0.0.1".to_owned(), "::1".to_owned(), "localhost".to_owned(), self.node.clone()];
        let addresses = self.addresses.iter().chain(&config.external_ips).chain(&config.etcd_advertise);
        own.extend(addresses.map(ToString::to_string));
        let mut public: Vec<String> =
            ["kubernetes", "kubernetes.default", "kubernetes.default.svc"].map(str::to_owned).into();
        public.push(format!("kubernetes.default.svc.{}", config.cluster_domain));
        public.extend(config.network.service_cidrs.iter().map(|cidr| cidr.first().to_string()));
        public.extend(config.advertise.iter().map(ToString::to_string));
        public.extend(config.vip.iter().map(|vip| vip.ip().to_string()));
        public.extend(config.names.iter().cloned());
        Names { own, public }
    }
}

/// The address of `--flannel-iface`, or else the source address of a route; `None` if there is no route.
fn detect(config: &Config) -> Result<Option<IpAddr>, String> {
    let is_ipv6 = config.network.is_ipv6_primary();
    if let Some(interface) = &config.flannel_iface {
        let addresses =
            node_address::of_interface(interface).map_err(|why| format!("--flannel-iface: {why}"))?;
        let primary = addresses.into_iter().find(|address| address.is_ipv6() == is_ipv6);
        return primary.map(Some).ok_or_else(|| {
            format!(
                "--flannel-iface: {interface} has no {} address, the cluster's primary family",
                family(is_ipv6)
            )
        });
    }
    let routed = node_address::own_address(config.server.as_ref()).ok();
    if !is_ipv6 {
        return Ok(routed);
    }
    let as_ipv6 = |address: IpAddr| {
        Some(address).filter(IpAddr::is_ipv6).or_else(|| node_address::of_other_family(address))
    };
    let found = routed.and_then(as_ipv6).or_else(node_address::own_ipv6_address);
    found.or_else(|| as_ipv6(fallback_address::choose())).map(Some).ok_or_else(|| {
        "found no IPv6 address on this host, and IPv6 is the cluster's primary family: set --node-ip"
            .to_owned()
    })
}
