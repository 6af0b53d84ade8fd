//! The HTTP client below the S3 library: our TLS and proxy, and errors without secrets.

use std::time::Duration;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{HttpClient, HttpConnector, HttpError, HttpRequest, HttpResponse, HttpService};
use reqwest::{NoProxy, Proxy, Url};

use super::{BucketConfig, tls};
use crate::{Error, Result};

/// The connect timeout.
const CONNECT: Duration = Duration::from_secs(10);
/// The cloud instance metadata range: never proxied.
const METADATA: &str = "169.254.0.0/16";
/// Maximum bytes read of an error response.
const SAID: usize = 64 << 10;

/// Builds a bucket's client.
pub(super) fn client(config: &BucketConfig) -> Result<HttpClient> {
    // It follows no redirect: the signature would not be valid for another host.
    let mut builder = skiff_tls::https::external(tls::config(config)?)
        .http1_only()
        .connect_timeout(CONNECT.min(config.timeout))
        .read_timeout(config.timeout);
    builder = match config.proxy.as_str() {
        "" => skiff_tls::proxy::from_environment(builder),
        "none" => builder.no_proxy(),
        url => builder.proxy(proxy(url)?.no_proxy(NoProxy::from_string(METADATA))),
    };
    let client = builder
        .build()
        .map_err(|error| Error::place("failed to create the S3 client", error.without_url()))?;
    Ok(HttpClient::new(Client(client)))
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

/// Gives the S3 library our single client.
#[derive(Debug)]
pub(super) struct Connector(pub(super) HttpClient);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.0.clone())
    }
}

#[derive(Debug)]
struct Client(reqwest::Client);

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let answered = self.0.call(request).await;
        let response = answered.map_err(|error| HttpError::new(error.kind(), Why(with_causes(&error))))?;
        let status = response.status();
        if !status.is_client_error() && !status.is_server_error() {
            return Ok(response);
        }
        let (parts, body) = response.into_parts();
        let mut pieces = body.bytes_stream();
        let mut said = Vec::new();
        while let Some(Ok(piece)) = futures::StreamExt::next(&mut pieces).await {
            said.extend_from_slice(&piece);
            if said.len() > SAID {
                break;
            }
        }
        Ok(HttpResponse::from_parts(parts, what_it_said(&String::from_utf8_lossy(&said)).into()))
    }
}

/// A transport error.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Why(String);

/// An error with its chain of causes: for a rejected certificate, the outermost says only that the
/// request was not sent.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// The code and message of an S3 error. The rest repeats the request, session tokens
/// included, and would end up in logs.
fn what_it_said(body: &str) -> String {
    let element = |name: &str| {
        let (_, from) = body.split_once(&format!("<{name}>"))?;
        let (text, _) = from.split_once(&format!("</{name}>"))?;
        Some(text)
    };
    match (element("Code"), element("Message")) {
        (Some(code), Some(message)) => format!("{code}: {message}"),
        (code, message) => code.or(message).unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_does_not_repeat_the_request() {
        let body = "<?xml version=\"1.0\"?><Error><Code>SignatureDoesNotMatch</Code><Message>No.</Message>\
                    <CanonicalRequest>x-amz-security-token:secret</CanonicalRequest></Error>";
        assert_eq!(what_it_said(body), "SignatureDoesNotMatch: No.");
        assert_eq!(what_it_said("x-amz-security-token:secret"), "");
    }
}
