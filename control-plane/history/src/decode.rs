//! Decrypts and decodes stored objects. A key that has been rotated out is found in the history itself, which
//! contains the cluster's sealed secrets of the time.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use serde_json::Value;
use skiff_apiserver::storage::{self, EncryptionConfig, Keys, Stored};
use skiff_apiserver::{ApiServer, object};
use skiff_control_plane::bootstrap::seal::SealKey;
use skiff_control_plane::bootstrap::{has_secrets, past_secrets};
use skiff_store::pb::mvccpb::KeyValue;

use crate::Object;
use crate::error::{Error, Result};
use crate::kinds::Key;
use crate::task::Task;

const ENCRYPTED: &[u8] = b"k8s:enc:";
/// The maximum number of versions of sealed secrets that are tried.
const MAX_SEALED: usize = 256;

/// What may lead to an encryption key.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    pub(crate) api: Weak<ApiServer>,
    pub(crate) config: Arc<EncryptionConfig>,
    pub(crate) seal: Option<Arc<SealKey>>,
    /// The server token's password.
    pub(crate) password: Option<String>,
}

#[derive(Default)]
pub(crate) struct Decoder {
    credentials: Credentials,
    sealed: Vec<KeyValue>,
    /// How many of those the keys below were taken from. Unsealing is slow, so it waits until a key is missing.
    unsealed: usize,
    keys: Keys,
    k3s: EncryptionConfig,
}

impl Decoder {
    pub(crate) fn new(credentials: Credentials) -> Decoder {
        Decoder { credentials, ..Decoder::default() }
    }

    /// Keeps a record if it may contain encryption keys.
    pub(crate) fn observe(&mut self, kv: &KeyValue) {
        if has_secrets(&kv.key) && self.sealed.len() < MAX_SEALED && !self.sealed.contains(kv) {
            self.sealed.push(kv.clone());
        }
    }

    pub(crate) fn object(&mut self, task: &Task, path: &str, mut kv: KeyValue) -> Result<Object> {
        if kv.value.starts_with(ENCRYPTED)
            && let Some(api) = self.credentials.api.upgrade()
        {
            let decrypted = task.wait(api.decrypt(&mut kv))?;
            decrypted.map_err(|error| Error::Undecodable(format!("failed to decrypt {path}: {error}")))?;
        }
        if kv.value.starts_with(ENCRYPTED) {
            kv.value = self.decrypt(&kv).ok_or_else(|| Error::MissingKey(path.to_owned()))?.into();
        }
        let invalid =
            || Error::Undecodable(format!("{path} is not an object at revision {}", kv.mod_revision));
        let key = Key::parse(path).ok_or_else(invalid)?;
        let value = match key.builtin {
            Some(resource) => Stored::read(resource, &kv)
                .and_then(|stored| stored.value())
                .map_err(|error| Error::Undecodable(error.to_string()))?,
            None => custom_object(&kv).ok_or_else(invalid)?,
        };
        let [group, resource, namespace, name] =
            [key.group, key.resource, key.namespace, key.name].map(str::to_owned);
        Ok(Object { group, resource, namespace, name, value })
    }

    fn decrypt(&mut self, kv: &KeyValue) -> Option<Vec<u8>> {
        let plaintext = self.keys.decrypt(&kv.key, &kv.value).or_else(|| {
            [&*self.credentials.config, &self.k3s]
                .iter()
                .find_map(|config| config.decrypt(&kv.key, &kv.value))
        });
        if plaintext.is_some() || self.unsealed == self.sealed.len() {
            return plaintext;
        }
        self.unseal();
        self.decrypt(kv)
    }

    fn unseal(&mut self) {
        self.unsealed = self.sealed.len();
        let password = self.credentials.password.as_deref();
        let secrets = past_secrets(&self.sealed, password, self.credentials.seal.as_deref());
        let keys = secrets.iter().flat_map(|secrets| &secrets.encryption.keys);
        let keys = keys.filter_map(|key| Some((key.name.clone(), key.secret().ok()?)));
        self.keys = Keys::new(keys, false).unwrap_or_default();
        let newest_first: Vec<Bytes> = self.sealed.iter().rev().map(|kv| kv.value.clone()).collect();
        let config = password.and_then(|password| skiff_takeover::encryption_config(&newest_first, password));
        self.k3s = config.unwrap_or_default();
    }
}

fn custom_object(kv: &KeyValue) -> Option<Value> {
    let mut value = storage::decode(&kv.value)?;
    object::set(&mut value, "resourceVersion", Some(kv.mod_revision.to_string().into())).ok()?;
    Some(value)
}
