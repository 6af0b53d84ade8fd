//! Runs a command on the async runtime and turns its result into an exit code.

use std::process::ExitCode;

pub(crate) use skiff_net::process::*;
use skiff_telemetry::process_metrics;

use crate::allocator;

/// The environment, without variables that are not UTF-8: those cannot be our settings.
pub(crate) fn environment() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
}

/// Runs a tool to completion, and prints its error.
pub(crate) fn run_tool(command: &str, work: impl Future<Output = Result<(), String>>) -> ExitCode {
    let result = build_runtime(Workers::EachCore)
        .map_err(|error| format!("failed to start the runtime: {error}"))
        .and_then(|runtime| {
            let result = runtime.block_on(work);
            shutdown_runtime(runtime);
            result
        });
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("{command}: {problem}");
            ExitCode::FAILURE
        }
    }
}

/// Runs a server to completion, and logs and prints its error.
pub(crate) fn run(
    command: &str,
    workers: Workers,
    work: impl Future<Output = Result<(), String>>,
) -> ExitCode {
    if let Err(error) = process_metrics::export() {
        tracing::warn!(%error, "failed to export process metrics");
    }
    if let Err(error) = allocator::purge_in_background() {
        tracing::warn!(%error, "failed to start jemalloc's background thread; freed memory may stay resident");
    }
    if let Err(error) = allocator::purge_under_pressure() {
        tracing::warn!(%error, "failed to start the thread that returns freed memory under pressure");
    }
    skiff_apiserver::set_allocator_purge(allocator::purge_eagerly);
    let runtime = match build_runtime(workers) {
        Ok(runtime) => runtime,
        Err(error) => {
            tracing::error!(%error, "failed to start the runtime");
            return ExitCode::FAILURE;
        }
    };
    let result = runtime.block_on(work);
    shutdown_runtime(runtime);
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            // Once to the log, and once in plain text for the terminal.
            tracing::error!(problem, "exiting with an error");
            eprintln!("{command}: {problem}");
            ExitCode::FAILURE
        }
    }
}
