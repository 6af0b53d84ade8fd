//! `skiff agent`: joins a cluster, keeps the node connected to every server, and runs its pods.
//! [`node_options`] reads the flags of a server's own node too.

mod config;
mod lifecycle;
mod node_flags;
mod redacted;

use std::process::ExitCode;

use self::config::Config;
pub(crate) use self::node_flags::{NODE_DIR, node_options};
use crate::cli::agent::AGENT;
use crate::cli::{Settings, daemon, help};
use crate::process;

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
