//! HTTP requests to OIDC issuers and webhooks, bounded in time and size.

use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue, Method, header};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use reqwest::{ClientBuilder, RequestBuilder, StatusCode};
use rustls::ClientConfig;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use serde::de::DeserializeOwned;
use skiff_tls::https::{self, BodyError};

use crate::client_config::is_loopback;
use crate::webhook::{Transport, client_tls, error_chain};

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT: HeaderValue = HeaderValue::from_static("application/json, */*");
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A failed fetch. No variant includes the body, which may contain a token.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum FetchError {
    #[error("{0}")]
    Connection(String),
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the response is {0}")]
    Status(StatusCode),
    #[error("the response is larger than {MAX_RESPONSE_BYTES} bytes")]
    TooLarge,
    #[error("the response is not the expected JSON (line {line}, column {column})")]
    Json { line: usize, column: usize },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum ClientError {
    #[error("the CA bundle holds no PEM certificate")]
    NoCertificate,
    #[error("failed to set up TLS: {0}")]
    Tls(String),
    #[error("{0}")]
    Http(#[from] reqwest::Error),
}

impl FetchError {
    /// Whether a retry may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            FetchError::Status(code) => code.is_server_error() || *code == StatusCode::TOO_MANY_REQUESTS,
            other => matches!(other, FetchError::Connection(_)),
        }
    }
}

impl From<reqwest::Error> for FetchError {
    fn from(error: reqwest::Error) -> FetchError {
        match error.is_timeout() {
            true => FetchError::Timeout,
            false => FetchError::Connection(error_chain(&error.without_url())),
        }
    }
}

/// [`client_tls`], but a bundle without a certificate is an error.
pub(super) fn tls(ca: Option<&[u8]>, identity: Option<(&[u8], &[u8])>) -> Result<ClientConfig, ClientError> {
    if ca.is_some_and(|ca| !ca.is_empty() && CertificateDer::pem_slice_iter(ca).next().is_none()) {
        return Err(ClientError::NoCertificate);
    }
    client_tls(ca, identity).map_err(ClientError::Tls)
}

/// A client for `url`. As in Go, the proxy variables hold for all but loopback and the cluster.
pub(super) fn builder(url: &str, tls: ClientConfig) -> ClientBuilder {
    let builder = https::external(tls).timeout(TIMEOUT);
    if is_loopback(url) { builder.no_proxy() } else { skiff_tls::proxy::from_environment(builder) }
}

pub(super) async fn json<T: DeserializeOwned>(request: RequestBuilder) -> Result<T, FetchError> {
    let response = request.header(header::ACCEPT, ACCEPT).send().await?;
    if !response.status().is_success() {
        return Err(FetchError::Status(response.status()));
    }
    let body = https::read_body(response, MAX_RESPONSE_BYTES).await.map_err(|error| match error {
        BodyError::TooLarge(_) => FetchError::TooLarge,
        BodyError::Transport(error) => error.into(),
    })?;
    parse(&body)
}

/// The body of a GET.
pub(super) async fn get(transport: &Transport, url: &str) -> Result<Bytes, FetchError> {
    let fetch = async {
        let headers = HeaderMap::from_iter([(header::ACCEPT, ACCEPT)]);
        let response =
            transport.send(Method::GET, url, headers, Bytes::new()).await.map_err(FetchError::Connection)?;
        if !response.status().is_success() {
            return Err(FetchError::Status(response.status()));
        }
        match Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await {
            Ok(body) => Ok(body.to_bytes()),
            Err(error) if error.is::<LengthLimitError>() => Err(FetchError::TooLarge),
            Err(error) => Err(FetchError::Connection(error_chain(&*error))),
        }
    };
    tokio::time::timeout(TIMEOUT, fetch).await.map_err(|_| FetchError::Timeout)?
}

pub(super) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, FetchError> {
    serde_json::from_slice(body)
        .map_err(|error| FetchError::Json { line: error.line(), column: error.column() })
}
