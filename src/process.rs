//! Runs a command on the async runtime and turns its result into an exit code.

use std::process::ExitCode;

pub(crate) use skiff_net::process::*;
use skiff_telemetry::process_metrics;

/// The environment. Variables that are no text cannot be settings of ours.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
}

/// Runs the work of a tool to its end, and tells if it failed.
pub(crate) fn run_tool(command: &str, work: impl Future<Output = Result<(), String>>) -> ExitCode {
    let ended = build_runtime(Workers::EachCore)
        .map_err(|error| format!("cannot start threads: {error}"))
        .and_then(|runtime| {
            let ended = runtime.block_on(work);
            shutdown_runtime(runtime);
            ended
        });
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{command}: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Runs the work of a server to its end, and tells if it failed.
pub(crate) fn run(
    command: &str,
    workers: Workers,
    work: impl Future<Output = Result<(), String>>,
) -> ExitCode {
    if let Err(error) = process_metrics::export() {
        tracing::warn!(%error, "cannot export process metrics");
    }
    let runtime = match build_runtime(workers) {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "cannot start threads");
            return ExitCode::FAILURE;
        }
    };
    let ended = runtime.block_on(work);
    shutdown_runtime(runtime);
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            // To the log for machines, and plainly for who sits before it.
            tracing::error!(problem, "ended");
            eprintln!("{command}: {problem}");
            ExitCode::FAILURE
        }
    }
}
