//! `CredentialProviderConfig`. Upstream: `pkg/credentialprovider/plugin/config.go`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use skiff_apimachinery::{duration, text, yaml};

const MAX_BYTES: usize = 1 << 20;
const VERSIONS: [&str; 3] = ["v1", "v1beta1", "v1alpha1"];

/// It quotes no value: `args` and `env` may hold keys.
#[derive(Debug, thiserror::Error)]
pub(super) enum ConfigError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error(transparent)]
    Yaml(#[from] yaml::YamlError),
    #[error("it must be a CredentialProviderConfig of kubelet.config.k8s.io/v1 with a list of providers")]
    Kind,
    #[error("providers[{0}] is ignored: {1} is missing or invalid")]
    Invalid(usize, String),
    #[error("providers[{0}] is ignored: {1} is not a known key")]
    Unknown(usize, String),
}

/// Not `Debug`: it may hold secrets.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Spec {
    pub(super) name: String,
    pub(super) match_images: Vec<String>,
    pub(super) default_cache_duration: Option<GoDuration>,
    pub(super) api_version: String,
    pub(super) args: Option<Vec<String>>,
    pub(super) env: Option<Vec<Variable>>,
    pub(super) token_attributes: Option<TokenAttributes>,
    #[serde(flatten)]
    unknown: BTreeMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
pub(super) struct Variable {
    pub(super) name: String,
    pub(super) value: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(super) struct TokenAttributes {
    pub(super) service_account_token_audience: String,
    /// Kubernetes 1.33 had none.
    pub(super) cache_type: Option<CacheType>,
    pub(super) require_service_account: bool,
    pub(super) required_service_account_annotation_keys: Option<Vec<String>>,
    pub(super) optional_service_account_annotation_keys: Option<Vec<String>>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
pub(super) enum CacheType {
    Token,
    ServiceAccount,
}

#[derive(Clone, Copy)]
pub(super) struct GoDuration(pub(super) Duration);

impl<'de> Deserialize<'de> for GoDuration {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let nanoseconds = duration::parse(&String::deserialize(deserializer)?).map_err(D::Error::custom)?;
        Ok(GoDuration(Duration::from_nanos(nanoseconds.max(0).unsigned_abs())))
    }
}

/// The valid providers of a file, or of the files of a directory, and what is wrong with the others. Blocks.
pub(super) fn load(path: &Path) -> (Vec<Spec>, Vec<(PathBuf, ConfigError)>) {
    let is_config =
        |file: &PathBuf| file.extension().is_some_and(|end| end == "yaml" || end == "yml" || end == "json");
    let mut files: Vec<PathBuf> = match fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(is_config).collect(),
        Err(_) => vec![path.to_owned()],
    };
    files.sort();
    let (mut specs, mut errors) = (Vec::new(), Vec::new());
    for file in files {
        for provider in read(&file).unwrap_or_else(|error| vec![Err(error)]) {
            match provider {
                Ok(spec) => specs.push(spec),
                Err(error) => errors.push((file.clone(), error)),
            }
        }
    }
    (specs, errors)
}

fn read(file: &Path) -> Result<Vec<Result<Spec, ConfigError>>, ConfigError> {
    let config = yaml::parse(&text::read(file, MAX_BYTES)?)?.0.into_value();
    let is_config = config["kind"] == "CredentialProviderConfig"
        && is_version_of("kubelet.config.k8s.io/", config["apiVersion"].as_str().unwrap_or_default());
    let providers = config["providers"].as_array().filter(|_| is_config).ok_or(ConfigError::Kind)?;
    Ok(providers.iter().enumerate().map(|(index, provider)| validate(index, provider)).collect())
}

fn is_version_of(group: &str, api_version: &str) -> bool {
    api_version.strip_prefix(group).is_some_and(|version| VERSIONS.contains(&version))
}

fn validate(index: usize, provider: &Value) -> Result<Spec, ConfigError> {
    let spec: Spec = serde_path_to_error::deserialize(provider)
        .map_err(|error| ConfigError::Invalid(index, error.path().to_string()))?;
    // A mistyped `tokenAttributes` would have the plugin use the node's identity for every pod.
    if let Some(key) = spec.unknown.keys().next() {
        return Err(ConfigError::Unknown(index, key.clone()));
    }
    let token = spec.token_attributes.as_ref();
    let rules = [
        ("name", !matches!(&*spec.name, "" | "." | "..") && !spec.name.contains('/')),
        ("matchImages", !spec.match_images.is_empty()),
        ("defaultCacheDuration", spec.default_cache_duration.is_some()),
        ("apiVersion", is_version_of("credentialprovider.kubelet.k8s.io/", &spec.api_version)),
        (
            "serviceAccountTokenAudience",
            token.is_none_or(|token| !token.service_account_token_audience.is_empty()),
        ),
    ];
    match rules.into_iter().find(|(_, holds)| !holds) {
        Some((field, _)) => Err(ConfigError::Invalid(index, field.to_owned())),
        None => Ok(spec),
    }
}
