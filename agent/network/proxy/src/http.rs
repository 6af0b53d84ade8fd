//! The plain HTTP server of the health and metrics ports.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use socket2::{Domain, Socket, Type};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

/// Open connections of one port; more wait in the backlog.
const MAX_CONNECTIONS: usize = 128;
/// How long a connection may take for its one request.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of a request's head.
const MAX_HEAD: usize = 16 << 10;
/// Keeps a process that is out of file descriptors from spinning.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

pub(crate) type Response = hyper::Response<Full<Bytes>>;
/// Answers a path that was asked for at a local address.
pub(crate) type Handler = Arc<dyn Fn(&str, IpAddr) -> Response + Send + Sync>;

pub(crate) fn response(status: StatusCode, content_type: &'static str, body: String) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}

pub(crate) fn text(status: StatusCode, body: &str) -> Response {
    response(status, "text/plain; charset=utf-8", body.to_owned())
}

/// Listens. As in Go, an unspecified address stands for both families.
pub(crate) fn listen(mut address: SocketAddr) -> io::Result<TcpListener> {
    let open = |address| Socket::new(Domain::for_address(address), Type::STREAM, None);
    let socket = if address.ip().is_unspecified() {
        address.set_ip(Ipv6Addr::UNSPECIFIED.into());
        open(address).and_then(|socket| socket.set_only_v6(false).map(|()| socket)).or_else(|_| {
            address.set_ip(Ipv4Addr::UNSPECIFIED.into());
            open(address)
        })?
    } else {
        open(address)?
    };
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(MAX_CONNECTIONS as i32)?;
    TcpListener::from_std(socket.into())
}

/// Serves until it is dropped. Connections to a local address that `admits` refuses are closed.
pub(crate) async fn serve(listener: TcpListener, admits: impl Fn(IpAddr) -> bool, handler: Handler) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= MAX_CONNECTIONS {
            connections.join_next().await;
        }
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        let local = stream.local_addr().map(|address| address.ip().to_canonical());
        let Some(local) = local.ok().filter(|ip| admits(*ip)) else { continue };
        let handler = handler.clone();
        let service = service_fn(move |request: Request<_>| {
            std::future::ready(Ok::<_, Infallible>(handler(request.uri().path(), local)))
        });
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).half_close(true).max_buf_size(MAX_HEAD);
        connections
            .spawn(tokio::time::timeout(TIMEOUT, builder.serve_connection(TokioIo::new(stream), service)));
    }
}
