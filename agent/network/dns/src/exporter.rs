//! Serves `/metrics` over HTTP, to the DNS's clients and to nodes. CoreDNS: `plugin/metrics`.

use std::convert::Infallible;
use std::future::ready;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};

use crate::limit::Limit;
use crate::resolver::Resolver;
use crate::{METRICS_PORT, sockets};

/// At each address; further ones are closed.
const MAX_CONNECTIONS: usize = 32;
const MAX_CONNECTIONS_PER_CLIENT: usize = 4;
/// After each connection that is served, so that scrapes take little time from the queries on this thread.
const PAUSE: Duration = Duration::from_millis(50);
/// For the one request of a connection.
const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_HEAD_BYTES: usize = 16 << 10;
const BIND_INTERVAL: Duration = Duration::from_secs(1);
/// The process that this one replaces has released the port by this attempt.
const QUIET_ATTEMPTS: u64 = 15;

/// Listens at an address as soon as its port is free.
pub(crate) async fn run(resolver: Arc<Resolver>, address: IpAddr) -> Infallible {
    let (address, mut attempts) = (SocketAddr::new(address, METRICS_PORT), 0);
    loop {
        attempts += 1;
        match sockets::listen(address).and_then(TcpListener::from_std) {
            Ok(listener) => return serve(resolver, listener).await,
            Err(error) if attempts == QUIET_ATTEMPTS => {
                tracing::warn!(%address, %error, "cluster DNS: cannot serve metrics; retrying");
            }
            Err(_) => {}
        }
        sleep(BIND_INTERVAL).await;
    }
}

async fn serve(resolver: Arc<Resolver>, listener: TcpListener) -> Infallible {
    let connections = Limit::new(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_CLIENT, 0);
    loop {
        if let Ok((stream, client)) = listener.accept().await {
            let client = Some(client.ip()).filter(|client| is_allowed(&resolver, *client));
            let Some(permit) = client.and_then(|client| connections.acquire(client)) else { continue };
            let service = service_fn(|request: Request<Incoming>| {
                ready(Ok::<_, Infallible>(respond(request.uri().path())))
            });
            let mut builder = http1::Builder::new();
            builder.keep_alive(false).half_close(true).max_buf_size(MAX_HEAD_BYTES);
            let served = timeout(TIMEOUT, builder.serve_connection(TokioIo::new(stream), service));
            tokio::spawn(served.map(move |_| drop(permit)));
        }
        sleep(PAUSE).await;
    }
}

/// A pod of another node comes from that node's address.
pub(crate) fn is_allowed(resolver: &Resolver, client: IpAddr) -> bool {
    resolver.is_client(client) || resolver.state.read().records.nodes_at(client).next().is_some()
}

fn respond(path: &str) -> Response<String> {
    let (status, body) = match path {
        "/metrics" => (
            StatusCode::OK,
            skiff_metrics::render(|name| name.starts_with("coredns_") || name.starts_with("process_")),
        ),
        _ => (StatusCode::NOT_FOUND, "404 page not found\n".to_owned()),
    };
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(prometheus::TEXT_FORMAT));
    response
}
