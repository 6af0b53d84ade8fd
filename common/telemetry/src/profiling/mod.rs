//! `--enable-pprof`: profiles of the process under `/debug/pprof/`, in the
//! format and at the paths of Go's, so that `go tool pprof` reads them.
//!
//! A CPU profile samples the stack 100 times per second of CPU time. Only one runs at a time, for at most
//! `MAX_SECONDS`.
//!
//! With `--enable-pprof` the allocator samples the heap from startup on; without it, not at all.
//!
//! Not implemented: delta heap profiles (`seconds`), and Go's goroutine, block, mutex and trace profiles.

mod cpu;
mod dump;
mod encode;
mod heap;

use std::sync::LazyLock;
use std::time::Duration;

use axum::Router;
use axum::extract::Query;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use tokio::sync::Semaphore;

use heap::DefaultSample;

/// Default duration of a CPU profile, as in Go.
const DEFAULT_SECONDS: u64 = 30;
/// Longer durations are capped at this.
const MAX_SECONDS: u64 = 300;

/// One profile at a time: there is one timer for all.
static CPU_PROFILER: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(1));

const INDEX: &str = "\
<html><head><title>/debug/pprof/</title></head><body>
/debug/pprof/<br>
<p>Types of profiles available:</p>
<table>
<tr><td><a href='allocs'>allocs</a></td><td>a sample of all allocations since startup</td></tr>
<tr><td><a href='cmdline'>cmdline</a></td><td>the command line of this process</td></tr>
<tr><td><a href='heap'>heap</a></td><td>a sample of live allocations</td></tr>
<tr><td><a href='profile?seconds=30'>profile</a></td><td>CPU profile, for <code>go tool pprof</code>; set its \
                 duration with the seconds parameter</td></tr>
</table>
</body></html>
";

/// Starts heap sampling.
pub fn start() {
    heap::start();
}

/// The `/debug/pprof` routes.
pub fn routes() -> Router {
    Router::new()
        .route("/debug/pprof", get(|| async { Redirect::permanent("/debug/pprof/") }))
        .route("/debug/pprof/", get(|| async { Html(INDEX) }))
        .route("/debug/pprof/cmdline", get(command_line))
        .route("/debug/pprof/profile", get(profile))
        .route("/debug/pprof/heap", get(|query| memory(query, "heap", DefaultSample::InUse)))
        .route("/debug/pprof/allocs", get(|query| memory(query, "allocs", DefaultSample::Allocated)))
}

async fn command_line() -> String {
    std::env::args_os().map(|argument| argument.to_string_lossy().into_owned()).collect::<Vec<_>>().join("\0")
}

async fn memory(
    Query(query): Query<Vec<(String, String)>>,
    name: &str,
    default_sample: DefaultSample,
) -> Response {
    if query.iter().any(|(parameter, _)| parameter == "seconds") {
        let text = "delta heap profiles are not supported: take two profiles and use \
                    go tool pprof -base\n";
        return (StatusCode::BAD_REQUEST, text).into_response();
    }
    // Symbolization is slow.
    match tokio::task::spawn_blocking(move || heap::profile(default_sample)).await {
        Ok(Ok(bytes)) => attachment(name, bytes),
        Ok(Err(problem)) => {
            tracing::warn!(problem, "failed to create a heap profile");
            (StatusCode::NOT_IMPLEMENTED, format!("heap profile unavailable: {problem}\n")).into_response()
        }
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response(),
    }
}

fn attachment(name: &str, bytes: Vec<u8>) -> Response {
    let headers = [
        (CONTENT_TYPE, "application/octet-stream".to_owned()),
        (CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ];
    (headers, bytes).into_response()
}

async fn profile(Query(query): Query<Vec<(String, String)>>) -> Response {
    let seconds = match query.iter().find(|(name, _)| name == "seconds").map(|(_, text)| text.parse::<u64>())
    {
        None => DEFAULT_SECONDS,
        Some(Ok(seconds)) if seconds > 0 => seconds.min(MAX_SECONDS),
        Some(_) => return (StatusCode::BAD_REQUEST, "seconds must be a positive integer\n").into_response(),
    };
    let Ok(_turn) = CPU_PROFILER.try_acquire() else {
        let text = "Could not enable CPU profiling: cpu profiling already in use\n";
        return (StatusCode::INTERNAL_SERVER_ERROR, text).into_response();
    };
    match cpu::profile(Duration::from_secs(seconds)).await {
        Ok(bytes) => attachment("profile", bytes),
        Err(problem) => {
            tracing::warn!(problem, "failed to create a CPU profile");
            (StatusCode::INTERNAL_SERVER_ERROR, format!("Could not enable CPU profiling: {problem}\n"))
                .into_response()
        }
    }
}
