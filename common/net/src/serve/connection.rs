//! Serves one connection: TLS handshake, HTTP/1.1 or HTTP/2, graceful shutdown.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use axum::http::Extensions;
use futures::TryFutureExt;
use futures::future::MapOk;
use hyper::body::Incoming;
use hyper::header::{CONNECTION, DATE};
use hyper::service::Service;
use hyper::{Request, Response, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use rustls::pki_types::CertificateDer;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use super::authority::AuthorityRepair;
use super::bind::Socket;
use super::body::NonEmpty;
use super::coalesce::{CoalescingWriter, drive};
use super::keepalive::KeepaliveEnforcer;
use super::requests::{RequestExecutor, Requests};
use super::{Port, Stop, is_grpc};
use crate::tls;

/// Timeout for the request headers of an HTTP/1 client.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS connection; no HTTP request starts with it.
const TLS_HANDSHAKE: u8 = 0x16;
/// Response bytes buffered per stream.
const SEND_BUFFER: usize = 1 << 20;
/// Flow-control windows of client ports: the largest request fits without a WINDOW_UPDATE.
const CLIENT_STREAM_WINDOW: u32 = 2 << 20;
const CLIENT_CONNECTION_WINDOW: u32 = 4 << 20;

/// The future of a response.
pub type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// Handles the most frequent gRPC calls of a port without going through its router.
pub trait FastPath: Send + Sync {
    /// Whether gRPC calls to `path` are handled here.
    fn serves(&self, path: &str) -> bool;

    /// Handles a call from `remote`.
    fn call(&self, request: Request<Body>, remote: Option<SocketAddr>) -> ResponseFuture;
}

/// The verified certificate of a TLS client.
#[derive(Debug, Clone)]
pub struct ClientIdentity {
    /// The common name of the certificate's subject.
    pub common_name: Option<String>,
    /// The leaf certificate.
    pub certificate: CertificateDer<'static>,
}

/// Settings of connections.
#[derive(Debug, Clone)]
pub struct ConnectionOptions {
    /// Maximum number of concurrent streams.
    pub max_concurrent_streams: u32,
    /// Interval of keepalive pings to an idle client; zero disables them.
    pub keepalive_interval: Duration,
    /// Timeout of a keepalive ping.
    pub keepalive_timeout: Duration,
    /// Minimum interval between a client's pings; `None` for no limit.
    pub min_ping_interval: Option<Duration>,
    /// Flow-control window of a stream, in bytes.
    pub stream_window: u32,
    /// Flow-control window of a connection, in bytes.
    pub connection_window: u32,
    /// Run requests in the connection's task. Only for ports without CPU-heavy handlers.
    pub inline: bool,
}

impl ConnectionOptions {
    /// Settings of the ports of `skiff kine`, which has no flags for them:
    /// etcd's defaults.
    pub fn for_kine() -> ConnectionOptions {
        ConnectionOptions {
            max_concurrent_streams: u32::MAX,
            keepalive_interval: Duration::from_secs(2 * 60 * 60),
            keepalive_timeout: Duration::from_secs(20),
            min_ping_interval: Some(Duration::from_secs(5)),
            stream_window: CLIENT_STREAM_WINDOW,
            connection_window: CLIENT_CONNECTION_WINDOW,
            inline: true,
        }
    }

    /// Settings of a supervisor's port.
    pub fn for_supervisor() -> ConnectionOptions {
        ConnectionOptions {
            max_concurrent_streams: 256,
            min_ping_interval: None,
            inline: false,
            ..ConnectionOptions::for_kine()
        }
    }
}

/// Serves a connection until it closes, or until its in-flight requests finish after `stop`.
pub(super) async fn run(socket: Socket, mut port: Port, other: Option<Port>, mut stop: Stop) {
    if let Some(other) = other {
        let first = tokio::select! {
            () = stop.wait() => return,
            first = tokio::time::timeout(HEADER_TIMEOUT, socket.peek()) => first,
        };
        let Ok(Ok(Some(first))) = first else { return };
        if (first == TLS_HANDSHAKE) == other.tls.is_some() {
            port = other;
        }
    }
    match (socket, port.tls.clone()) {
        (Socket::Tcp(stream), None) => {
            let remote = stream.peer_addr().ok();
            serve(stream, remote, None, port, stop).await;
        }
        (Socket::Unix(stream), None) => serve(stream, None, None, port, stop).await,
        (Socket::Tcp(stream), Some(tls)) => {
            let remote = stream.peer_addr().ok();
            handshake(stream, remote, &tls, port, stop).await;
        }
        (Socket::Unix(stream), Some(tls)) => handshake(stream, None, &tls, port, stop).await,
    }
}

async fn handshake<S>(stream: S, remote: Option<SocketAddr>, tls: &tls::ServerTls, port: Port, mut stop: Stop)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let accepted = tokio::select! {
        () = stop.wait() => return,
        accepted = tls::accept_with_signer(tls, stream, remote.map(|address| address.ip())) => accepted,
    };
    match accepted {
        Ok((accepted, signer)) => {
            let common_name = accepted.common_name;
            let client = accepted.certificate.map(|certificate| ClientIdentity { common_name, certificate });
            let client = match signer {
                tls::Signer::Clients => client.map(Peer::Client),
                tls::Signer::FrontProxies(proxy) => Some(Peer::FrontProxy(proxy)),
                tls::Signer::Untrusted => Some(Peer::Untrusted),
            };
            serve(accepted.stream, remote, client, port, stop).await;
        }
        Err(error) => {
            let remote = remote.map_or_else(|| "local".to_owned(), |address| address.to_string());
            tracing::warn!(remote_addr = remote, %error, "rejected connection on {} endpoint", port.name);
        }
    }
}

/// The holder of a certificate.
enum Peer {
    Client(ClientIdentity),
    FrontProxy(tls::FrontProxyCertificate),
    Untrusted,
}

async fn serve<S>(stream: S, remote: Option<SocketAddr>, client: Option<Peer>, port: Port, mut stop: Stop)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let go_away = Arc::new(Notify::new());
    let service = Dispatcher {
        go_away: go_away.clone(),
        router: TowerToHyperService::new(port.router),
        direct: port.direct,
        remote,
        client,
        identify: port.identify,
    };
    let mut requests = Requests::default();
    let builder = builder(
        &port.options,
        if port.options.inline { requests.executor() } else { RequestExecutor::Tasks },
    );
    let stream = CoalescingWriter::new(AuthorityRepair::new(KeepaliveEnforcer::new(
        stream,
        port.options.min_ping_interval,
    )));
    // With upgrades, for the gateway's WebSockets.
    let connection =
        builder.serve_connection_with_upgrades::<_, _, NonEmpty>(TokioIo::new(stream.clone()), service);
    tokio::pin!(connection);
    let closing = async {
        tokio::select! {
            () = stop.wait() => {}
            () = go_away.notified() => {}
        }
    };
    let result = tokio::select! {
        result = requests.run_with(drive(connection.as_mut(), &stream)) => result,
        () = closing => {
            connection.as_mut().graceful_shutdown();
            requests.run_with(drive(connection.as_mut(), &stream)).await
        }
    };
    if let Err(error) = result {
        // Clients disconnect routinely, so this is logged at debug level only.
        tracing::debug!(%error, port = port.name, "connection closed with an error");
    }
}

/// Adds the client's address and identity to each request, and passes it to the fast path or the router.
struct Dispatcher {
    /// Starts a graceful shutdown of the connection.
    go_away: Arc<Notify>,
    router: TowerToHyperService<Router>,
    direct: Option<Arc<dyn FastPath>>,
    remote: Option<SocketAddr>,
    client: Option<Peer>,
    identify: fn(&ClientIdentity, &mut Extensions),
}

impl Service<Request<Incoming>> for Dispatcher {
    type Response = Response<NonEmpty>;
    type Error = Infallible;
    type Future = MapOk<ResponseFuture, fn(Response<Body>) -> Response<NonEmpty>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let without_empty_chunks: fn(Response<Body>) -> Response<NonEmpty> =
            |response| response.map(NonEmpty);
        self.dispatch(request).map_ok(without_empty_chunks)
    }
}

impl Dispatcher {
    fn dispatch(&self, mut request: Request<Incoming>) -> ResponseFuture {
        match &self.client {
            Some(Peer::Client(client)) => (self.identify)(client, request.extensions_mut()),
            Some(Peer::FrontProxy(proxy)) => drop(request.extensions_mut().insert(proxy.clone())),
            Some(Peer::Untrusted) => drop(request.extensions_mut().insert(tls::UntrustedCertificate)),
            None => {}
        }
        if let Some(direct) = &self.direct
            && direct.serves(request.uri().path())
            && is_grpc(&request)
        {
            return direct.call(request.map(Body::new), self.remote);
        }
        if let Some(remote) = self.remote {
            request.extensions_mut().insert(ConnectInfo(remote));
        }
        if is_grpc(&request) {
            return Box::pin(self.router.call(request));
        }
        let go_away = (request.version() == Version::HTTP_2).then(|| self.go_away.clone());
        Box::pin(self.router.call(request).map_ok(move |mut response: Response<Body>| {
            // As in Go's server, `Connection: close` becomes GOAWAY on HTTP/2.
            if let Some(go_away) = go_away
                && response.headers_mut().remove(CONNECTION).is_some_and(|value| value == "close")
            {
                go_away.notify_one();
            }
            with_date(response)
        }))
    }
}

/// Adds the `Date` header (RFC 9110, 6.6.1). gRPC responses omit it, as with other gRPC servers.
fn with_date(mut response: Response<Body>) -> Response<Body> {
    if let Ok(now) = httpdate::fmt_http_date(SystemTime::now()).try_into() {
        response.headers_mut().entry(DATE).or_insert(now);
    }
    response
}

fn builder(options: &ConnectionOptions, executor: RequestExecutor) -> auto::Builder<RequestExecutor> {
    let mut builder = auto::Builder::new(executor);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    let keepalive = Some(options.keepalive_interval).filter(|interval| !interval.is_zero());
    builder
        .http2()
        // `Dispatcher` adds it to responses other than gRPC.
        .auto_date_header(false)
        .timer(TokioTimer::new())
        .max_concurrent_streams(options.max_concurrent_streams)
        .initial_stream_window_size(options.stream_window)
        .initial_connection_window_size(options.connection_window)
        .max_send_buf_size(SEND_BUFFER)
        .keep_alive_interval(keepalive)
        .keep_alive_timeout(options.keepalive_timeout);
    builder
}
