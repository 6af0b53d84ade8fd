//! The HTTP client below the S3 library: our TLS and proxy, and errors without secrets.

use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use reqwest::{Proxy, Url};

use super::refusal::Refusal;
use super::{BucketConfig, tls};
use crate::{Error, Result};

/// The connect timeout.
const CONNECT: Duration = Duration::from_secs(10);
/// Maximum bytes read of an error, of credentials, or of the response to a POST.
const MAX_SHORT_BODY: usize = 64 << 10;

/// Builds a bucket's client.
pub(super) fn client(config: &BucketConfig) -> Result<reqwest::Client> {
    // It follows no redirect: the signature would not be valid for another host.
    let mut builder = skiff_tls::https::external(tls::config(config)?)
        .http1_only()
        .connect_timeout(CONNECT.min(config.timeout))
        .read_timeout(config.timeout);
    builder = match config.proxy.as_str() {
        "" => skiff_tls::proxy::from_environment(builder),
        "none" => builder.no_proxy(),
        url => builder.proxy(proxy(url)?),
    };
    builder.build().map_err(|error| Error::place("failed to create the S3 client", error.without_url()))
}

fn proxy(url: &str) -> Result<Proxy> {
    // Not echoed: it may hold a password.
    let refused = || Error::Refused("invalid S3 proxy: expected a URL with a scheme and a host".to_owned());
    let url: Url = url.parse().map_err(|_| refused())?;
    if !url.has_host() {
        return Err(refused());
    }
    Proxy::all(url).map_err(|_| refused())
}

/// Gives the S3 library our client.
#[derive(Debug)]
pub(super) struct Connector(pub(super) HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

/// The client that requests a role's credentials.
#[derive(Debug)]
pub(super) struct RoleClient(pub(super) reqwest::Client);

#[async_trait]
impl HttpService for RoleClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let response = send(&self.0, request).await.map_err(|(kind, why)| HttpError::new(kind, why))?;
        if response.status().is_success() {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = short_body(body).await;
        let reason = Refusal::new(&head, &body, &[]).to_string();
        Ok(HttpResponse::from_parts(head, reason.into()))
    }
}

/// Sends a request once.
pub(super) async fn send(
    client: &reqwest::Client,
    request: HttpRequest,
) -> Result<HttpResponse, (HttpErrorKind, Why)> {
    client.call(request).await.map_err(|error| (error.kind(), Why(with_causes(&error))))
}

/// What arrives of a body, up to about [`MAX_SHORT_BODY`] bytes.
pub(super) async fn short_body(body: HttpResponseBody) -> Vec<u8> {
    let (mut pieces, mut read) = (body.bytes_stream(), Vec::new());
    while read.len() < MAX_SHORT_BODY
        && let Some(Ok(piece)) = pieces.next().await
    {
        read.extend_from_slice(&piece);
    }
    read
}

/// A transport error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Why(pub(super) String);

/// An error with its chain of causes: for a rejected certificate, the outermost says only that the
/// request was not sent.
pub(super) fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
