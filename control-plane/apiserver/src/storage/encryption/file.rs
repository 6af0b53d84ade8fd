//! Reads and validates the file of `--encryption-provider-config`.
//!
//! Upstream: `k8s.io/apiserver/pkg/apis/apiserver/validation/validation_encryption.go`.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::IgnoredAny;
use skiff_schema::decode::{DecodeError, Document, Syntax};

use super::kms::Kms;
use super::provider::{Cipher, Transformer};
use super::{GroupResource, Providers};

const API_VERSION: &str = "apiserver.config.k8s.io/v1";
const KIND: &str = "EncryptionConfiguration";

/// An invalid EncryptionConfiguration file. No message contains a secret.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EncryptionConfigError {
    /// It is not YAML or JSON.
    #[error("it is neither YAML nor JSON: {0}")]
    Syntax(DecodeError),
    /// A field is unknown, or of another type.
    #[error("invalid {KIND}: {0}")]
    Shape(String),
    /// A field has a value that cannot be used.
    #[error("{field}: {why}")]
    Invalid {
        /// Its path.
        field: String,
        /// The cause.
        why: String,
    },
}

type Result<T> = std::result::Result<T, EncryptionConfigError>;

fn invalid<T>(field: &str, why: impl Into<String>) -> Result<T> {
    Err(EncryptionConfigError::Invalid { field: field.to_owned(), why: why.into() })
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct File {
    api_version: String,
    kind: String,
    resources: Vec<ResourceConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ResourceConfiguration {
    resources: Vec<String>,
    providers: Vec<ProviderConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ProviderConfiguration {
    aescbc: Option<KeyList>,
    aesgcm: Option<KeyList>,
    secretbox: Option<KeyList>,
    identity: Option<IgnoredAny>,
    kms: Option<KmsConfiguration>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct KmsConfiguration {
    api_version: String,
    name: String,
    endpoint: String,
    timeout: Option<String>,
    cachesize: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct KeyList {
    keys: Vec<Key>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Key {
    name: String,
    secret: String,
}

/// The providers by the resources or wildcards that they are for.
pub(super) fn parse(text: &[u8]) -> Result<HashMap<GroupResource, Providers>> {
    let document = Document::parse(text, Syntax::Yaml).map_err(EncryptionConfigError::Syntax)?;
    let file: File = serde_json::from_value(document.into_value()).map_err(shape)?;
    if (file.api_version.as_str(), file.kind.as_str()) != (API_VERSION, KIND) {
        return invalid("kind", format!("must be {KIND} of {API_VERSION}"));
    }
    if file.resources.is_empty() {
        return invalid("resources", "at least one resource is required");
    }
    let mut names = HashSet::new();
    for kms in
        file.resources.iter().flat_map(|entry| &entry.providers).filter_map(|provider| provider.kms.as_ref())
    {
        if !names.insert(&kms.name) {
            return invalid("resources", format!("two kms providers are named {:?}", kms.name));
        }
    }
    let mut rules: HashMap<GroupResource, Providers> = HashMap::new();
    for (position, entry) in file.resources.iter().enumerate() {
        let field = format!("resources[{position}]");
        let providers = providers(&entry.providers, &format!("{field}.providers"))?;
        let field = format!("{field}.resources");
        if entry.resources.is_empty() {
            return invalid(&field, "at least one resource is required");
        }
        for name in &entry.resources {
            let resource = resource(name, &field)?;
            if resource.wildcards().iter().any(|wildcard| rules.contains_key(wildcard)) {
                return invalid(&field, format!("resource {name:?} is masked by an earlier wildcard"));
            }
            rules.entry(resource).or_default().0.extend(providers.iter().cloned());
        }
    }
    Ok(rules)
}

/// serde quotes a value of the wrong type, and an unknown field; either may be a misplaced secret.
fn shape(error: serde_json::Error) -> EncryptionConfigError {
    let message = error.to_string();
    let what = if message.starts_with("unknown field") {
        "a field is unknown"
    } else {
        "a value has the wrong type"
    };
    let expected = message.rsplit_once(", expected ").map_or("another", |(_, expected)| expected);
    EncryptionConfigError::Shape(format!("{what}, expected {expected}"))
}

fn resource(name: &str, field: &str) -> Result<GroupResource> {
    let (resource, group) = name.split_once('.').unwrap_or((name, ""));
    let why = match (resource, group) {
        _ if name != name.to_lowercase() => "resource name should not contain capital letters",
        _ if name == "*" => {
            "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources"
        }
        ("", _) => "names no resource",
        (_, "events.k8s.io") => "these objects are stored as 'events' of the core group; use that name",
        (_, "extensions") => "'extensions' group has been removed and cannot be used for encryption",
        (resource, "*") if resource != "*" => "encrypting the same resource across groups is not supported",
        _ => return Ok(GroupResource::new(group, resource)),
    };
    invalid(field, format!("{name:?}: {why}"))
}

fn providers(list: &[ProviderConfiguration], field: &str) -> Result<Vec<Option<Transformer>>> {
    if list.is_empty() {
        return invalid(field, "at least one provider is required");
    }
    let mut all = Vec::new();
    for (position, provider) in list.iter().enumerate() {
        let field = format!("{field}[{position}]");
        match (&provider.aescbc, &provider.aesgcm, &provider.secretbox, &provider.kms, &provider.identity) {
            (Some(keys), None, None, None, None) => all.extend(transformers(Cipher::AesCbc, keys, &field)?),
            (None, Some(keys), None, None, None) => all.extend(transformers(Cipher::AesGcm, keys, &field)?),
            (None, None, Some(keys), None, None) => {
                all.extend(transformers(Cipher::Secretbox, keys, &field)?)
            }
            (None, None, None, Some(config), None) => all.push(Some(kms(config, &field)?)),
            (None, None, None, None, Some(_)) => all.push(None),
            _ => {
                return invalid(
                    &field,
                    "must have exactly one of aesgcm, aescbc, secretbox, kms and identity",
                );
            }
        }
    }
    Ok(all)
}

fn kms(config: &KmsConfiguration, field: &str) -> Result<Transformer> {
    let timeout = skiff_cel::parse_span(config.timeout.as_deref().unwrap_or("3s"));
    let timeout = timeout.and_then(|span| span.to_std().ok()).filter(|timeout| !timeout.is_zero());
    let socket = config.endpoint.strip_prefix("unix://").filter(|path| path.starts_with('/'));
    let (name, why) = match (socket, timeout) {
        _ if config.api_version != "v2" => ("apiVersion", "must be v2; KMS v1 is not supported"),
        _ if config.name.is_empty() || config.name.contains(':') => ("name", "must be set, without a colon"),
        _ if config.cachesize.is_some() => ("cachesize", "is not a setting of v2"),
        (None, _) => ("endpoint", "expected unix:///PATH"),
        (_, None) => ("timeout", "expected a positive duration such as 3s"),
        (Some(path), Some(timeout)) => {
            let socket = if path.starts_with("/@") { &path[1..] } else { path };
            return Ok(Transformer::Kms(Arc::new(Kms::new(&config.name, socket, timeout))));
        }
    };
    invalid(&format!("{field}.kms.{name}"), why)
}

fn transformers(cipher: Cipher, list: &KeyList, field: &str) -> Result<Vec<Option<Transformer>>> {
    let field = format!("{field}.{}.keys", cipher.name());
    if list.keys.is_empty() {
        return invalid(&field, "at least one key is required");
    }
    let read = |(position, key): (usize, &Key)| {
        let field = format!("{field}[{position}]");
        if key.name.is_empty() {
            return invalid(&field, "name is a mandatory field for a key");
        }
        let Ok(secret) = STANDARD.decode(key.secret.replace(['\r', '\n'], "")) else {
            return invalid(&field, "secrets must be base64 encoded");
        };
        let (length, lengths) = (secret.len(), cipher.key_lengths());
        match Transformer::new(cipher, &key.name, secret) {
            None => invalid(
                &field,
                format!("secret is not of the expected length, got {length}, expected one of {lengths:?}"),
            ),
            transformer => Ok(transformer),
        }
    };
    list.keys.iter().enumerate().map(read).collect()
}
