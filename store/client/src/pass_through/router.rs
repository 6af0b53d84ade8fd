//! The router of the pass-through.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::response::Response;
use axum::routing::any;
use tokio::sync::{Semaphore, watch};

use super::pool::Pool;
use super::{Endpoint, Options, forward, web};
use crate::method::is_grpc;
use crate::text;

/// Shared state.
pub(super) struct Passing {
    pub(super) pool: Pool,
    pub(super) options: Arc<Options>,
    pub(super) calls: Arc<Semaphore>,
    pub(super) http: Arc<Semaphore>,
    pub(super) shutdown: watch::Receiver<bool>,
}

/// Proxies the whole API of the etcd at `endpoints`, which may change. Only `/health`, `/livez`,
/// `/readyz` and `/metrics` are served locally.
///
/// Requests that carry an [`axum::extract::ConnectInfo`] of a socket address are
/// passed on with it as `x-forwarded-for`. `shutdown` turns true when the
/// server stops: streams then end with "etcdserver: server stopped". Must be
/// called within a tokio runtime that lives as long as the router.
///
/// # Errors
/// There is no endpoint, or one needs TLS and none is configured.
pub fn router(
    endpoints: watch::Receiver<Vec<Endpoint>>,
    options: Options,
    shutdown: watch::Receiver<bool>,
) -> Result<Router, String> {
    check(&endpoints.borrow(), &options)?;
    let options = Arc::new(options);
    let passing = Arc::new(Passing {
        pool: Pool::start(endpoints, options.clone()),
        calls: Arc::new(Semaphore::new(options.max_calls.min(Semaphore::MAX_PERMITS))),
        http: Arc::new(Semaphore::new(options.max_http_connections.min(Semaphore::MAX_PERMITS))),
        options: options.clone(),
        shutdown,
    });
    let mut router = Router::new()
        .route("/health", any(web::health))
        .route("/readyz", any(web::ready))
        .route("/livez", any(web::live));
    if options.serve_metrics {
        router = router.route("/metrics", any(|| async { text::metrics() }));
    }
    Ok(router.fallback(pass).with_state(passing))
}

fn check(endpoints: &[Endpoint], options: &Options) -> Result<(), String> {
    if endpoints.is_empty() {
        return Err("no etcd endpoint is configured".to_owned());
    }
    match endpoints.iter().find(|endpoint| endpoint.uses_tls() && options.tls.is_none()) {
        Some(endpoint) => Err(format!("endpoint {endpoint} uses TLS, but no TLS is configured for it")),
        None => Ok(()),
    }
}

async fn pass(State(passing): State<Arc<Passing>>, request: Request) -> Response {
    if is_grpc(request.headers()) {
        forward::call(&passing, request).await
    } else {
        web::pass(&passing, request).await
    }
}
