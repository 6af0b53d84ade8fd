//! Where a program is that the server asks, as users write it: a `clientConfig`, or the `spec` of an `APIService`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use crate::error::Cause;
use crate::object;

/// Where a program is, and how it is known.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct WebhookClientConfig {
    pub(crate) location: Location,
    /// The authorities of its certificate; empty for those of the system.
    pub(crate) ca_bundle: Arc<[u8]>,
    /// Any certificate does.
    pub(crate) insecure_skip_tls_verify: bool,
    /// It is shown the certificate of the proxy that this server is.
    pub(crate) uses_front_proxy: bool,
}

/// Where it is.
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

    /// One that believes what this server says of who asks.
    pub(crate) fn with_proxy(self) -> WebhookClientConfig {
        WebhookClientConfig { uses_front_proxy: true, ..self }
    }

    /// Its URL. That of a service names whom the certificate must be for, and no port: where there is none, the
    /// connection goes to that of the address.
    pub(crate) fn url(&self) -> String {
        match &self.location {
            Location::Url(url) => url.clone(),
            Location::Service { namespace, name, path, .. } => {
                format!("https://{name}.{namespace}.svc/{path}")
            }
        }
    }

    /// What is wrong with one, which stands in this field.
    pub(crate) fn problems(given: &Json, field: &str) -> Vec<Cause> {
        let mut problems = Vec::new();
        if given["url"].is_string() == given["service"].is_object() {
            problems.push(Cause::required(field, "exactly one of url or service is required"));
        }
        if given["url"].as_str().is_some_and(|url| !url.starts_with("https://")) {
            let why = "'https' is the only allowed URL scheme; desired format: https://host[/path]";
            problems.push(Cause::invalid(format!("{field}.url"), &given["url"], why));
        }
        problems
    }
}
