//! One HTTP/1.1 request to a kubelet or a pod, over a dedicated connection.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use axum::http::{Method, Request};
use axum::response::Response;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use rustls::CertificateError;
use rustls::pki_types::ServerName;
use skiff_streaming::websocket;

use crate::auth::remove_websocket_token;
use crate::egress::{Connection, EgressSelector, EgressSelectorMode, handshake};
use crate::error::{Error, Result};
use crate::server::ApiServer;
use crate::webhook::{client_tls, error_chain};

/// How long dialing and the TLS handshake may take together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// Hop-by-hop headers, beside those that `Connection` names.
const HOP_BY_HOP: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
/// Prefixes of headers that carry a credential or an identity, and are for this server alone.
const PRIVATE: [&str; 3] = ["authorization", "impersonate-", "x-remote-"];

/// The kubelet or pod that serves a request.
pub(super) enum Backend {
    /// A kubelet, with mutual TLS.
    Kubelet { node: String, ip: Option<IpAddr>, port: u16, is_verified: bool },
    /// A pod, or another port of a node. As upstream, its certificate is not verified.
    Address { node: String, address: SocketAddr, is_https: bool },
}

impl Backend {
    /// Its host and port.
    pub(super) fn authority(&self) -> String {
        match self {
            Backend::Kubelet { node, port, .. } => format!("{node}:{port}"),
            Backend::Address { address, .. } => address.to_string(),
        }
    }

    async fn connect(&self, egress: &EgressSelector) -> io::Result<Connection> {
        match self {
            Backend::Kubelet { node, ip, port, is_verified } => {
                let connection = egress.dial_kubelet(node, *ip, *port).await?;
                let own = egress.nodes.kubelet_credentials().await?;
                if own.ca.is_empty() {
                    return Err(io::Error::other("the CA bundle for kubelets is empty"));
                }
                let config =
                    client_tls(is_verified.then_some(&own.ca[..]), Some((&own.certificate, &own.key)));
                // Not every node name is a DNS name to TLS: `123` is not. A kubelet's certificate has both.
                let name = ServerName::try_from(node.clone()).or_else(|_| ServerName::try_from("localhost"));
                let config = Arc::new(config.map_err(io::Error::other)?);
                let secured = handshake(config.clone(), name.map_err(io::Error::other)?, connection).await;
                let problem = secured.as_ref().err().and_then(certificate_error);
                match (problem, ip) {
                    // A virtual kubelet's certificate may name only the address that is dialed.
                    (
                        Some(
                            CertificateError::NotValidForName
                            | CertificateError::NotValidForNameContext { .. },
                        ),
                        Some(ip),
                    ) if egress.mode == EgressSelectorMode::Disabled => {
                        handshake(config, (*ip).into(), egress.dial_kubelet(node, Some(*ip), *port).await?)
                            .await
                    }
                    (Some(CertificateError::UnknownIssuer), _) => {
                        Err(io::Error::other("x509: certificate signed by unknown authority"))
                    }
                    _ => secured,
                }
            }
            Backend::Address { node, address, is_https: false } => egress.dial(node, *address).await,
            Backend::Address { node, address, is_https: true } => {
                let config = Arc::new(client_tls(None, None).map_err(io::Error::other)?);
                handshake(config, address.ip().into(), egress.dial(node, *address).await?).await
            }
        }
    }

    fn unreachable(&self, cause: &str) -> Error {
        let message = match self {
            Backend::Kubelet { node, .. } => {
                format!("error trying to reach the kubelet of node {node:?}: {cause}")
            }
            Backend::Address { .. } => format!("error trying to reach service: {cause}"),
        };
        Error::new(503, "ServiceUnavailable", message)
    }
}

fn certificate_error(error: &io::Error) -> Option<CertificateError> {
    match error.get_ref()?.downcast_ref::<rustls::Error>()? {
        rustls::Error::InvalidCertificate(problem) => Some(problem.clone()),
        _ => None,
    }
}

impl ApiServer {
    /// Sends a request; returns when the response headers arrive. Dropping its body closes the connection.
    ///
    /// # Errors
    /// 503, with the cause.
    pub(super) async fn round_trip(
        &self,
        backend: &Backend,
        (method, path): (Method, &str),
        mut headers: HeaderMap,
        body: Body,
    ) -> Result<Response> {
        let egress = self
            .webhook_client
            .egress()
            .ok_or_else(|| backend.unreachable("this server has no route to nodes"))?;
        let host = HeaderValue::try_from(backend.authority()).map_err(Error::internal)?;
        headers.entry(header::HOST).or_insert(host);
        let request = Request::builder().method(method).uri(path).body(body);
        let mut request =
            request.map_err(|error| Error::bad_request(format!("cannot forward the request: {error}")))?;
        *request.headers_mut() = headers;
        let connection = tokio::time::timeout(CONNECT_TIMEOUT, backend.connect(&egress)).await;
        let connection = connection.map_err(|_| backend.unreachable("the connection timed out"))?;
        let connection = connection.map_err(|error| backend.unreachable(&error.to_string()))?;
        let failed = |error: hyper::Error| backend.unreachable(&error_chain(&error));
        let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await.map_err(failed)?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender.send_request(request).await.map_err(failed)?.map(Body::new))
    }
}

pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    let named: Vec<String> = websocket::tokens(headers, &header::CONNECTION).map(str::to_owned).collect();
    for name in named.iter().map(String::as_str).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// A client's headers as a backend gets them: without credentials, and with the upgrade request.
pub(super) fn forwarded(client: &HeaderMap) -> HeaderMap {
    let mut headers = client.clone();
    remove_hop_by_hop(&mut headers);
    let is_private = |name: &&HeaderName| PRIVATE.iter().any(|prefix| name.as_str().starts_with(prefix));
    for name in client.keys().filter(is_private).chain([&header::EXPECT]) {
        headers.remove(name);
    }
    remove_websocket_token(&mut headers);
    if let Some(protocol) = client.get(header::UPGRADE).filter(|_| websocket::is_upgrade(client)) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, protocol.clone());
    }
    headers
}
