//! Requests to a server: one connection each, with time and size limits.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, StatusCode};
use reqwest::RequestBuilder;
use rustls::ClientConfig;
use skiff_tls::https;
use skiff_token::wire;
use tokio::time::timeout;

use super::JoinError;
use crate::address::ServerAddress;
use crate::reason::reason;

/// A server client.
pub(super) struct Client<'a> {
    pub(super) server: &'a ServerAddress,
    pub(super) tls: Arc<ClientConfig>,
    pub(super) timeout: Duration,
}

/// A request.
#[derive(Default)]
pub(super) struct Ask {
    /// The `Authorization` value.
    pub(super) authorization: Option<String>,
    pub(super) headers: Vec<(&'static str, String)>,
    /// Sent with POST; without it, GET.
    pub(super) csr: Option<Vec<u8>>,
}

/// A response with any status.
pub(super) struct Answer {
    pub(super) path: String,
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Client<'_> {
    /// Requests a path.
    ///
    /// # Errors
    /// The server is unreachable, or not part of the cluster.
    pub(super) async fn ask(&self, path: &str, ask: Ask) -> Result<Answer, JoinError> {
        let request = self.request(path, ask)?;
        let exchange = async {
            let response = request.send().await.map_err(|error| self.explain(&error))?;
            let (status, headers) = (response.status(), response.headers().clone());
            let body = https::read_body(response, wire::MAX_BODY).await;
            let body = body.map_err(|error| self.unreachable(io::Error::other(error)))?;
            Ok(Answer { path: path.to_owned(), status, headers, body: body.into() })
        };
        let late = || io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {:?}", self.timeout));
        timeout(self.timeout, exchange).await.unwrap_or_else(|_| Err(self.unreachable(late())))
    }

    fn request(&self, path: &str, ask: Ask) -> Result<RequestBuilder, JoinError> {
        let client = https::unpooled(ClientConfig::clone(&self.tls)).build();
        let client = client.map_err(|error| self.explain(&error))?;
        let url = format!("https://{}{path}", self.server);
        let mut request = match ask.csr {
            Some(csr) => client.post(url).header(CONTENT_TYPE, wire::CSR_TYPE).body(csr),
            None => client.get(url),
        };
        let header = |text: String| {
            HeaderValue::try_from(text)
                .map_err(|error| JoinError::File(io::Error::new(io::ErrorKind::InvalidInput, error)))
        };
        if let Some(authorization) = ask.authorization {
            let mut value = header(authorization)?;
            value.set_sensitive(true);
            request = request.header(AUTHORIZATION, value);
        }
        for (name, value) in ask.headers {
            request = request.header(name, header(value)?);
        }
        Ok(request)
    }

    fn explain(&self, error: &reqwest::Error) -> JoinError {
        let cause = https::root_cause(error);
        if let Some(tls @ rustls::Error::InvalidCertificate(_)) = cause.downcast_ref() {
            if is_about_time(tls) {
                return self.unreachable(io::Error::other(format!(
                    "{tls}; check the clocks of this node and the server"
                )));
            }
            return JoinError::Untrusted { server: self.server.to_string(), error: tls.clone() };
        }
        let kind = cause.downcast_ref().map_or(io::ErrorKind::Other, io::Error::kind);
        self.unreachable(io::Error::new(kind, cause.to_string()))
    }

    fn unreachable(&self, error: io::Error) -> JoinError {
        JoinError::Unreachable { server: self.server.to_string(), error }
    }
}

/// Such an error ends when a clock is set.
fn is_about_time(error: &rustls::Error) -> bool {
    use rustls::CertificateError::{Expired, ExpiredContext, NotValidYet, NotValidYetContext};
    matches!(
        error,
        rustls::Error::InvalidCertificate(
            Expired | ExpiredContext { .. } | NotValidYet | NotValidYetContext { .. }
        )
    )
}

impl Answer {
    /// The body, if the request succeeded.
    pub(super) fn good(self) -> Result<Bytes, JoinError> {
        if self.status == StatusCode::OK {
            return Ok(self.body);
        }
        let text = reason(&String::from_utf8_lossy(&self.body));
        Err(JoinError::Status { path: self.path, status: self.status.as_u16(), text })
    }

    pub(super) fn refused(&self) -> Option<wire::Refused> {
        let header = self.headers.get(wire::REFUSED).and_then(|value| value.to_str().ok());
        wire::Refused::read(self.status.as_u16(), header)
    }
}
