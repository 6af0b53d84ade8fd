//! The kubeconfig file of a token webhook. Upstream: apiserver/pkg/util/webhook.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use reqwest::redirect::Policy;
use reqwest::{Client, Proxy, Url};
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::auth::config::files;
use crate::auth::{AuthenticationConfigError as ConfigError, http_client};

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Kubeconfig {
    clusters: Vec<Named>,
    users: Vec<Named>,
    contexts: Vec<Named>,
    current_context: String,
}

/// An entry of one of the three lists.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Named {
    name: String,
    cluster: Cluster,
    user: AuthInfo,
    context: Context,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct Cluster {
    server: String,
    certificate_authority: String,
    certificate_authority_data: String,
    insecure_skip_tls_verify: bool,
    proxy_url: String,
    tls_server_name: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct AuthInfo {
    client_certificate: String,
    client_certificate_data: String,
    client_key: String,
    client_key_data: String,
    token: String,
    #[serde(rename = "tokenFile")]
    token_file: String,
    username: String,
    password: String,
    exec: Option<IgnoredAny>,
    auth_provider: Option<IgnoredAny>,
    r#as: Option<IgnoredAny>,
}

/// The webhook's URL, and a client with the credentials for it.
pub(super) fn load(path: &Path) -> Result<(Url, Client), ConfigError> {
    let config: Kubeconfig = files::decode(path, &files::read_text(path)?)?;
    let malformed = |why: String| ConfigError::malformed(path, why);
    let find = |list: Vec<Named>, kind: &str, name: &str| {
        let found = list.into_iter().find(|entry| entry.name == name);
        found.ok_or_else(|| malformed(format!("there is no {kind} named {name:?}")))
    };
    if config.current_context.is_empty() && config.contexts.iter().all(|entry| !entry.name.is_empty()) {
        return Err(malformed("current-context is not set".to_owned()));
    }
    let context = find(config.contexts, "context", &config.current_context)?.context;
    let cluster = find(config.clusters, "cluster", &context.cluster)?.cluster;
    let user = match context.user.as_str() {
        "" => AuthInfo::default(),
        name => find(config.users, "user", name)?.user,
    };
    let unsupported = [
        ("tls-server-name", cluster.tls_server_name),
        ("exec", user.exec),
        ("auth-provider", user.auth_provider),
        ("as", user.r#as),
    ];
    if let Some((field, _)) = unsupported.iter().find(|(_, given)| given.is_some()) {
        return Err(malformed(format!("{field} is not supported for a token webhook")));
    }
    let url = Url::parse(&cluster.server).ok().filter(|url| ["https", "http"].contains(&url.scheme()));
    let url = url.ok_or_else(|| malformed("server must be an https or http URL".to_owned()))?;
    if !http_client::is_loopback(url.as_str()) && (url.scheme() == "http" || cluster.insecure_skip_tls_verify)
    {
        tracing::warn!(file = %path.display(), "tokens are sent to a webhook whose identity is not verified");
    }

    // Paths are relative to the kubeconfig.
    let read = |file: &str| files::read_text(&path.parent().unwrap_or(path).join(file));
    let pem = |field: &str, data: &str, file: &str| match (data, file) {
        ("", "") => Ok(Vec::new()),
        ("", file) => match read(file)? {
            text if text.is_empty() => Err(malformed(format!("the file of {field} is empty"))),
            text => Ok(text.into_bytes()),
        },
        (data, _) => STANDARD
            .decode(data.split_whitespace().collect::<String>())
            .map_err(|_| malformed(format!("{field}-data is not base64"))),
    };
    let ca =
        pem("certificate-authority", &cluster.certificate_authority_data, &cluster.certificate_authority)?;
    let certificate = pem("client-certificate", &user.client_certificate_data, &user.client_certificate)?;
    let key = pem("client-key", &user.client_key_data, &user.client_key)?;
    if cluster.insecure_skip_tls_verify && !ca.is_empty() {
        return Err(malformed("insecure-skip-tls-verify contradicts certificate-authority".to_owned()));
    }
    if certificate.is_empty() != key.is_empty() {
        return Err(malformed("client-certificate and client-key must be given together".to_owned()));
    }
    let authorization = if !user.token_file.is_empty() {
        Some(format!("Bearer {}", read(&user.token_file)?.trim()))
    } else if !user.token.is_empty() {
        Some(format!("Bearer {}", user.token))
    } else if !user.username.is_empty() {
        Some(format!("Basic {}", STANDARD.encode(format!("{}:{}", user.username, user.password))))
    } else {
        None
    };
    let mut headers = HeaderMap::new();
    if let Some(authorization) = authorization {
        let mut value = HeaderValue::from_str(&authorization).map_err(|_| {
            malformed("the token has characters that are invalid in an HTTP header".to_owned())
        })?;
        value.set_sensitive(true);
        headers.insert(AUTHORIZATION, value);
    }

    let ca = (!cluster.insecure_skip_tls_verify).then_some(ca.as_slice());
    let identity = (!key.is_empty()).then_some((certificate.as_slice(), key.as_slice()));
    let mut builder =
        http_client::client(url.as_str(), ca, identity).map_err(|error| malformed(error.to_string()))?;
    if !cluster.proxy_url.is_empty() {
        let proxy = Proxy::all(&cluster.proxy_url)
            .map_err(|_| malformed("proxy-url is not a valid URL".to_owned()))?;
        builder = builder.proxy(proxy);
    }
    let client = builder.default_headers(headers).redirect(Policy::none()).build();
    Ok((url, client.map_err(|error| malformed(error.to_string()))?))
}
