//! The file of `egress-selector-config-file`. It is read with the authentication flags, whose issuers refer to it.
//! Konnectivity's `GRPC` protocol is not implemented.
//!
//! Upstream: `EgressSelectorConfiguration` of `apiserver.k8s.io`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use reqwest::Url;
use rustls::pki_types::ServerName;
use serde::Deserialize;

use super::{AuthenticationConfigError as ConfigError, files};
use crate::auth::http_client;
use crate::egress::{Dialer, Dialers};

const KIND: &str = "EgressSelectorConfiguration";
const VERSIONS: [&str; 2] = ["apiserver.k8s.io/v1beta1", "apiserver.k8s.io/v1alpha1"];

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Configuration {
    api_version: String,
    kind: String,
    #[serde(default)]
    egress_selections: Vec<Selection>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Selection {
    name: Name,
    connection: Connection,
}

#[derive(Deserialize, PartialEq, Eq, Hash)]
#[serde(rename_all = "lowercase")]
enum Name {
    Cluster,
    #[serde(alias = "master")]
    ControlPlane,
    Etcd,
}

#[derive(Deserialize)]
#[serde(tag = "proxyProtocol", content = "transport", deny_unknown_fields)]
enum Connection {
    Direct,
    #[serde(rename = "HTTPConnect")]
    HttpConnect(Transport),
}

#[derive(Deserialize)]
#[serde(rename_all = "lowercase", rename_all_fields = "camelCase", deny_unknown_fields)]
enum Transport {
    Tcp { url: String, tls_config: Option<TlsConfig> },
    Uds { uds_name: PathBuf },
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct TlsConfig {
    ca_bundle: Option<PathBuf>,
    client_cert: PathBuf,
    client_key: PathBuf,
    tls_server_name: Option<String>,
}

pub(super) fn load(path: &Path) -> Result<Dialers, ConfigError> {
    let config: Configuration = files::decode(path, &files::read_text(path)?)?;
    if config.kind != KIND || !VERSIONS.contains(&config.api_version.as_str()) {
        return Err(ConfigError::malformed(
            path,
            format!("expected apiVersion {} and kind {KIND}", VERSIONS[0]),
        ));
    }
    let mut dialers = HashMap::new();
    for Selection { name, connection } in config.egress_selections {
        let dialer = match connection {
            Connection::Direct => Dialer::Direct,
            Connection::HttpConnect(Transport::Uds { uds_name }) => Dialer::Unix(uds_name),
            Connection::HttpConnect(Transport::Tcp { url, tls_config }) => tcp(path, &url, tls_config)?,
        };
        if dialers.insert(name, dialer).is_some() {
            return Err(ConfigError::malformed(path, "egressSelections has a name twice"));
        }
    }
    if dialers.get(&Name::Etcd).is_some_and(Dialer::is_proxy) {
        return Err(ConfigError::malformed(path, "a proxy for etcd is not supported"));
    }
    let control_plane = dialers.remove(&Name::ControlPlane).unwrap_or_default();
    Ok(Dialers { control_plane, cluster: dialers.remove(&Name::Cluster) })
}

fn tcp(path: &Path, url: &str, tls: Option<TlsConfig>) -> Result<Dialer, ConfigError> {
    let wrong = || ConfigError::malformed(path, "url must be https with a tlsConfig, or http without one");
    let scheme = if tls.is_some() { "https" } else { "http" };
    let url = Url::parse(url).ok().filter(|url| url.scheme() == scheme).ok_or_else(wrong)?;
    let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or_else(wrong)?;
    let authority = format!("{host}:{port}");
    let Some(tls) = tls else { return Ok(Dialer::Tcp { authority, tls: None }) };
    let ca = tls.ca_bundle.as_deref().map(files::read_text).transpose()?;
    if ca.as_ref().is_some_and(String::is_empty) {
        return Err(ConfigError::malformed(path, "the file of caBundle is empty"));
    }
    let (certificate, key) = (files::read_text(&tls.client_cert)?, files::read_text(&tls.client_key)?);
    let config = http_client::tls(
        Some(ca.unwrap_or_default().as_bytes()),
        Some((certificate.as_bytes(), key.as_bytes())),
    );
    let config = config.map_err(|error| ConfigError::malformed(path, error))?;
    let name = tls.tls_server_name.as_deref().filter(|name| !name.is_empty()).unwrap_or(host);
    let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(|error| ConfigError::malformed(path, format!("tlsServerName: {error}")))?;
    Ok(Dialer::Tcp { authority, tls: Some((Arc::new(config), name)) })
}
