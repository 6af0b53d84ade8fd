//! This server's name and addresses, from the flags or detected.

use std::net::{IpAddr, SocketAddr};

use skiff_control_plane::pki::Names;
use skiff_control_plane::{fallback_address, node_address};

use super::api;
use super::config::Config;

/// This server's name and addresses.
pub(super) struct ServerIdentity {
    pub(super) node: String,
    pub(super) address: IpAddr,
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
        let detected = || node_address::own_address(config.server.as_ref()).ok();
        let found = config.node_ips.first().copied().or_else(detected);
        let address = found.unwrap_or_else(fallback_address::choose);
        let supervisor =
            SocketAddr::new(config.advertise.unwrap_or(address), config.advertise_port).to_string();
        Ok(ServerIdentity { node, address, is_fallback: found.is_none(), supervisor })
    }

    /// The SANs of this server's certificates.
    pub(super) fn certificate_names(&self, config: &Config) -> Names {
        let mut own =
            vec!["127.0.0.1".to_owned(), "::1".to_owned(), "localhost".to_owned(), self.node.clone()];
        own.push(self.address.to_string());
        own.extend(config.node_ips.iter().chain(&config.external_ips).map(ToString::to_string));
        let mut public: Vec<String> =
            ["kubernetes", "kubernetes.default", "kubernetes.default.svc"].map(str::to_owned).into();
        public.push(format!("kubernetes.default.svc.{}", config.cluster_domain));
        public.extend(api::service_address(config).map(|address| address.to_string()));
        public.extend(config.advertise.iter().map(ToString::to_string));
        public.extend(config.names.iter().cloned());
        Names { own, public }
    }
}
