//! How to reach a webhook or an aggregated API server: a `clientConfig`, or the `spec` of an APIService.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/webhook`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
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
            Some(url) => Location::Url(url.to_owned()),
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
        }
    }

    /// The same, authenticating with the front-proxy certificate.
    pub(crate) fn with_proxy(self) -> WebhookClientConfig {
        WebhookClientConfig { uses_front_proxy: true, ..self }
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
