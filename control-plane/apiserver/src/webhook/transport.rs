//! Pooled HTTPS connections to a webhook or an aggregated API: direct, through the nodes of its pods, or through a proxy.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::{HeaderMap, Method, Request, Uri};
use axum::response::Response;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use http_body_util::Full;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connected, Connection as Pooled};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::{CONNECT_TIMEOUT, ReadyEndpoint, error_chain};
use crate::egress::{Connection, Dialer, NodeDialer, handshake};

/// Sends requests.
#[derive(Clone)]
pub(crate) enum Transport {
    Direct(reqwest::Client),
    /// reqwest cannot use external connections.
    Tunnelled(Box<Client<Connector, Full<Bytes>>>),
}

impl std::fmt::Debug for Transport {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

impl Transport {
    /// Without endpoints, it connects to the host of each URL.
    pub(crate) fn tunnelled(
        nodes: Option<Arc<dyn NodeDialer>>,
        direct: Dialer,
        endpoints: &[ReadyEndpoint],
        tls: ClientConfig,
    ) -> Transport {
        let connector = Connector { nodes, direct, endpoints: endpoints.into(), tls: Arc::new(tls) };
        let client = Client::builder(TokioExecutor::new()).pool_timer(TokioTimer::new()).build(connector);
        Transport::Tunnelled(Box::new(client))
    }

    /// # Errors
    /// The causes, in one line.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Response, String> {
        match self {
            Transport::Direct(client) => {
                let response = client.request(method, url).headers(headers).body(body).send().await;
                Ok(axum::http::Response::from(response.map_err(|error| error_chain(&error))?).map(Body::new))
            }
            Transport::Tunnelled(client) => {
                let request = Request::builder().method(method).uri(url).body(Full::new(body));
                let mut request = request.map_err(|error| error_chain(&error))?;
                *request.headers_mut() = headers;
                Ok(client.request(request).await.map_err(|error| error_chain(&error))?.map(Body::new))
            }
        }
    }
}

/// Connects to one of a Service's endpoints.
#[derive(Clone)]
pub(crate) struct Connector {
    nodes: Option<Arc<dyn NodeDialer>>,
    direct: Dialer,
    endpoints: Arc<[ReadyEndpoint]>,
    tls: Arc<ClientConfig>,
}

impl Connector {
    /// Tries the endpoints whose nodes are connected through their tunnels, then all directly: a node allows only
    /// the addresses that it knows as its pods'.
    async fn dial(&self, uri: &Uri) -> io::Result<Connection> {
        if self.endpoints.is_empty() {
            let target = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(443));
            return tokio::time::timeout(CONNECT_TIMEOUT, self.direct.dial(&target)).await?;
        }
        let tunnelled = self.endpoints.iter().filter_map(|endpoint| {
            let nodes = self.nodes.as_ref()?;
            let node = endpoint.node.as_deref().filter(|node| nodes.is_connected(node))?;
            Some((Some((nodes, node)), endpoint.address))
        });
        let direct = self.endpoints.iter().map(|endpoint| (None, endpoint.address));
        let attempts: Vec<_> = tunnelled.chain(direct).collect();
        let share = CONNECT_TIMEOUT / attempts.len().max(1) as u32;
        let mut failures = Vec::new();
        for (node, address) in attempts {
            let attempt = async {
                match node {
                    Some((nodes, node)) => nodes.dial(node, address).await,
                    None => self.direct.dial(&address.to_string()).await,
                }
            };
            match tokio::time::timeout(share, attempt).await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(connection) => return Ok(connection),
                Err(error) => failures.push(format!("dial {address}: {error}")),
            }
        }
        Err(io::Error::other(failures.join("; ")))
    }
}

impl tower_service::Service<Uri> for Connector {
    type Response = Stream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Stream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connector = self.clone();
        async move {
            let name =
                ServerName::try_from(uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned())
                    .map_err(io::Error::other)?;
            let secured = handshake(connector.tls.clone(), name, connector.dial(&uri).await?);
            Ok(Stream(TokioIo::new(tokio::time::timeout(CONNECT_TIMEOUT, secured).await??)))
        }
        .boxed()
    }
}

/// A connection as hyper's pool takes it.
pub(crate) struct Stream(TokioIo<Connection>);

impl Pooled for Stream {
    fn connected(&self) -> Connected {
        Connected::new()
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
