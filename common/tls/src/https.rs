//! The HTTPS client: every `reqwest::Client` of Skiff starts from a builder of this module.
//!
//! The caller supplies the rustls configuration (CAs, client certificate) and its own timeouts.
//! Upstream: `client-go/transport`.
//!
//! These use hyper directly, because reqwest cannot do what they need:
//!
//! - the API server's requests through a node's tunnel (`http/connect`, `webhook/transport.rs`): a custom dialer;
//! - the tunnel's WebSocket, the kubelet's stream proxy and the etcd pass-through: they take over an
//!   upgraded connection, or forward requests unchanged;
//! - the load generator: it controls each HTTP/2 connection and frame.

use std::error::Error;
use std::io;

use reqwest::redirect::Policy;
use reqwest::{Client, ClientBuilder, Response};
use rustls::ClientConfig;

/// A client of a service outside the cluster. It honours `HTTPS_PROXY` and `NO_PROXY`, and follows no
/// redirects.
pub fn external(tls: ClientConfig) -> ClientBuilder {
    Client::builder().tls_backend_preconfigured(tls).redirect(Policy::none())
}

/// A client for traffic within the cluster. It never uses a proxy, and follows no redirects.
pub fn direct(tls: ClientConfig) -> ClientBuilder {
    external(tls).no_proxy()
}

/// Like [`direct`], with a new HTTP/1.1 connection for each request.
pub fn unpooled(tls: ClientConfig) -> ClientBuilder {
    direct(tls).http1_only().pool_max_idle_per_host(0)
}

/// Why a response body could not be read.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The body is larger than this limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
    /// The connection failed or timed out.
    #[error("{}", root_cause(.0))]
    Transport(reqwest::Error),
}

/// Reads a response body of at most `limit` bytes.
///
/// # Errors
/// See [`BodyError`].
pub async fn read_body(mut response: Response, limit: usize) -> Result<Vec<u8>, BodyError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(BodyError::Transport)? {
        if body.len() + chunk.len() > limit {
            return Err(BodyError::TooLarge(limit));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(body)
}

/// The innermost cause of a failed request, such as an [`io::Error`] or a [`rustls::Error`]. reqwest's own
/// message says only that the request was not sent.
#[must_use]
pub fn root_cause(error: &reqwest::Error) -> &(dyn Error + 'static) {
    let mut cause: &(dyn Error + 'static) = error;
    loop {
        // `io::Error::source` skips the error that it wraps.
        let wrapped = cause.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        match wrapped.map(|inner| inner as &(dyn Error + 'static)).or_else(|| cause.source()) {
            Some(inner) => cause = inner,
            None => return cause,
        }
    }
}
