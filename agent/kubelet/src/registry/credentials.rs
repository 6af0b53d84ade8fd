//! Credentials for registries, from pull secrets and the node's Docker configuration.
//!
//! Upstream: `pkg/credentialprovider`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use serde::Deserialize;
use sha2::{Digest, Sha256};
use skiff_cri::pb::AuthConfig;
use skiff_kube::Object;
use skiff_kube::core::Secret;

use super::reference::canonical_registry;

/// One way to log in.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Credential {
    pub(crate) auth: AuthConfig,
    /// The UID of its Secret, or its service account; `None` for the node's own, which every pod may use.
    pub(crate) owner: Option<String>,
}

impl Credential {
    /// Stands for it without showing it.
    pub(crate) fn digest(&self) -> String {
        let AuthConfig { username, password, identity_token, registry_token, .. } = &self.auth;
        sha256(&format!("{:?}", (username, password, identity_token, registry_token)))
    }
}

pub(crate) fn sha256(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    username: String,
    pub(crate) password: String,
    auth: String,
    identitytoken: String,
    registrytoken: String,
}

#[derive(Deserialize)]
struct DockerConfig {
    #[serde(default)]
    auths: BTreeMap<String, Entry>,
}

fn parse<T: for<'a> Deserialize<'a>>(json: &[u8]) -> Option<T> {
    serde_json::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json)).ok()
}

/// Those of a Secret for a repository; `None` where it is no Docker configuration.
pub(crate) fn of_secret(secret: &Secret, repository: &str) -> Option<Vec<Credential>> {
    let data = |key: &str| Some(secret.data.as_ref()?.get(key)?.0.as_slice());
    let entries = match secret.type_.as_deref()? {
        "kubernetes.io/dockerconfigjson" => parse::<DockerConfig>(data(".dockerconfigjson")?)?.auths,
        "kubernetes.io/dockercfg" => parse(data(".dockercfg")?)?,
        _ => return None,
    };
    Some(matching(entries, repository, Some(secret.uid())))
}

/// Those of the first Docker configuration that the node has. It blocks.
pub(crate) fn of_node(root_dir: &Path, repository: &str) -> Vec<Credential> {
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    let files = [root_dir.join("config.json"), home.join(".docker/config.json")];
    let config = files.iter().find_map(|file| parse::<DockerConfig>(&std::fs::read(file).ok()?));
    config.map(|config| matching(config.auths, repository, None)).unwrap_or_default()
}

/// The most specific first.
pub(crate) fn matching(
    entries: BTreeMap<String, Entry>,
    repository: &str,
    owner: Option<&str>,
) -> Vec<Credential> {
    let mut entries: Vec<_> = entries
        .into_iter()
        .filter_map(|(key, entry)| Some((specificity(&key, repository)?, entry)))
        .collect();
    entries.sort_by_key(|(specificity, _)| std::cmp::Reverse(*specificity));
    let credential = |entry: Entry| {
        let decoded = STANDARD_NO_PAD
            .decode(entry.auth.trim().trim_end_matches('='))
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = decoded.as_deref().and_then(|text| text.split_once(':'));
        let (username, password) =
            pair.map_or((entry.username, entry.password), |(user, password)| (user.into(), password.into()));
        let (identity_token, registry_token) = (entry.identitytoken, entry.registrytoken);
        let auth = AuthConfig { username, password, identity_token, registry_token, ..Default::default() };
        (auth != AuthConfig::default()).then(|| Credential { auth, owner: owner.map(str::to_owned) })
    };
    entries.into_iter().filter_map(|(_, entry)| credential(entry)).collect()
}

/// How closely a key such as `https://*.example.com:5000/team` covers a repository; `None` if it does not.
pub(crate) fn specificity(key: &str, repository: &str) -> Option<(usize, bool)> {
    let key = key.split_once("://").map_or(key, |(_, rest)| rest);
    let (host, path) = key.split_once('/').unwrap_or((key, ""));
    let path = ["v1/", "v2/"].iter().find_map(|version| path.strip_prefix(version)).unwrap_or(path);
    let path = if matches!(path, "v1" | "v2") { "" } else { path };
    let (registry, name) = repository.split_once('/')?;
    let (host, registry) = (canonical_registry(host).to_ascii_lowercase(), registry.to_ascii_lowercase());
    let parts = |host: &str| host.split(['.', ':']).map(str::to_owned).collect::<Vec<_>>();
    let (patterns, labels) = (parts(&host), parts(&registry));
    let covers = |(pattern, label): (&String, &String)| match pattern.split_once('*') {
        Some((before, after)) => label.strip_prefix(before).is_some_and(|rest| rest.ends_with(after)),
        None => pattern == label,
    };
    let same_port =
        host.rsplit_once(':').map(|parts| parts.1) == registry.rsplit_once(':').map(|parts| parts.1);
    let matches = same_port
        && patterns.len() == labels.len()
        && patterns.iter().zip(&labels).all(covers)
        && name.starts_with(path);
    matches.then_some((path.len(), !host.contains('*')))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use serde_json::json;

    use super::*;
    use crate::testing::object;

    #[test]
    fn a_registry_gets_its_own_credentials_and_no_others() {
        let user = |name: &str| json!({"username": name, "password": "hunter2"});
        let config = json!({"auths": {
            "https://index.docker.io/v1/": {"auth": STANDARD.encode("hub:with:colon")},
            "*.example.com": user("any"),
            "r.example.com/team": user("team"),
            "r.example.com:5000": user("port"),
        }});
        let data = json!({".dockerconfigjson": STANDARD.encode(format!("\u{feff}{config}"))});
        let secret: Secret =
            object(json!({"metadata": {}, "type": "kubernetes.io/dockerconfigjson", "data": data}));
        let users = |repository| -> Vec<_> {
            of_secret(&secret, repository).unwrap().into_iter().map(|c| c.auth.username).collect()
        };
        assert_eq!(users("r.example.com/team/app"), ["team", "any"]);
        assert_eq!(users("r.example.com:5000/app"), ["port"]);
        for other in ["example.com/app", "a.r.example.com/app", "r.example.com.evil.org/app", "quay.io/app"] {
            assert_eq!(users(other), [""; 0], "{other}");
        }
        let hub = of_secret(&secret, "docker.io/library/nginx").unwrap();
        assert_eq!(hub[0].auth.password, "with:colon");
        assert!(!format!("{hub:?}").contains("colon"));
    }
}
