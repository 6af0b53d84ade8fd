//! How to reach a webhook or an aggregated API server: a `clientConfig`, or the `spec` of an APIService.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/webhook`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::http::HeaderValue;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Url;
use serde_json::Value as Json;

use crate::object;

/// The location and TLS settings of a webhook or an aggregated API server.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct WebhookClientConfig {
    pub(crate) location: Location,
    /// `caBundle`; empty for the system's trust roots.
    pub(crate) ca_bundle: Arc<[u8]>,
    /// The serving certificate is not verified.
    pub(crate) insecure_skip_tls_verify: bool,
    /// The front-proxy client certificate is presented.
    pub(crate) uses_front_proxy: bool,
    pub(crate) credentials: Option<Arc<Credentials>>,
}

/// What a user of a kubeconfig presents.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct Credentials {
    pub(crate) authorization: Option<HeaderValue>,
    /// A certificate and its key, as PEM.
    pub(crate) client_certificate: Option<(Vec<u8>, Vec<u8>)>,
}

impl Credentials {
    pub(crate) fn identity(&self) -> Option<(&[u8], &[u8])> {
        self.client_certificate.as_ref().map(|(certificate, key)| (&certificate[..], &key[..]))
    }
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// A URL or a Service reference.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Location {
    Url(String),
    Service { namespace: String, name: String, port: u16, path: String },
}

impl WebhookClientConfig {
    pub(crate) fn read(given: &Json) -> WebhookClientConfig {
        let service = &given["service"];
        let location = match given["url"].as_str() {
            Some(url) => Location::Url(merge_slashes(url)),
            None => Location::Service {
                namespace: object::text(service, "namespace").to_owned(),
                name: object::text(service, "name").to_owned(),
                port: service["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or(443),
                path: object::text(service, "path").trim_start_matches('/').to_owned(),
            },
        };
        WebhookClientConfig {
            location,
            ca_bundle: STANDARD.decode(object::text(given, "caBundle")).unwrap_or_default().into(),
            insecure_skip_tls_verify: object::flag(given, "insecureSkipTLSVerify"),
            uses_front_proxy: false,
            credentials: None,
        }
    }

    /// The same, authenticating with the front-proxy certificate.
    pub(crate) fn with_proxy(self) -> WebhookClientConfig {
        WebhookClientConfig { uses_front_proxy: true, ..self }
    }

    /// `host:port`, by which its credentials are chosen.
    pub(crate) fn authority(&self) -> Option<String> {
        match &self.location {
            Location::Url(url) => {
                let url = Url::parse(url).ok()?;
                Some(format!("{}:{}", url.host_str()?, url.port_or_known_default()?))
            }
            Location::Service { namespace, name, port, .. } => Some(format!("{name}.{namespace}.svc:{port}")),
        }
    }

    /// Its URL. For a Service, the host is the name that the certificate must have. There is no port, so that the
    /// port of the resolved endpoint is used.
    pub(crate) fn url(&self) -> String {
        match &self.location {
            Location::Url(url) => url.clone(),
            Location::Service { namespace, name, path, .. } => {
                format!("https://{name}.{namespace}.svc/{path}")
            }
        }
    }
}

pub(crate) fn is_loopback(url: &str) -> bool {
    let Ok(url) = Url::parse(url) else { return false };
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// A URL without empty segments in its path. client-go drops them, and a server in Go would answer with a redirect.
fn merge_slashes(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://") else { return url.to_owned() };
    let (path, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let path: String = path.split_inclusive('/').filter(|segment| *segment != "/").collect();
    format!("{scheme}://{path}{query}")
}
