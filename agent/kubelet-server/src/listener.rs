//! Accepts connections, and bounds their number and what they may cost before a request is authorized.
//!
//! Upstream: `ListenAndServeKubeletServer`.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustix::net::sockopt;
use rustls::pki_types::CertificateDer;
use rustls::server::ResolvesServerCert;
use rustls::{CipherSuite, SupportedProtocolVersion};
use skiff_kube::zpages::ZPages;
use skiff_local_path::Volumes;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::request::Request;
use crate::response::Response;
use crate::routes::Server;
use crate::{Host, Options, tls};

/// With more connections than this, streams included, new ones wait in the kernel's queue.
const MAX_CONNECTIONS: usize = 4096;
/// Of more connections than this without an authorized request, the oldest is closed: those who only hold
/// connections open cannot keep the API server out.
const MAX_UNAUTHORIZED: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// For the headers of a request, and so for a connection's idle time too: upstream's `IdleTimeout`.
const HEADER_TIMEOUT: Duration = Duration::from_secs(90);
/// The largest request line with its headers, and the most that is buffered of a response.
const MAX_BUFFER: usize = 256 << 10;
/// After this long a silent peer is probed, so that the streams of one that has vanished end.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// The pause after a failed accept, such as for lack of file descriptors.
pub(crate) const ACCEPT_PAUSE: Duration = Duration::from_millis(250);

/// The TLS settings, timeouts and optional routes of the port.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Transport {
    /// The versions of TLS that are spoken; at least one.
    pub tls_versions: Vec<&'static SupportedProtocolVersion>,
    /// The cipher suites of TLS 1.2; empty for all.
    pub tls12_cipher_suites: Vec<CipherSuite>,
    /// How long a stream may be silent: upstream's `streamingConnectionIdleTimeout`.
    pub streaming_idle_timeout: Duration,
    /// Whether `/logs/?query=` is served: upstream's `enableSystemLogQuery`.
    pub system_log_query: bool,
    /// What `/statusz` and `/flagz` show, if they are served.
    pub zpages: Option<ZPages>,
}

impl Default for Transport {
    fn default() -> Self {
        Transport {
            tls_versions: rustls::DEFAULT_VERSIONS.to_vec(),
            tls12_cipher_suites: Vec::new(),
            streaming_idle_timeout: Duration::from_secs(4 * 3600),
            system_log_query: false,
            zpages: None,
        }
    }
}

/// What the requests of one connection share.
pub(crate) struct Connection {
    /// The client's certificate chain, not yet verified.
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    /// Set by the first request that is authorized.
    pub(crate) authorized: Arc<AtomicBool>,
    /// What goes on with the connection after a 101.
    pub(crate) upgraded: Mutex<Option<BoxFuture<'static, ()>>>,
    /// How long it may be silent then.
    pub(crate) idle_timeout: Duration,
}

/// Answers the requests of the port.
pub(crate) trait Handler: Send + Sync {
    fn handle<'a>(&'a self, request: Request, connection: &'a Connection) -> BoxFuture<'a, Response>;
}

impl Handler for Server {
    fn handle<'a>(&'a self, request: Request, connection: &'a Connection) -> BoxFuture<'a, Response> {
        Box::pin(Server::handle(self, request, connection))
    }
}

/// Serves until it is dropped, which ends every connection and stream.
pub fn serve(listener: TcpListener, options: Options, host: Arc<dyn Host>) -> BoxFuture<'static, ()> {
    serve_with(listener, options, Transport::default(), host)
}

/// As [`serve`], with other than the default transport settings.
pub fn serve_with(
    listener: TcpListener,
    options: Options,
    transport: Transport,
    host: Arc<dyn Host>,
) -> BoxFuture<'static, ()> {
    // Boxed, or all routes would be compiled in the crate that awaits it.
    Box::pin(accept(listener, options, transport, host, None))
}

/// As [`serve_with`], and with the route at which the local-path provisioner manages `volumes`.
pub fn serve_with_local_path(
    listener: TcpListener,
    options: Options,
    transport: Transport,
    host: Arc<dyn Host>,
    volumes: Arc<Volumes>,
) -> BoxFuture<'static, ()> {
    Box::pin(accept(listener, options, transport, host, Some(volumes)))
}

async fn accept(
    listener: TcpListener,
    options: Options,
    transport: Transport,
    host: Arc<dyn Host>,
    local_path: Option<Arc<Volumes>>,
) {
    let certificate = options.certificate.clone();
    let server = Arc::new(Server::new(options, transport.clone(), host, local_path));
    accept_for(listener, certificate, transport, server).await;
}

pub(crate) async fn accept_for(
    listener: TcpListener,
    certificate: Arc<dyn ResolvesServerCert>,
    transport: Transport,
    server: Arc<dyn Handler>,
) {
    let acceptor = TlsAcceptor::from(tls::config(certificate, &transport));
    let mut connections = JoinSet::new();
    let mut unauthorized = VecDeque::<(AbortHandle, Arc<AtomicBool>)>::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => accepted,
            Some(_) = connections.join_next() => continue,
        };
        let (socket, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "the kubelet failed to accept a connection");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        unauthorized.retain(|(task, authorized)| !task.is_finished() && !authorized.load(Ordering::Relaxed));
        if unauthorized.len() >= MAX_UNAUTHORIZED
            && let Some((oldest, _)) = unauthorized.pop_front()
        {
            oldest.abort();
        }
        let authorized = Arc::<AtomicBool>::default();
        let served = serve_connection(
            socket,
            acceptor.clone(),
            server.clone(),
            authorized.clone(),
            transport.streaming_idle_timeout,
        );
        let task = connections.spawn(async move {
            if let Err(error) = served.await {
                tracing::debug!(%peer, %error, "a connection to the kubelet failed");
            }
        });
        unauthorized.push_back((task, authorized));
    }
}

async fn serve_connection(
    socket: TcpStream,
    acceptor: TlsAcceptor,
    server: Arc<dyn Handler>,
    authorized: Arc<AtomicBool>,
    idle_timeout: Duration,
) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(&socket, true)?;
    sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
    let stream = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(socket)).await??;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let connection =
        Arc::new(Connection { certificates, authorized, upgraded: Mutex::new(None), idle_timeout });
    let shared = connection.clone();
    let service = service_fn(move |request| {
        let (server, connection) = (server.clone(), shared.clone());
        Box::pin(async move { Ok::<_, Infallible>(server.handle(request, &connection).await) })
    });
    http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .max_buf_size(MAX_BUFFER)
        .title_case_headers(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades()
        .await
        .map_err(io::Error::other)?;
    let upgraded = connection.upgraded.lock().take();
    if let Some(upgraded) = upgraded {
        upgraded.await;
    }
    Ok(())
}
