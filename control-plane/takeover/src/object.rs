//! Stored objects: their decryption and decoding.

use serde_json::Value;
use skiff_apiserver::storage::{self, EncryptionConfig};
use skiff_kube::meta::ObjectMeta;
use skiff_store::mvcc::{Export, KeyRange, Mvcc, Version};

use crate::Error;

pub(crate) const SECRETS: &[u8] = b"/registry/secrets/";
const ENCRYPTED: &[u8] = b"k8s:enc:";

/// Visits the current keys in `from..to`, in order; `"\0"` as `to` is the end of all keys.
pub(crate) fn each(
    mvcc: &Mvcc,
    (from, to): (&'static str, &'static str),
    mut visit: impl FnMut(Version) -> Result<(), Error>,
) -> Result<(), Error> {
    let export = Export { range: KeyRange::new(&from.into(), &to.into()), revision: 0, history: false };
    let mut failure = None;
    let exported = mvcc.export(&export, &mut |version| {
        visit(version).map_err(|error| skiff_store::Error::Other(failure.insert(error).to_string()))
    });
    failure.map_or(exported.map_err(Error::from), Err)
}

/// The keys that K3s encrypted with.
pub(crate) struct Decryption {
    /// Those of `--secrets-encryption`, which Skiff replaces.
    pub(crate) k3s: EncryptionConfig,
    /// Those of the user's `encryption-provider-config`, which stays in use.
    pub(crate) user: EncryptionConfig,
}

impl Decryption {
    /// A value's plaintext, and whether it is encrypted with the user's keys.
    pub(crate) fn plaintext(&self, key: &[u8], value: &[u8]) -> Result<(Vec<u8>, bool), Error> {
        if !value.starts_with(ENCRYPTED) {
            return Ok((value.to_vec(), false));
        }
        if let Some(text) = self.user.decrypt(key, value) {
            return Ok((text, true));
        }
        // Skiff's own key covers only Secrets.
        let text = self.k3s.decrypt(key, value).filter(|_| key.starts_with(SECRETS));
        Ok((text.ok_or_else(|| Error::Undecryptable(key.escape_ascii().to_string()))?, false))
    }
}

/// An object of any kind.
pub(crate) struct Unstructured {
    pub(crate) value: Value,
    pub(crate) metadata: ObjectMeta,
}

impl Unstructured {
    /// `None` for a kind that Kubernetes has removed, and for a value that is no object.
    pub(crate) fn decode(plaintext: &[u8]) -> Option<Unstructured> {
        let value = storage::decode(plaintext)?;
        let metadata = serde_json::from_value(value.get("metadata")?.clone()).ok()?;
        Some(Unstructured { value, metadata })
    }

    pub(crate) fn kind(&self) -> &str {
        self.value["kind"].as_str().unwrap_or_default()
    }

    pub(crate) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.as_ref()?.get(key).map(String::as_str)
    }

    pub(crate) fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(key).map(String::as_str)
    }

    /// The typed object, if it is of this kind.
    pub(crate) fn typed<K: skiff_kube::Object + skiff_kube::Resource>(&self) -> Option<K> {
        let is_kind = self.kind() == K::KIND && self.value["apiVersion"] == K::API_VERSION;
        is_kind.then(|| K::decode(self.value.to_string().as_bytes()).ok())?
    }
}
