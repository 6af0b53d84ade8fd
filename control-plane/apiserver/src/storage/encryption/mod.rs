//! Encryption at rest by an EncryptionConfiguration: which providers each resource has.
//!
//! Upstream: `k8s.io/apiserver/pkg/server/options/encryptionconfig`.

mod file;
mod kms;
mod provider;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

pub use file::EncryptionConfigError;
pub(super) use kms::KMS_PREFIX;
pub(super) use provider::{Cipher, Transformer};

use super::ROOT;
use crate::resource::Registry;

/// The built-in resources by their prefixes in the store. That of a custom resource is `group/plural`.
static BUILTIN: LazyLock<HashMap<String, GroupResource>> = LazyLock::new(|| {
    let registry = Registry::builtin();
    let stored = registry.iter().filter(|resource| resource.is_storage_version()).filter_map(|resource| {
        Some((
            resource.storage.as_ref()?.prefix.clone(),
            GroupResource::new(&resource.group, &resource.plural),
        ))
    });
    stored.collect()
});

#[derive(Clone, PartialEq, Eq, Hash)]
struct GroupResource {
    group: String,
    resource: String,
}

impl GroupResource {
    fn new(group: &str, resource: &str) -> GroupResource {
        GroupResource { group: group.to_owned(), resource: resource.to_owned() }
    }

    /// That of the object at a key of the store.
    fn at(key: &[u8]) -> Option<GroupResource> {
        let mut segments = std::str::from_utf8(key).ok()?.strip_prefix(ROOT)?.split('/');
        let (first, second) = (segments.next()?, segments.next()?);
        let builtin = BUILTIN.get(first).or_else(|| BUILTIN.get(&format!("{first}/{second}")));
        Some(builtin.cloned().unwrap_or_else(|| GroupResource::new(first, second)))
    }

    /// The wildcards that cover it, the narrower first.
    fn wildcards(&self) -> [GroupResource; 2] {
        [GroupResource::new(&self.group, "*"), GroupResource::new("*", "*")]
    }
}

/// The providers of a resource, key by key; `None` is `identity`. The first writes, and all read.
#[derive(Default)]
pub(super) struct Providers(Vec<Option<Transformer>>);

impl Providers {
    pub(super) fn writer(&self) -> Option<&Transformer> {
        self.0.first()?.as_ref()
    }

    pub(super) fn readers(&self) -> impl Iterator<Item = &Transformer> {
        self.0.iter().flatten()
    }

    pub(super) fn has_identity(&self) -> bool {
        self.0.iter().any(Option::is_none)
    }
}

/// The file of `--encryption-provider-config`; by default one that names no resource.
#[derive(Default)]
pub struct EncryptionConfig {
    rules: HashMap<GroupResource, Providers>,
}

impl EncryptionConfig {
    /// From its text, in YAML or JSON.
    ///
    /// # Errors
    /// It is invalid.
    pub fn parse(text: &[u8]) -> Result<EncryptionConfig, EncryptionConfigError> {
        file::parse(text).map(|rules| EncryptionConfig { rules })
    }

    fn plugins(&self) -> Vec<Arc<kms::Kms>> {
        self.rules.values().flat_map(Providers::readers).filter_map(Transformer::kms).collect()
    }

    /// Whether it has a `kms` provider.
    #[must_use]
    pub fn uses_kms(&self) -> bool {
        !self.plugins().is_empty()
    }

    /// Checks the KMS plugins, which [`EncryptionConfig::encrypt`] can then use for two minutes.
    ///
    /// # Errors
    /// One is unreachable or unhealthy.
    pub async fn check_kms(&self) -> crate::error::Result<()> {
        for plugin in self.plugins() {
            plugin.check().await?;
        }
        Ok(())
    }

    /// Gets from a KMS plugin what [`EncryptionConfig::decrypt`] needs for a stored value.
    ///
    /// # Errors
    /// The plugin has failed.
    pub async fn prepare_read(&self, stored: &[u8]) -> crate::error::Result<()> {
        for plugin in self.plugins() {
            plugin.prepare_read(stored).await?;
        }
        Ok(())
    }

    /// The plaintext of the value stored at `key`; `None` if no provider of its resource decrypts it.
    #[must_use]
    pub fn decrypt(&self, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        self.providers(key)?.readers().find_map(|reader| reader.decrypt(key, stored))
    }

    /// The stored form of an object at `key`.
    ///
    /// # Errors
    /// No random numbers.
    pub fn encrypt(&self, key: &[u8], value: Vec<u8>) -> crate::error::Result<Vec<u8>> {
        match self.providers(key).and_then(Providers::writer) {
            Some(writer) => writer.encrypt(key, value),
            None => Ok(value),
        }
    }

    /// The providers for the object at a key of the store.
    pub(super) fn providers(&self, key: &[u8]) -> Option<&Providers> {
        if self.rules.is_empty() {
            return None;
        }
        let resource = GroupResource::at(key)?;
        let covering = || resource.wildcards().iter().find_map(|wildcard| self.rules.get(wildcard));
        self.rules.get(&resource).or_else(covering)
    }
}

#[cfg(test)]
mod tests;
