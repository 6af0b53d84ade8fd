//! `/healthz` and its checks.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/healthz`.

use std::convert::Infallible;
use std::future::ready;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use skiff_metrics::slis::Slis;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::Host;
use crate::listener::ACCEPT_PAUSE;
use crate::request::{Query, Request, segments};
use crate::response::{HttpError, Result, TEXT, whole};

/// Of the port without TLS, where a connection has one request.
const MAX_CONNECTIONS: usize = 32;
const TIMEOUT: Duration = Duration::from_secs(10);

static SLIS: LazyLock<Slis> = LazyLock::new(Slis::default);

/// Serves `/healthz` alone, without TLS or authentication, until it is dropped: `healthzPort`.
pub async fn serve_healthz(listener: TcpListener, host: Arc<dyn Host>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let Ok((socket, _)) = accepted else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        let host = host.clone();
        let service = service_fn(move |request: Request| {
            ready(Ok::<_, Infallible>(route(&*host, &request).unwrap_or_else(HttpError::into_response)))
        });
        let served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), service);
        connections.spawn(timeout(TIMEOUT, served));
    }
}

fn route(host: &dyn Host, request: &Request) -> Result {
    match segments(request.uri())?.as_slice() {
        [route] if route == "healthz" => all(host, &Query::parse(request.uri())?),
        [route, check] if route == "healthz" => one(host, check),
        _ => Err(HttpError::no_route()),
    }
}

/// `ping` and `log` pass whenever the server answers: logging is synchronous, with no flush to get stuck.
fn checks(host: &dyn Host) -> [(&'static str, std::result::Result<(), String>); 3] {
    let results = [("ping", Ok(())), ("log", Ok(())), ("syncloop", host.health())];
    results.iter().for_each(|(name, result)| SLIS.observe("healthz", name, result.is_ok()));
    results
}

/// `/metrics/slis`, after one more run of the checks.
pub(crate) fn slis(host: &dyn Host) -> String {
    let _ = checks(host);
    SLIS.render()
}

pub(crate) fn all(host: &dyn Host, query: &Query) -> Result {
    let (mut report, mut failed) = (String::new(), false);
    for (name, result) in checks(host) {
        report += &if query.all("exclude").any(|excluded| excluded == name) {
            format!("[+]{name} excluded: ok\n")
        } else if result.is_ok() {
            format!("[+]{name} ok\n")
        } else {
            failed = true;
            format!("[-]{name} failed: reason withheld\n")
        };
    }
    if failed {
        Err(HttpError::internal(report + "healthz check failed\n"))
    } else if query.get("verbose").is_some() {
        Ok(whole(TEXT, report + "healthz check passed\n"))
    } else {
        Ok(whole(TEXT, "ok"))
    }
}

pub(crate) fn one(host: &dyn Host, check: &str) -> Result {
    let (_, result) =
        checks(host).into_iter().find(|(name, _)| *name == check).ok_or_else(HttpError::no_route)?;
    result.map_err(|reason| HttpError::internal(format!("internal server error: {reason}\n")))?;
    Ok(whole(TEXT, "ok"))
}
