//! The start of the commands that run until they are stopped.

use std::process::ExitCode;

use skiff_telemetry::logging::{self, LogOptions};

use super::client::usage_error;
use super::flag::Table;
use super::{Request, Settings, UsageError};
use crate::etcd;

/// Prints the help, the version or a usage error, or else calls `run`, whose error is one of the configuration.
pub(crate) fn main(
    table: &Table,
    help: fn() -> String,
    parsed: Result<Request, UsageError>,
    run: impl FnOnce(&Settings) -> Result<ExitCode, String>,
) -> ExitCode {
    match parsed {
        Ok(Request::Run(settings)) => run(&settings).unwrap_or_else(|problem| {
            eprintln!("{0}: {problem}\nSee {0} --help.", table.command);
            ExitCode::FAILURE
        }),
        Ok(Request::Help) => {
            print!("{}", help());
            ExitCode::SUCCESS
        }
        Ok(Request::Version) => {
            print!("{}", etcd::version());
            ExitCode::SUCCESS
        }
        Err(problem) => usage_error(table, &problem),
    }
}

/// Starts the logger, and logs the warnings that came up before it.
pub(crate) fn start_logging(log: &LogOptions, warnings: &[String]) -> Result<(), String> {
    logging::start(log)?;
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    Ok(())
}
