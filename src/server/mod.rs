//! `skiff server`: certificates, tokens, the store, the supervisor, the Kubernetes API with its
//! controllers and scheduler, and the node of one server of a cluster.

mod addons;
mod agent_dir;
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
pub(crate) mod service;
pub(crate) mod snapshots;
pub(crate) mod takeover;
mod vip;

use std::process::ExitCode;

use skiff_control_plane::k3s_datastore;
use skiff_tls::proxy;

use self::config::Config;
use self::service::Purpose;
use crate::cli::server::SERVER;
use crate::cli::{Settings, daemon, help};
use crate::process;

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let arguments: Vec<String> = arguments.collect();
    let inherited = match service::inherit(Purpose::Reset, &arguments, ("server", &arguments)) {
        Ok(inherited) => inherited,
        Err(error) => {
            eprintln!("{}: {error}", SERVER.command);
            return ExitCode::FAILURE;
        }
    };
    let parsed = Settings::parse_layers(&SERVER, inherited.arguments, process::environment());
    daemon::main(&SERVER, help::server, parsed, |settings| {
        let config = configure(settings, inherited.has_token)?;
        daemon::start_logging(&config.log, &config.warnings)?;
        Ok(process::run(SERVER.command, process::Workers::EachCore, lifecycle::run(config)))
    })
}

/// Validates the settings of a start, a reset or a drill. `has_token` is true if the user typed a token.
fn configure(settings: &Settings, has_token: bool) -> Result<Config, String> {
    let mut config = Config::from_settings(settings)?;
    config.reset_policy.token_may_be_outdated = !has_token;
    k3s_datastore::check_data_dir(&config.layout, config.datastore.is_some())?;
    vip::check(&config).map_err(|error| error.to_string())?;
    let skiff_agent::NodeSettings { cluster, network } = &config.cluster;
    proxy::exempt_cluster(proxy::cluster_entries(
        &cluster.cluster_domain,
        &cluster.cluster_cidr,
        &network.service_cidr,
    ));
    Ok(config)
}
