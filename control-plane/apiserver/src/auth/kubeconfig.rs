//! Reads kubeconfig files. Upstream: `client-go/tools/clientcmd`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use reqwest::Url;
use reqwest::header::HeaderValue;
use rustls::ClientConfig;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::config::files;
use super::{AuthenticationConfigError as ConfigError, http_client};
use crate::client_config::Credentials;

/// The server and the credentials of one context. Upstream: `rest.Config`.
#[non_exhaustive]
pub struct RestConfig {
    /// An https or http URL.
    pub server: Url,
    /// The trusted CAs, and the client certificate.
    pub tls: ClientConfig,
    /// Whether `tls` accepts any server certificate.
    pub insecure_skip_tls_verify: bool,
    /// The `Authorization` header, marked as sensitive.
    pub authorization: Option<HeaderValue>,
    /// The cluster's `proxy-url`, not validated.
    pub proxy_url: Option<String>,
}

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
    /// The file that has it. Its paths are relative to that.
    #[serde(skip)]
    file: PathBuf,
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

/// Loads a context, by default `current-context`. As with `KUBECONFIG`, the files are merged, and the first that has a
/// name or a `current-context` wins. `purpose` completes the error "exec is not supported for ...".
///
/// # Errors
/// A file cannot be read or is malformed, or the context uses `tls-server-name`, `exec`, `auth-provider` or `as`.
pub fn load(paths: &[&Path], context: Option<&str>, purpose: &str) -> Result<RestConfig, ConfigError> {
    let config = merge(paths)?;
    let all = std::env::join_paths(paths).unwrap_or_else(|_| paths[0].into());
    let malformed = |why: String| ConfigError::malformed(&all, why);
    let find = |list: Vec<Named>, kind: &str, name: &str| {
        let found = list.into_iter().find(|entry| entry.name == name);
        found.ok_or_else(|| malformed(format!("there is no {kind} named {name:?}")))
    };
    let context = context.unwrap_or(&config.current_context);
    if context.is_empty() && config.contexts.iter().all(|entry| !entry.name.is_empty()) {
        return Err(malformed("current-context is not set".to_owned()));
    }
    let context = find(config.contexts, "context", context)?.context;
    let Named { cluster, file: cluster_file, .. } = find(config.clusters, "cluster", &context.cluster)?;
    let Named { user, file: user_file, .. } = match context.user.as_str() {
        "" => Named::default(),
        name => find(config.users, "user", name)?,
    };
    if cluster.tls_server_name.is_some() {
        return Err(malformed(format!("tls-server-name is not supported for {purpose}")));
    }
    let credentials = credentials(&user_file, &user, purpose)?;
    let server = Url::parse(&cluster.server).ok().filter(|url| ["https", "http"].contains(&url.scheme()));
    let server = server.ok_or_else(|| malformed("server must be an https or http URL".to_owned()))?;

    let (data, file) = (&cluster.certificate_authority_data, &cluster.certificate_authority);
    let ca = pem(&cluster_file, "certificate-authority", data, file)?;
    if cluster.insecure_skip_tls_verify && !ca.is_empty() {
        return Err(malformed("insecure-skip-tls-verify contradicts certificate-authority".to_owned()));
    }
    let ca = (!cluster.insecure_skip_tls_verify).then_some(ca.as_slice());
    Ok(RestConfig {
        server,
        tls: http_client::tls(ca, credentials.identity()).map_err(|error| malformed(error.to_string()))?,
        insecure_skip_tls_verify: cluster.insecure_skip_tls_verify,
        authorization: credentials.authorization,
        proxy_url: Some(cluster.proxy_url).filter(|url| !url.is_empty()),
    })
}

/// The users of a kubeconfig, each named after the webhooks that get its credentials. Upstream:
/// `AuthenticationInfoResolver`.
#[derive(Debug, Clone, Default)]
pub(crate) struct WebhookUsers(HashMap<String, Arc<Credentials>>);

impl WebhookUsers {
    pub(crate) fn load(path: &Path) -> Result<WebhookUsers, ConfigError> {
        let (config, mut users) = (merge(&[path])?, HashMap::new());
        for Named { name, user, .. } in config.users {
            let credentials = credentials(path, &user, "admission webhooks")?;
            http_client::tls(None, credentials.identity())
                .map_err(|error| ConfigError::malformed(path, error))?;
            users.insert(name, Arc::new(credentials));
        }
        let current = config
            .contexts
            .iter()
            .find(|entry| !entry.name.is_empty() && entry.name == config.current_context);
        if let Some(fallback) = current.and_then(|entry| users.get(&entry.context.user)).cloned() {
            users.entry("*".to_owned()).or_insert(fallback);
        }
        Ok(WebhookUsers(users))
    }

    /// The most specific user for `host:port`. A name may begin with `*.`, and may leave out port 443.
    pub(crate) fn of(&self, authority: &str) -> Option<Arc<Credentials>> {
        let find = |name: &str| {
            let mut wildcards = name.match_indices('.').map(|(at, _)| format!("*{}", &name[at..]));
            self.0.get(name).or_else(|| wildcards.find_map(|wildcard| self.0.get(&wildcard)))
        };
        [Some(authority), authority.strip_suffix(":443"), Some("*")]
            .into_iter()
            .flatten()
            .find_map(find)
            .cloned()
    }
}

fn credentials(file: &Path, user: &AuthInfo, purpose: &str) -> Result<Credentials, ConfigError> {
    let unsupported = [("exec", user.exec), ("auth-provider", user.auth_provider), ("as", user.r#as)];
    if let Some((field, _)) = unsupported.iter().find(|(_, given)| given.is_some()) {
        return Err(ConfigError::malformed(file, format!("{field} is not supported for {purpose}")));
    }
    let certificate =
        pem(file, "client-certificate", &user.client_certificate_data, &user.client_certificate)?;
    let key = pem(file, "client-key", &user.client_key_data, &user.client_key)?;
    if certificate.is_empty() != key.is_empty() {
        return Err(ConfigError::malformed(file, "client-certificate and client-key must be given together"));
    }
    let client_certificate = (!key.is_empty()).then_some((certificate, key));
    Ok(Credentials { authorization: authorization(file, user)?, client_certificate })
}

fn merge(paths: &[&Path]) -> Result<Kubeconfig, ConfigError> {
    let mut merged = Kubeconfig::default();
    for path in paths {
        let config: Kubeconfig = files::decode(path, &files::read_text(path)?)?;
        let located = |entry| Named { file: path.to_path_buf(), ..entry };
        merged.clusters.extend(config.clusters.into_iter().map(located));
        merged.users.extend(config.users.into_iter().map(located));
        merged.contexts.extend(config.contexts);
        if merged.current_context.is_empty() {
            merged.current_context = config.current_context;
        }
    }
    Ok(merged)
}

fn read_relative(kubeconfig: &Path, file: &str) -> Result<String, ConfigError> {
    files::read_text(&kubeconfig.parent().unwrap_or(kubeconfig).join(file))
}

/// The content of `<field>-data`, or else of the file that `field` names; empty without either.
fn pem(kubeconfig: &Path, field: &str, data: &str, file: &str) -> Result<Vec<u8>, ConfigError> {
    let malformed = |why: String| ConfigError::malformed(kubeconfig, why);
    match (data, file) {
        ("", "") => Ok(Vec::new()),
        ("", file) => match read_relative(kubeconfig, file)? {
            text if text.is_empty() => Err(malformed(format!("the file of {field} is empty"))),
            text => Ok(text.into_bytes()),
        },
        (data, _) => STANDARD
            .decode(data.split_whitespace().collect::<String>())
            .map_err(|_| malformed(format!("{field}-data is not base64"))),
    }
}

fn authorization(kubeconfig: &Path, user: &AuthInfo) -> Result<Option<HeaderValue>, ConfigError> {
    let text = if !user.token_file.is_empty() {
        format!("Bearer {}", read_relative(kubeconfig, &user.token_file)?.trim())
    } else if !user.token.is_empty() {
        format!("Bearer {}", user.token)
    } else if !user.username.is_empty() {
        format!("Basic {}", STANDARD.encode(format!("{}:{}", user.username, user.password)))
    } else {
        return Ok(None);
    };
    let mut value = HeaderValue::from_str(&text).map_err(|_| {
        ConfigError::malformed(kubeconfig, "the token has characters that are invalid in an HTTP header")
    })?;
    value.set_sensitive(true);
    Ok(Some(value))
}
