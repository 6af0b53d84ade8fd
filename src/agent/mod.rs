//! `skiff agent`: joins a cluster, keeps the node connected to every server, and runs its pods.
//! [`connection`] and [`node`] are those of a server's own node too.

mod config;
pub(crate) mod connection;
mod lifecycle;
pub(crate) mod node;

use std::process::ExitCode;

use self::config::Config;
use crate::cli::agent::AGENT;
use crate::cli::{Settings, daemon, help};
use crate::process;

/// The node's password, below [`node::Options::node_dir`].
pub(crate) const PASSWORD_FILE: &str = "password";
/// The saved server list, under the agent's directory.
pub(crate) const SERVERS_FILE: &str = "etc/skiff-agent-load-balancer.json";
/// A file in the agent's directory while that is a server's own, and not that of a `skiff agent`.
pub(crate) const EMBEDDED_MARK: &str = "embedded";

/// Validates settings as a start does.
pub(crate) fn check_settings(settings: &Settings) -> Result<(), String> {
    Config::from_settings(settings).map(drop)
}

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let parsed = Settings::parse_layers(&AGENT, arguments, process::environment());
    daemon::main(&AGENT, help::agent, parsed, |settings| {
        let config = Config::from_settings(settings)?;
        daemon::start_logging(&config.log, &config.warnings)?;
        Ok(process::run(AGENT.command, process::Workers::Two, lifecycle::run(config)))
    })
}
