//! Proxies requests to aggregated API servers, and to peers.
//!
//! Upstream: `k8s.io/kube-aggregator/pkg/apiserver/handler_proxy.go`.

use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use futures::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::io::copy_bidirectional;
use tokio::sync::watch;

use crate::auth::{User, remove_websocket_token};
use crate::client_config::WebhookClientConfig;
use crate::error::{Error, Result};
use crate::resource::Resource;
use crate::server::ApiServer;

/// Timeout for the backend's response headers.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Prefixes of the headers that carry the user's identity, which only this server may set.
const IDENTITY_HEADER_PREFIXES: [&str; 2] = ["x-remote-", "impersonate-"];
/// Hop-by-hop headers.
const HOP_BY_HOP: [HeaderName; 6] = [
    header::CONNECTION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::PROXY_AUTHORIZATION,
];
/// The characters that are not percent-encoded in a header name.
const PLAIN: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
/// Marks a request that a peer has passed on, so that it goes no further.
const PEER_PROXIED: &str = "x-kubernetes-peer-proxied";

pub(super) fn unavailable(endpoint: &WebhookClientConfig, why: &str) -> Error {
    tracing::debug!(backend = endpoint.url(), why, "failed to proxy a request");
    Error::new(503, "ServiceUnavailable", "service unavailable")
}

impl ApiServer {
    /// Proxies a request for a resource that this server does not serve; 404 if no other does.
    pub(super) async fn forward_to_peer(
        &self,
        resource: &Resource,
        user: &User,
        mut parts: Parts,
        body: Body,
        is_long_running: bool,
    ) -> Result<Response> {
        if parts.headers.insert(PEER_PROXIED, HeaderValue::from_static("true")).is_some() {
            return Err(Error::unknown_resource());
        }
        let peer = self.peer_serving(resource).await?.ok_or_else(Error::unknown_resource)?;
        self.forward(&peer, user, parts, body, is_long_running).await
    }

    /// Proxies a request to an aggregated API server. A long-running response is cut off at shutdown.
    ///
    /// # Errors
    /// 503 if the backend is unavailable; 504 on timeout; 502 for a redirect.
    pub(crate) async fn forward(
        &self,
        endpoint: &WebhookClientConfig,
        user: &User,
        mut parts: Parts,
        body: Body,
        is_long_running: bool,
    ) -> Result<Response> {
        let client = self.webhook_client.transport(&self.engine.caches, endpoint).await;
        let client = client.map_err(|why| unavailable(endpoint, &why.message))?;
        let upgrade = parts.headers.get(header::UPGRADE).cloned();
        let upgrade = parts.extensions.remove::<OnUpgrade>().zip(upgrade);
        set_identity_headers(&mut parts.headers, user)?;
        skiff_tracing::inject(&mut parts.headers);
        if let Some((_, protocol)) = &upgrade {
            parts.headers.insert(header::CONNECTION, HeaderValue::from_static("upgrade"));
            parts.headers.insert(header::UPGRADE, protocol.clone());
        }
        let target = parts.uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let url = format!("{}{target}", endpoint.url().trim_end_matches('/'));
        let request = client.send(parts.method, &url, parts.headers, super::body::read(body).await?);
        let answer = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
        let answer = answer
            .map_err(|_| Error::new(504, "Timeout", "timed out waiting for the aggregated API server"))?;
        let answer = answer.map_err(|error| {
            let why = format!("error trying to reach service: {error}");
            Error::new(503, "ServiceUnavailable", why)
        })?;
        if answer.status() == StatusCode::SWITCHING_PROTOCOLS {
            return self.connect(upgrade.map(|(upgrade, _)| upgrade), answer);
        }
        // The client would follow it with its credentials (CVE-2022-3172).
        if answer.status().is_redirection() && answer.headers().contains_key(header::LOCATION) {
            return Err(Error::new(502, "InternalError", "the backend's redirect is not passed on"));
        }
        let mut response = answer;
        for name in HOP_BY_HOP {
            response.headers_mut().remove(name);
        }
        Ok(if is_long_running { response.map(|body| until(self.stop.clone(), body)) } else { response })
    }

    /// Relays an upgraded connection between the client and the backend.
    fn connect(&self, client: Option<OnUpgrade>, answer: Response) -> Result<Response> {
        let why = "the aggregated API server switched protocols without an upgrade request";
        let client = client.ok_or_else(|| Error::new(502, "InternalError", why))?;
        let mut response = Response::new(Body::empty());
        *response.status_mut() = answer.status();
        *response.headers_mut() = answer.headers().clone();
        let stop = self.stop.clone();
        tokio::spawn(async move {
            let copy = async {
                let mut server = TokioIo::new(hyper::upgrade::on(answer).await.ok()?);
                copy_bidirectional(&mut TokioIo::new(client.await.ok()?), &mut server).await.ok()
            };
            tokio::select! {
                _ = copy => {}
                () = ended(stop) => {}
            }
        });
        Ok(response)
    }
}

/// Ends a response body at shutdown.
fn until(stop: watch::Receiver<bool>, body: Body) -> Body {
    Body::new(StreamBody::new(BodyStream::new(body).take_until(Box::pin(ended(stop)))))
}

async fn ended(mut stop: watch::Receiver<bool>) {
    let _ = stop.wait_for(|stops| *stops).await;
}

/// Sets the `X-Remote-*` headers, and removes the client's credentials.
fn set_identity_headers(headers: &mut HeaderMap, user: &User) -> Result<()> {
    let is_ours =
        |name: &&HeaderName| IDENTITY_HEADER_PREFIXES.iter().any(|prefix| name.as_str().starts_with(prefix));
    let ours: Vec<HeaderName> = headers.keys().filter(is_ours).cloned().collect();
    let private = [header::AUTHORIZATION, header::HOST, header::CONTENT_LENGTH];
    for name in ours.into_iter().chain(private).chain(HOP_BY_HOP) {
        headers.remove(name);
    }
    remove_websocket_token(headers);
    let mut say = |name: &str, value: &str| -> Result<()> {
        let name = HeaderName::from_bytes(name.as_bytes()).map_err(Error::internal)?;
        headers.append(name, HeaderValue::from_bytes(value.as_bytes()).map_err(Error::internal)?);
        Ok(())
    };
    say("x-remote-user", &user.name)?;
    if !user.uid.is_empty() {
        say("x-remote-uid", &user.uid)?;
    }
    for group in &user.groups {
        say("x-remote-group", group)?;
    }
    for (key, values) in &user.extra {
        let name = format!("x-remote-extra-{}", utf8_percent_encode(&key.to_lowercase(), PLAIN));
        values.iter().try_for_each(|value| say(&name, value))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_else_says_who_asks() {
        let given = [
            ("authorization", "Bearer secret"),
            ("sec-websocket-protocol", "base64url.bearer.authorization.k8s.io.c2VjcmV0, plain.kubevirt.io"),
            ("x-remote-user", "root"),
            ("x-remote-extra-scopes", "all"),
            ("impersonate-user", "root"),
            ("accept", "application/json"),
        ];
        let mut headers: HeaderMap = given
            .into_iter()
            .map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)))
            .collect();
        let mut user = User::known("jane", vec!["staff".to_owned()]);
        user.extra.insert("example.com/Teams".to_owned(), vec!["a".to_owned(), "b".to_owned()]);
        set_identity_headers(&mut headers, &user).expect("the user fits into headers");
        let told: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (name.as_str(), value.to_str().expect("text"))).collect();
        assert_eq!(told.len(), 7, "{told:?}");
        for line in [
            ("accept", "application/json"),
            ("sec-websocket-protocol", "plain.kubevirt.io"),
            ("x-remote-user", "jane"),
            ("x-remote-group", "staff"),
            ("x-remote-group", "system:authenticated"),
            ("x-remote-extra-example.com%2fteams", "a"),
            ("x-remote-extra-example.com%2fteams", "b"),
        ] {
            assert!(told.contains(&line), "{line:?} in {told:?}");
        }
    }
}
