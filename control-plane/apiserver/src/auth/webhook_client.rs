//! The kubeconfig file of a token, authorization or audit webhook. Upstream: apiserver/pkg/util/webhook.

use std::path::Path;

use reqwest::header::AUTHORIZATION;
use reqwest::{Client, Proxy, Url};

use crate::auth::{AuthenticationConfigError as ConfigError, http_client, kubeconfig};
use crate::client_config::is_loopback;

/// The webhook's URL, and a client with the credentials for it.
pub(crate) fn load(path: &Path, purpose: &str) -> Result<(Url, Client), ConfigError> {
    let config = kubeconfig::load(&[path], None, purpose)?;
    let url = config.server;
    if !is_loopback(url.as_str()) && (url.scheme() == "http" || config.insecure_skip_tls_verify) {
        tracing::warn!(file = %path.display(), "the identity of {purpose} is not verified");
    }
    let mut builder = http_client::builder(url.as_str(), config.tls);
    if let Some(proxy) = config.proxy_url {
        let proxy =
            Proxy::all(proxy).map_err(|_| ConfigError::malformed(path, "proxy-url is not a valid URL"))?;
        builder = builder.proxy(proxy);
    }
    let headers = config.authorization.map(|value| (AUTHORIZATION, value)).into_iter().collect();
    let client = builder.default_headers(headers).build();
    Ok((url, client.map_err(|error| ConfigError::malformed(path, error))?))
}
