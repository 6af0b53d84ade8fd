//! Logs, exec, attach and port-forward, which the kubelet of the pod's node serves.
//! Upstream: pkg/registry/core/pod/rest.

use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONNECTION, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::Response;
use futures::StreamExt;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use skiff_streaming::{logs, portforward, remotecommand, spdy, splice, websocket};

use super::options::{LogOptions, PortForwardOptions, RemoteCommandOptions};
use super::session::Socket;
use super::transport::{Backend, forwarded, remove_hop_by_hop};
use super::{Route, Session};
use crate::error::{Error, Result};
use crate::http::path::Parameters;
use crate::http::plain;
use crate::request::Target;
use crate::server::ApiServer;

/// How much of a kubelet's error text is passed on, and how long it may take.
const MAX_ERROR: usize = 50_000;
const ERROR_TIMEOUT: Duration = Duration::from_secs(10);

impl ApiServer {
    pub(super) async fn logs(
        &self,
        route: &Route,
        parameters: &Parameters,
        session: &Session,
        mut parts: Parts,
    ) -> Result<Response> {
        let Target { namespace, name, .. } = &route.target;
        let options = LogOptions::read(name, parameters)?;
        let handshake = websocket::is_websocket(&parts.headers).then(|| logs::accept(&parts.headers));
        let handshake = handshake.transpose().map_err(|error| Error::bad_request(error.to_string()))?;
        let pod = self.pod(namespace, name).await?;
        let container = pod.container(name, &options.container)?;
        let Some(node) = pod.node() else { return Ok(plain(StatusCode::NO_CONTENT, "text/plain", ())) };
        let kubelet = self.kubelet(node, !options.skips_verification).await?;
        let path = format!("/containerLogs/{namespace}/{name}/{container}{}", options.query);
        let log = self.round_trip(&kubelet, (Method::GET, &path), HeaderMap::new(), Body::empty()).await?;
        if !log.status().is_success() {
            return Err(kubelet_error(log).await);
        }
        let Some((response, encoding)) = handshake else {
            return Ok(plain(StatusCode::OK, "text/plain", log.into_body()));
        };
        let log = log.into_body().into_data_stream();
        session.upgrade(client_upgrade(&mut parts)?, move |client| logs::serve(client, encoding, log));
        Ok(response.map(Body::from))
    }

    /// Exec and attach.
    pub(super) async fn remote_command(
        &self,
        route: &Route,
        options: &RemoteCommandOptions,
        session: &Session,
        mut parts: Parts,
    ) -> Result<Response> {
        let Target { namespace, name, .. } = &route.target;
        let pod = self.pod(namespace, name).await?;
        let container = pod.container(name, &options.container)?;
        let kubelet = self.kubelet(pod.host(name)?, true).await?;
        let path = format!("/{}/{namespace}/{name}/{container}{}", route.connector.name(), options.query());
        let client = client_upgrade(&mut parts)?;
        if !websocket::offers(&parts.headers, remotecommand::WEBSOCKET_PROTOCOL) {
            return self.pass_through(&kubelet, &path, session, parts, client).await;
        }
        let response = accept(&parts.headers, remotecommand::WEBSOCKET_PROTOCOL)?;
        let backend = self.open_spdy(&kubelet, &path, remotecommand::SPDY_PROTOCOL).await?;
        let streams = options.streams();
        session.upgrade(client, move |client| remotecommand::translate(client, backend, streams));
        Ok(response)
    }

    pub(super) async fn port_forward(
        &self,
        route: &Route,
        options: &PortForwardOptions,
        session: &Session,
        mut parts: Parts,
    ) -> Result<Response> {
        let Target { namespace, name, .. } = &route.target;
        let pod = self.pod(namespace, name).await?;
        let kubelet = self.kubelet(pod.host(name)?, true).await?;
        let path = format!("/portForward/{namespace}/{name}{}", options.query());
        let client = client_upgrade(&mut parts)?;
        if !websocket::offers(&parts.headers, portforward::WEBSOCKET_PROTOCOL) {
            return self.pass_through(&kubelet, &path, session, parts, client).await;
        }
        let response = accept(&parts.headers, portforward::WEBSOCKET_PROTOCOL)?;
        let backend = self.open_spdy(&kubelet, &path, portforward::SPDY_PROTOCOL).await?;
        session.upgrade(client, move |client| portforward::tunnel(client, backend));
        Ok(response)
    }

    /// Leaves the handshake to the runtime, which speaks SPDY and WebSockets up to v4 itself.
    async fn pass_through(
        &self,
        kubelet: &Backend,
        path: &str,
        session: &Session,
        parts: Parts,
        client: OnUpgrade,
    ) -> Result<Response> {
        let mut headers = forwarded(&parts.headers);
        // The kubelet must get no parameters but those that admission has seen.
        headers.remove(axum::http::header::CONTENT_LENGTH);
        let response = self.round_trip(kubelet, (parts.method, path), headers, Body::empty()).await?;
        relay_upgrade(response, session, client).await
    }

    async fn open_spdy(&self, kubelet: &Backend, path: &str, protocol: &'static str) -> Result<Socket> {
        let mut headers = HeaderMap::new();
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static(spdy::UPGRADE));
        headers.insert(spdy::PROTOCOL_HEADER, HeaderValue::from_static(protocol));
        let response = self.round_trip(kubelet, (Method::POST, path), headers, Body::empty()).await?;
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(kubelet_error(response).await);
        }
        if response.headers().get(spdy::PROTOCOL_HEADER).is_none_or(|chosen| chosen != protocol) {
            return Err(bad_gateway(format!(
                "unable to upgrade: the container runtime does not support {protocol}"
            )));
        }
        hyper::upgrade::on(response).await.map(TokioIo::new).map_err(bad_gateway)
    }
}

fn bad_gateway(why: impl std::fmt::Display) -> Error {
    Error::internal(why).with_reason(502, "InternalError")
}

fn accept(headers: &HeaderMap, protocol: &'static str) -> Result<Response> {
    let response = websocket::accept(headers, Some(protocol));
    response.map(|response| response.map(Body::from)).map_err(|error| Error::bad_request(error.to_string()))
}

/// The client's connection, available after a 101 response.
pub(super) fn client_upgrade(parts: &mut Parts) -> Result<OnUpgrade> {
    let upgrade = parts.extensions.remove::<OnUpgrade>().filter(|_| websocket::is_upgrade(&parts.headers));
    upgrade.ok_or_else(|| Error::bad_request("Upgrade request required"))
}

/// Relays a backend's response to an upgrade request, and after a 101 the bytes both ways.
pub(super) async fn relay_upgrade(
    mut response: Response,
    session: &Session,
    client: OnUpgrade,
) -> Result<Response> {
    match response.status().as_u16() {
        101 => {
            let backend = hyper::upgrade::on(&mut response).await.map_err(bad_gateway)?;
            session.upgrade(client, move |client| splice(client, TokioIo::new(backend)));
            Ok(response.map(|_| Body::empty()))
        }
        400.. => {
            remove_hop_by_hop(response.headers_mut());
            Ok(response)
        }
        // A client would follow a redirect with its credentials.
        code => Err(bad_gateway(format!("invalid upgrade response: status code {code}"))),
    }
}

/// A kubelet's refusal as a `Status`.
async fn kubelet_error(response: Response) -> Error {
    let code = response.status().as_u16();
    let (mut body, mut text) = (response.into_body().into_data_stream(), Vec::new());
    let read = async {
        while text.len() < MAX_ERROR
            && let Some(Ok(piece)) = body.next().await
        {
            text.extend_from_slice(&piece);
        }
    };
    let _ = tokio::time::timeout(ERROR_TIMEOUT, read).await;
    text.truncate(MAX_ERROR);
    let text = String::from_utf8_lossy(&text);
    match (code, text.trim_end()) {
        (400, text) => Error::bad_request(text),
        (500, text) => Error::internal(text),
        (404 | 503 | 504, text) => Error::from_code(code, text),
        (401, text) => {
            Error::new(401, "Unauthorized", format!("the kubelet refused this server's certificate: {text}"))
        }
        (_, text) => bad_gateway(format!("the kubelet returned {code}: {text}")),
    }
}
