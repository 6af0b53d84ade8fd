//! One connection.

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::extract::ConnectInfo;
use futures::TryFutureExt;
use hyper::body::Incoming;
use hyper::header::DATE;
use hyper::service::Service;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use skiff_control_plane::supervisor::ClientCertificate;
use skiff_kine_api::{Direct, PeerIdentity};
use tokio::io::{AsyncRead, AsyncWrite};

use super::authority::Readable;
use super::bind::Socket;
use super::calm::Calm;
use super::gathered::{Gathered, drive};
use super::requests::{Intake, Requests};
use super::{Port, Stop, is_grpc};
use crate::tls;

/// An HTTP/1 client that has not sent its request's head by then is let go.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The first byte of a TLS connection, with which no HTTP request begins.
const TLS_HANDSHAKE: u8 = 0x16;
/// Bytes of replies buffered for one stream.
const SEND_BUFFER: usize = 1 << 20;
/// Windows of a client's stream and connection: room for the largest request
/// without waiting for an update.
const CLIENT_STREAM_WINDOW: u32 = 2 << 20;
const CLIENT_CONNECTION_WINDOW: u32 = 4 << 20;

/// Settings of connections.
#[derive(Debug, Clone)]
pub(crate) struct ConnectionOptions {
    /// Most concurrent streams.
    pub(crate) max_concurrent_streams: u32,
    /// Time between pings to a silent client; zero for none.
    pub(crate) keepalive_interval: Duration,
    /// Time a client has to answer one.
    pub(crate) keepalive_timeout: Duration,
    /// Shortest time a client must leave between two pings; `None` for any.
    pub(crate) min_ping_interval: Option<Duration>,
    /// Flow-control window of a stream, in bytes.
    pub(crate) stream_window: u32,
    /// Flow-control window of a connection, in bytes.
    pub(crate) connection_window: u32,
    /// Run requests in the task that reads them: for ports where none computes for long.
    pub(crate) inline: bool,
}

impl ConnectionOptions {
    /// Settings of a client port.
    pub(crate) fn for_clients(listen: &crate::config::Listen) -> ConnectionOptions {
        ConnectionOptions {
            max_concurrent_streams: listen.max_concurrent_streams,
            keepalive_interval: listen.keepalive_interval,
            keepalive_timeout: listen.keepalive_timeout,
            min_ping_interval: Some(listen.min_ping_interval),
            stream_window: CLIENT_STREAM_WINDOW,
            connection_window: CLIENT_CONNECTION_WINDOW,
            inline: true,
        }
    }

    /// Settings of the ports of `skiff kine`, which has no flags for them:
    /// etcd's defaults.
    pub(crate) fn for_kine() -> ConnectionOptions {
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
    pub(crate) fn for_supervisor() -> ConnectionOptions {
        ConnectionOptions {
            max_concurrent_streams: 256,
            min_ping_interval: None,
            inline: false,
            ..ConnectionOptions::for_kine()
        }
    }

    /// Settings of a peer port.
    pub(crate) fn for_peers() -> ConnectionOptions {
        ConnectionOptions {
            max_concurrent_streams: 1024,
            keepalive_interval: Duration::from_secs(5),
            keepalive_timeout: Duration::from_secs(5),
            min_ping_interval: None, // our own transport pings as it should
            stream_window: skiff_raft::transport::SERVER_STREAM_WINDOW,
            connection_window: skiff_raft::transport::SERVER_CONNECTION_WINDOW,
            inline: true,
        }
    }
}

/// Serves a connection until it ends, or until requests under way have ended
/// after the word to stop.
pub(super) async fn run(socket: Socket, mut port: Port, other: Option<Port>, mut stop: Stop) {
    if let Some(other) = other {
        let first = tokio::select! {
            () = stop.wait() => return,
            first = tokio::time::timeout(HEAD_TIMEOUT, socket.peek()) => first,
        };
        let Ok(Ok(Some(first))) = first else { return };
        if (first == TLS_HANDSHAKE) == other.tls.is_some() {
            port = other;
        }
    }
    match (socket, port.tls.clone()) {
        (Socket::Tcp(stream), None) => {
            let remote = stream.peer_addr().ok();
            serve(stream, remote, Shown::default(), port, stop).await;
        }
        (Socket::Unix(stream), None) => serve(stream, None, Shown::default(), port, stop).await,
        (Socket::Tcp(stream), Some(tls)) => {
            let remote = stream.peer_addr().ok();
            handshake(stream, remote, &tls, port, stop).await;
        }
        (Socket::Unix(stream), Some(tls)) => handshake(stream, None, &tls, port, stop).await,
    }
}

/// What the client has shown of itself.
#[derive(Default)]
struct Shown {
    identity: PeerIdentity,
    certificate: Option<ClientCertificate>,
}

async fn handshake<S>(stream: S, remote: Option<SocketAddr>, tls: &tls::ServerTls, port: Port, mut stop: Stop)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let accepted = tokio::select! {
        () = stop.wait() => return,
        accepted = tls::accept(tls, stream, remote.map(|address| address.ip())) => accepted,
    };
    match accepted {
        Ok(accepted) => {
            let shown = Shown {
                identity: PeerIdentity { common_name: accepted.common_name },
                certificate: accepted.certificate.filter(|_| port.certificates).map(ClientCertificate),
            };
            serve(accepted.stream, remote, shown, port, stop).await;
        }
        Err(error) => {
            let remote = remote.map_or_else(|| "local".to_owned(), |address| address.to_string());
            tracing::warn!(remote_addr = remote, %error, "rejected connection on {} endpoint", port.name);
        }
    }
}

async fn serve<S>(stream: S, remote: Option<SocketAddr>, shown: Shown, port: Port, mut stop: Stop)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service =
        Entrance { router: TowerToHyperService::new(port.router), direct: port.direct, remote, shown };
    let mut requests = Requests::default();
    let builder = builder(&port.options, if port.options.inline { requests.intake() } else { Intake::Tasks });
    let stream = Gathered::new(Readable::new(Calm::new(stream, port.options.min_ping_interval)));
    // With upgrades: the gateway speaks WebSocket too.
    let connection = builder
        .serve_connection_with_upgrades::<_, _, axum::body::Body>(TokioIo::new(stream.clone()), service);
    tokio::pin!(connection);
    let result = tokio::select! {
        result = requests.beside(drive(connection.as_mut(), &stream)) => result,
        () = stop.wait() => {
            connection.as_mut().graceful_shutdown();
            requests.beside(drive(connection.as_mut(), &stream)).await
        }
    };
    if let Err(error) = result {
        // Clients come and go; that is worth a word only to who asks.
        tracing::debug!(%error, port = port.name, "a connection ended early");
    }
}

/// Tells every request where it comes from, and sends it on its way.
struct Entrance {
    router: TowerToHyperService<Router>,
    direct: Option<Direct>,
    remote: Option<SocketAddr>,
    shown: Shown,
}

type Answer = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

impl Service<Request<Incoming>> for Entrance {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn call(&self, mut request: Request<Incoming>) -> Answer {
        let extensions = request.extensions_mut();
        if self.shown.identity.common_name.is_some() {
            extensions.insert(self.shown.identity.clone());
        }
        if let Some(certificate) = &self.shown.certificate {
            extensions.insert(certificate.clone());
        }
        if let Some(direct) = &self.direct
            && Direct::serves(request.uri().path())
            && is_grpc(&request)
        {
            return direct.call(request.map(Body::new), self.remote);
        }
        if let Some(remote) = self.remote {
            request.extensions_mut().insert(ConnectInfo(remote));
        }
        match is_grpc(&request) {
            true => Box::pin(self.router.call(request)),
            false => Box::pin(self.router.call(request).map_ok(dated)),
        }
    }
}

/// As RFC 9110, 6.6.1 asks. Servers of gRPC send no date, and its clients would only have to decode it.
fn dated(mut response: Response<Body>) -> Response<Body> {
    if let Ok(now) = httpdate::fmt_http_date(SystemTime::now()).try_into() {
        response.headers_mut().entry(DATE).or_insert(now);
    }
    response
}

fn builder(options: &ConnectionOptions, intake: Intake) -> auto::Builder<Intake> {
    let mut builder = auto::Builder::new(intake);
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    let keepalive = Some(options.keepalive_interval).filter(|interval| !interval.is_zero());
    builder
        .http2()
        // `Entrance` dates what is no gRPC.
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
