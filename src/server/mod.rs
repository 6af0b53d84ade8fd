//! `skiff server`: certificates, tokens, the store, the supervisor, the Kubernetes API with its
//! controllers and scheduler, and the node of one server of a cluster.

mod addons;
mod api;
mod apiserver_args;
mod audit;
mod autonomy;
mod component_ports;
mod components;
pub(crate) mod config;
mod datastore;
pub(crate) mod describe;
pub(crate) mod drill;
mod egress;
mod identity;
mod lifecycle;
mod lost_commits;
mod member;
mod node;
mod open;
pub(crate) mod reset;
pub(crate) mod snapshots;
pub(crate) mod takeover;
mod vip;

use std::process::ExitCode;

use skiff_control_plane::k3s_datastore;
use skiff_tls::proxy;

use self::config::Config;
use crate::cli::server::SERVER;
use crate::cli::{Settings, daemon, help};
use crate::process;

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let parsed = Settings::parse_layers(&SERVER, arguments, process::environment());
    daemon::main(&SERVER, help::server, parsed, |settings| {
        let config = Config::from_settings(settings)?;
        k3s_datastore::check_data_dir(&config.layout, config.datastore.is_some())?;
        vip::check(&config).map_err(|error| error.to_string())?;
        daemon::start_logging(&config.log, &config.warnings)?;
        let skiff_agent::NodeSettings { cluster, network } = &config.cluster;
        proxy::exempt_cluster(proxy::cluster_entries(
            &cluster.cluster_domain,
            &cluster.cluster_cidr,
            &network.service_cidr,
        ));
        Ok(process::run(SERVER.command, process::Workers::EachCore, lifecycle::run(config)))
    })
}
