//! `skiff server`: certificates, tokens, the store, the supervisor, the Kubernetes API with its
//! controllers and scheduler, and the node of one server of a cluster.

mod addons;
mod api;
mod apiserver_args;
mod audit;
mod autonomy;
mod closing;
mod component_ports;
mod components;
pub(crate) mod config;
mod datastore;
pub(crate) mod describe;
pub(crate) mod drill;
mod egress;
mod identity;
mod lifecycle;
mod member;
mod node;
mod open;
pub(crate) mod reset;
pub(crate) mod snapshots;
pub(crate) mod takeover;
mod vip;

use std::process::ExitCode;

use self::config::Config;
use crate::cli::server::SERVER;
use crate::cli::{Request, Settings, help};
use skiff_control_plane::k3s_datastore;
use skiff_telemetry::logging;
use skiff_tls::proxy;

use crate::{USAGE, etcd, process};

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let settings = match Settings::parse_layers(&SERVER, arguments, process::environment()) {
        Ok(Request::Run(settings)) => settings,
        Ok(Request::Help) => {
            print!("{}", help::server());
            return ExitCode::SUCCESS;
        }
        Ok(Request::Version) => {
            print!("{}", etcd::version());
            return ExitCode::SUCCESS;
        }
        Err(problem) => {
            eprintln!("skiff server: {problem}\nSee skiff server --help.");
            return ExitCode::from(USAGE);
        }
    };
    let started = Config::from_settings(&settings).and_then(|config| {
        k3s_datastore::check_data_dir(&config.layout, config.datastore.is_some())?;
        vip::check(&config).map_err(|error| error.to_string())?;
        logging::start(&config.log)?;
        Ok(config)
    });
    match started {
        Ok(config) => {
            let skiff_agent::NodeSettings { cluster, network } = &config.cluster;
            proxy::exempt_cluster(proxy::cluster_entries(
                &cluster.cluster_domain,
                &cluster.cluster_cidr,
                &network.service_cidr,
            ));
            for warning in &config.warnings {
                tracing::warn!("{warning}");
            }
            process::run(SERVER.command, process::Workers::EachCore, lifecycle::run(config))
        }
        Err(problem) => {
            eprintln!("skiff server: {problem}\nSee skiff server --help.");
            ExitCode::FAILURE
        }
    }
}
