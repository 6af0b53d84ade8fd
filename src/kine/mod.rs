//! `skiff kine`: the etcd API on an SQL database, or passed through to an etcd
//! elsewhere, with kine's flags.

mod compaction;
mod config;
mod lifecycle;
mod open;
pub(crate) mod upstream;

use std::process::ExitCode;

pub(crate) use config::pool;
pub(crate) use open::SqlDatastore;

use self::config::Config;
use crate::cli::kine::KINE;
use crate::cli::{Settings, daemon, help};
use crate::process;

/// Runs the command with these arguments.
pub(crate) fn main(arguments: impl Iterator<Item = String>) -> ExitCode {
    let parsed = Settings::parse(&KINE, arguments, process::environment());
    daemon::main(&KINE, help::kine, parsed, |settings| {
        let config = Config::from_settings(settings)?;
        daemon::start_logging(&config.log, &config.warnings)?;
        Ok(process::run(KINE.command, process::Workers::EachCore, lifecycle::run(config)))
    })
}
