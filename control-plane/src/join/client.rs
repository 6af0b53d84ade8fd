//! A supervisor client: unverified to fetch the CAs only, then verified against them.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HeaderValue};
use reqwest::{Method, Response, StatusCode};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use skiff_tls::https;
use skiff_token::{AnyCertificate, CaBundle, Credentials, wire};

/// Call timeout, including connecting. A server may wait for its datastore.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The connect timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Line limit of a streamed response.
const MAX_LINE: usize = 16 << 20;
/// The default port of a URL.
const DEFAULT_PORT: u16 = 6443;

/// A supervisor's URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerUrl {
    host: String,
    port: u16,
}

impl std::fmt::Display for ServerUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "https://[{}]:{}", self.host, self.port),
            false => write!(f, "https://{}:{}", self.host, self.port),
        }
    }
}

impl ServerUrl {
    /// From a host and port.
    #[must_use]
    pub fn new(host: &str, port: u16) -> ServerUrl {
        ServerUrl { host: host.to_owned(), port }
    }

    /// The host.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Reads `https://host[:port]`.
    ///
    /// # Errors
    /// A message.
    pub fn parse(text: &str) -> Result<ServerUrl, String> {
        let malformed = || format!("{text:?} must have the form https://host:port");
        let rest = text.trim().strip_prefix("https://").ok_or_else(malformed)?;
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.is_empty() || rest.contains(['/', '@', '?', '#', ' ']) {
            return Err(malformed());
        }
        let (host, port) = match rest.strip_prefix('[') {
            Some(inner) => {
                let (host, after) = inner.split_once(']').ok_or_else(malformed)?;
                (
                    host,
                    after
                        .strip_prefix(':')
                        .or_else(|| Some("").filter(|_| after.is_empty()))
                        .ok_or_else(malformed)?,
                )
            }
            None => rest.split_once(':').unwrap_or((rest, "")),
        };
        let port = match port {
            "" => DEFAULT_PORT,
            digits => digits.parse().map_err(|_| malformed())?,
        };
        ServerName::try_from(host.to_owned()).map_err(|_| malformed())?;
        Ok(ServerUrl { host: host.to_owned(), port })
    }
}

/// Why a call got no response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The server is unreachable; a retry may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// The server failed TLS verification.
    #[error("{0}")]
    Untrusted(String),
}

/// A response.
#[derive(Debug)]
pub struct Reply {
    /// Its status.
    pub status: StatusCode,
    /// Its body.
    pub body: Bytes,
    /// The server's time.
    pub date: Option<SystemTime>,
}

impl Reply {
    /// The error message.
    #[must_use]
    pub fn message(&self) -> String {
        let json: Option<serde_json::Value> = serde_json::from_slice(&self.body).ok();
        let message = json.as_ref().and_then(|json| json.get("message")?.as_str());
        message.map_or_else(|| format!("the server responded with {}", self.status), str::to_owned)
    }
}

/// A client of one supervisor.
#[derive(Clone)]
pub struct Client {
    server: ServerUrl,
    http: reqwest::Client,
    authorization: Option<HeaderValue>,
}

impl Client {
    /// A client that trusts these CAs and presents these credentials.
    ///
    /// # Errors
    /// A message: invalid CA certificate, or the token is not a valid header value.
    pub fn trusting(
        server: &ServerUrl,
        authorities: &[CertificateDer<'static>],
        credentials: &Credentials,
    ) -> Result<Client, String> {
        let mut roots = RootCertStore::empty();
        for certificate in authorities {
            roots.add(certificate.clone()).map_err(|e| format!("invalid CA certificate: {e}"))?;
        }
        let config = builder()?.with_root_certificates(roots).with_no_client_auth();
        let mut authorization = HeaderValue::from_str(&credentials.authorization())
            .map_err(|_| "the token contains invalid characters".to_owned())?;
        authorization.set_sensitive(true);
        Ok(Client { server: server.clone(), http: http_client(config)?, authorization: Some(authorization) })
    }

    /// Makes a call.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn call(&self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<Reply, CallError> {
        let unreachable = |problem: String| CallError::Unreachable(format!("{}: {problem}", self.server));
        match tokio::time::timeout(TIMEOUT, self.exchange(method, path, body)).await {
            Ok(done) => done,
            Err(_) => Err(unreachable(format!("no answer within {} s", TIMEOUT.as_secs()))),
        }
    }

    /// Makes a call with a line-streamed response and passes each line to `told`. There is only an
    /// idle timeout. An error response is returned as is.
    ///
    /// # Errors
    /// See [`CallError`].
    pub async fn lines(
        &self,
        path: &str,
        body: Vec<u8>,
        told: &mut dyn FnMut(&[u8]),
    ) -> Result<Option<Reply>, CallError> {
        let unreachable = |problem: String| CallError::Unreachable(format!("{}: {problem}", self.server));
        let silent = |_| unreachable(format!("no data received for {} s", TIMEOUT.as_secs()));
        let sent =
            tokio::time::timeout(TIMEOUT, self.send(Method::POST, path, Some(body), Some(wire::LINES)));
        let mut response = sent.await.map_err(silent)??;
        if response.status() != StatusCode::OK {
            return self.whole(response).await.map(Some);
        }
        let mut line = Vec::new();
        while let Some(chunk) = tokio::time::timeout(TIMEOUT, response.chunk())
            .await
            .map_err(silent)?
            .map_err(|e| self.request_failed(&e))?
        {
            for byte in &chunk {
                match byte {
                    b'\n' => told(&std::mem::take(&mut line)),
                    _ if line.len() >= MAX_LINE => return Err(unreachable("line too long".to_owned())),
                    byte => line.push(*byte),
                }
            }
        }
        Ok(None)
    }

    async fn exchange(&self, method: Method, path: &str, body: Option<Vec<u8>>) -> Result<Reply, CallError> {
        let response = self.send(method, path, body, None).await?;
        self.whole(response).await
    }

    /// Reads a whole response.
    async fn whole(&self, response: Response) -> Result<Reply, CallError> {
        let status = response.status();
        let date = response.headers().get(DATE).and_then(|date| date.to_str().ok());
        let date = date.and_then(|date| httpdate::parse_http_date(date).ok());
        let body = https::read_body(response, wire::MAX_BODY).await;
        let body = body.map_err(|e| CallError::Unreachable(format!("{}: {e}", self.server)))?;
        Ok(Reply { status, date, body: body.into() })
    }

    /// Sends a request on a new connection.
    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<Vec<u8>>,
        accept: Option<&str>,
    ) -> Result<Response, CallError> {
        // URL parsing would resolve them, and send the request to another route.
        if path.split(['/', '\\']).any(|segment| matches!(segment, "." | "..")) {
            return Err(CallError::Unreachable(format!("{}: invalid path {path:?}", self.server)));
        }
        let mut request = self.http.request(method, format!("{}{path}", self.server));
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(accept) = accept {
            request = request.header(ACCEPT, accept);
        }
        if let Some(body) = body {
            request = request.header(CONTENT_TYPE, "application/json").body(body);
        }
        request.send().await.map_err(|e| self.request_failed(&e))
    }

    fn request_failed(&self, error: &reqwest::Error) -> CallError {
        let error = https::root_cause(error);
        match error.downcast_ref() {
            Some(rustls::Error::InvalidCertificate(problem)) => CallError::Untrusted(format!(
                "{}: its certificate is not valid for this cluster and this address ({problem:?}); use an address of \
                 the server, or give it the name with --tls-san",
                self.server
            )),
            _ => CallError::Unreachable(format!("{}: {error}", self.server)),
        }
    }
}

/// Fetches the CAs without TLS verification: the result is trusted only as far as a hash verifies
/// it.
///
/// # Errors
/// See [`CallError`].
pub async fn authorities(server: &ServerUrl) -> Result<CaBundle, CallError> {
    let reply = ask_anybody(server, wire::CA_CERTS).await?;
    if reply.status != StatusCode::OK {
        return Err(CallError::Unreachable(format!("{server}{}: {}", wire::CA_CERTS, reply.message())));
    }
    CaBundle::from_pem(reply.body.to_vec()).map_err(|e| CallError::Untrusted(format!("{server}: {e}")))
}

/// Fetches the server's time without TLS verification, since certificates cannot be checked with a
/// wrong clock. For diagnostics only.
pub(super) async fn time(server: &ServerUrl) -> Result<Option<SystemTime>, CallError> {
    Ok(ask_anybody(server, wire::PING).await?.date)
}

/// Unverified request.
pub(crate) async fn ask_anybody(server: &ServerUrl, path: &str) -> Result<Reply, CallError> {
    unverified(server)?.call(Method::GET, path, None).await
}

/// A client that accepts any certificate, and has no credentials.
pub(crate) fn unverified(server: &ServerUrl) -> Result<Client, CallError> {
    let untrusted = |problem: String| CallError::Untrusted(format!("{server}: {problem}"));
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = builder()
        .map_err(untrusted)?
        .dangerous()
        .with_custom_certificate_verifier(AnyCertificate::new(provider))
        .with_no_client_auth();
    Ok(Client { server: server.clone(), http: http_client(config).map_err(untrusted)?, authorization: None })
}

fn http_client(tls: ClientConfig) -> Result<reqwest::Client, String> {
    // `connect_timeout` would include the TLS handshake, which waits while a server is starting.
    https::unpooled(tls)
        .tcp_user_timeout(CONNECT_TIMEOUT)
        .build()
        .map_err(|e| https::root_cause(&e).to_string())
}

fn builder() -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, String> {
    ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|e| e.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read() {
        for (text, shown) in [
            ("https://a:1", Some("https://a:1")),
            ("https://10.0.0.1", Some("https://10.0.0.1:6443")),
            (" https://[fd00::1]:7/ ", Some("https://[fd00::1]:7")),
            ("https://[fd00::1]", Some("https://[fd00::1]:6443")),
            ("http://a:1", None),
            ("a:1", None),
            ("https://", None),
            ("https://a:b", None),
            ("https://a:1/x", None),
            ("https://u@a:1", None),
            ("https://[::1:1", None),
            ("https://[::1]x", None),
            ("https://a b", None),
        ] {
            assert_eq!(ServerUrl::parse(text).ok().map(|url| url.to_string()).as_deref(), shown, "{text}");
        }
    }
}
