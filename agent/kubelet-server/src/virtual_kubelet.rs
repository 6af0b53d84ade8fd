//! The routes of a node whose pods run elsewhere: logs and streams are passed on to a [`Provider`].
//!
//! Upstream: `node/api` of virtual-kubelet.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::{HeaderMap, Method, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::CertificateDer;
use rustls::server::ResolvesServerCert;
use skiff_kube::{Client, ObjectKey};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use crate::Transport;
use crate::auth::Auth;
use crate::listener::{self, Connection, Handler};
use crate::request::{self, Query, Request};
use crate::response::{Body, HttpError, Response, Result, TEXT, streamed};
use crate::streams::{is_negotiation, relay};

/// What is asked of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Subresource {
    /// `/containerLogs`.
    Log,
    /// `/exec`.
    Exec,
    /// `/attach`.
    Attach,
    /// `/portForward`.
    PortForward,
}

/// An authorized request.
#[derive(Debug)]
#[non_exhaustive]
pub struct PodRequest {
    /// What it asks for.
    pub subresource: Subresource,
    /// GET or POST.
    pub method: Method,
    /// The pod.
    pub pod: ObjectKey,
    /// Its container; none for a port-forward.
    pub container: Option<String>,
    /// The kubelet's parameters, decoded.
    pub query: Vec<(String, String)>,
    /// The headers that negotiate an upgrade, and no others.
    pub headers: HeaderMap,
}

/// A connection after a 101.
pub trait Upgraded: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Upgraded for T {}

/// What a [`Provider`] answers.
pub enum PodResponse {
    /// A log.
    Body(BoxStream<'static, io::Result<Bytes>>),
    /// The headers of a 101, and the connection.
    Upgraded(HeaderMap, Box<dyn Upgraded>),
    /// A refusal, with the message that the user reads.
    Failed(StatusCode, String),
}

/// Whoever really runs the pods.
pub trait Provider: Send + Sync {
    /// Opens a log or a stream.
    fn open(&self, request: PodRequest) -> BoxFuture<'_, PodResponse>;
}

struct VirtualKubelet {
    auth: Auth,
    provider: Arc<dyn Provider>,
}

/// Serves until it is dropped. One port stands for several Nodes, so a user needs `nodes/proxy` on all.
pub fn serve(
    listener: TcpListener,
    client: Arc<dyn Client>,
    certificate: Arc<dyn ResolvesServerCert>,
    client_ca: Vec<CertificateDer<'static>>,
    provider: Arc<dyn Provider>,
) -> BoxFuture<'static, ()> {
    let auth = Auth::new(String::new(), client, Arc::new(move || client_ca.clone()));
    let handler = Arc::new(VirtualKubelet { auth, provider });
    Box::pin(listener::accept_for(listener, certificate, Transport::default(), handler))
}

impl Handler for VirtualKubelet {
    fn handle<'a>(&'a self, request: Request, connection: &'a Connection) -> BoxFuture<'a, Response> {
        Box::pin(
            async move { self.route(request, connection).await.unwrap_or_else(HttpError::into_response) },
        )
    }
}

impl VirtualKubelet {
    async fn route(&self, mut request: Request, connection: &Connection) -> Result {
        let user = self.auth.authenticate(&connection.certificates, request.headers()).await?;
        let segments = request::segments(request.uri())?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let method = request.method().clone();
        self.auth.authorize(&user, &method, segments.first().unwrap_or(&"")).await?;
        connection.authorized.store(true, Ordering::Relaxed);

        let (subresource, namespace, name, container) = match (&method, &segments[..]) {
            (&Method::GET, &["containerLogs", namespace, name, container]) => {
                (Subresource::Log, namespace, name, Some(container))
            }
            (&Method::GET | &Method::POST, &[root @ ("exec" | "attach"), namespace, name, container]) => {
                let subresource = if root == "exec" { Subresource::Exec } else { Subresource::Attach };
                (subresource, namespace, name, Some(container))
            }
            (&Method::GET | &Method::POST, &["portForward", namespace, name]) => {
                (Subresource::PortForward, namespace, name, None)
            }
            _ => return Err(HttpError::no_route()),
        };
        let negotiation = request.headers().iter().filter(|(name, _)| is_negotiation(name));
        let passed = PodRequest {
            subresource,
            method,
            pod: ObjectKey::new(namespace, name),
            container: container.map(str::to_owned),
            query: Query::parse(request.uri())?.into_pairs(),
            headers: negotiation.map(|(name, value)| (name.clone(), value.clone())).collect(),
        };
        match self.provider.open(passed).await {
            PodResponse::Body(body) => Ok(streamed(TEXT, body)),
            PodResponse::Failed(status, message) => Err(HttpError::new(status, message)),
            PodResponse::Upgraded(headers, backend) => {
                let (client, idle_timeout) = (hyper::upgrade::on(&mut request), connection.idle_timeout);
                *connection.upgraded.lock() = Some(Box::pin(async move {
                    if let Ok(client) = client.await {
                        relay(TokioIo::new(client), backend, idle_timeout).await;
                    }
                }));
                let mut response = Response::new(Body::default());
                *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
                let negotiated = headers.iter().filter(|(name, _)| is_negotiation(name));
                response.headers_mut().extend(negotiated.map(|(name, value)| (name.clone(), value.clone())));
                Ok(response)
            }
        }
    }
}
