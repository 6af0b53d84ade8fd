//! Encryption at rest: Secrets with the cluster's own keys (`--secrets-encryption`, in the format of upstream's
//! `aesgcm` provider), and any resource as an EncryptionConfiguration says.
//!
//! Where both cover Secrets, the configuration's first provider encrypts unless it is `identity`; all keys decrypt.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/value`.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use skiff_store_api::StoreExt;
use skiff_store_api::pb::etcdserverpb as pb;
use skiff_store_api::pb::mvccpb::KeyValue;

use pb::request_op::Request;

use super::encryption::{Cipher, EncryptionConfig, KMS_PREFIX, Providers, Transformer};
use super::{Outcome, Storage, full, key_prefix, prefix_end};
use crate::error::{Error, Result};

/// The storage prefix of Secrets, which the cluster's own keys encrypt.
const SECRETS: &str = "secrets";
const SECRETS_FOLDER: &[u8] = b"/registry/secrets/";
/// The prefix of every encrypted value.
pub(super) const MARK: &[u8] = b"k8s:enc:";
/// Page size for re-encryption.
const PAGE: i64 = 500;
/// Concurrent writes during re-encryption.
const CONCURRENCY: usize = 32;

/// The AES-GCM keys for encrypting Secrets at rest.
#[derive(Default)]
pub struct Keys {
    keys: Vec<Transformer>,
    writes: bool,
}

impl Keys {
    /// Takes named keys. All of them decrypt. With `writes` the first one encrypts; otherwise new values are stored
    /// in plaintext.
    ///
    /// # Errors
    /// A key name is invalid, or `writes` is set without a key.
    pub fn new(
        keys: impl IntoIterator<Item = (String, [u8; 32])>,
        writes: bool,
    ) -> std::result::Result<Keys, String> {
        let read = |(name, secret): (String, [u8; 32])| {
            let key = Transformer::new(Cipher::AesGcm, &name, secret.to_vec());
            key.filter(|_| !name.is_empty() && !name.contains(':'))
                .ok_or_else(|| format!("invalid encryption key name {name:?}"))
        };
        let keys = keys.into_iter().map(read).collect::<std::result::Result<Vec<_>, String>>()?;
        match writes && keys.is_empty() {
            true => Err("no encryption key is configured".to_owned()),
            false => Ok(Keys { keys, writes }),
        }
    }

    /// The plaintext of the value stored at `key`; `None` if no key decrypts it.
    #[must_use]
    pub fn decrypt(&self, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        self.keys.iter().find_map(|reader| reader.decrypt(key, stored))
    }

    /// The stored form of a Secret at `key`.
    ///
    /// # Errors
    /// No random numbers.
    pub fn encrypt(&self, key: &[u8], value: Vec<u8>) -> Result<Vec<u8>> {
        match self.keys.first().filter(|_| self.writes) {
            Some(writer) => writer.encrypt(key, value),
            None => Ok(value),
        }
    }
}

/// All keys that are in use.
#[derive(Clone, Default)]
pub(super) struct Encryption {
    keys: Arc<Keys>,
    config: Arc<EncryptionConfig>,
    /// The warning about unencrypted objects has been logged.
    warned: Arc<AtomicBool>,
}

impl Encryption {
    fn writer(&self, key: &[u8]) -> Option<&Transformer> {
        let own = self.keys.keys.first().filter(|_| self.keys.writes && key.starts_with(SECRETS_FOLDER));
        self.config.providers(key).and_then(Providers::writer).or(own)
    }

    /// Has the KMS plugin that encrypts at `key`, if any, confirm its key.
    async fn prepare_write(&self, key: &[u8]) -> Result<()> {
        let Some(kms) = self.writer(key).and_then(Transformer::kms) else { return Ok(()) };
        kms.prepare_write().boxed().await
    }

    /// Whether a value is encrypted the way a new write would be.
    fn is_current(&self, kv: &KeyValue) -> bool {
        self.writer(&kv.key).map_or(!kv.value.starts_with(MARK), |writer| writer.matches(&kv.value))
    }

    fn encrypt_value(&self, key: &[u8], value: Vec<u8>) -> Result<Vec<u8>> {
        match self.writer(key) {
            Some(writer) => writer.encrypt(key, value),
            None => Ok(value),
        }
    }

    /// The plaintext; `None` if no key decrypts it.
    fn decrypt_value(&self, key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
        let configured = self.config.providers(key).into_iter().flat_map(Providers::readers);
        configured.chain(&self.keys.keys).find_map(|reader| reader.decrypt(key, value))
    }

    /// Upstream refuses to read such an object. Here it is read, as releases that ignored the file stored it so.
    fn note_unencrypted(&self, key: &[u8]) {
        if self.config.providers(key).is_some_and(|providers| !providers.has_identity())
            && !self.warned.swap(true, Ordering::Relaxed)
        {
            tracing::warn!(
                key = %String::from_utf8_lossy(key),
                "objects are stored unencrypted although encryption-provider-config has no identity provider for \
                 them; write them again with kubectl replace"
            );
        }
    }
}

pub(super) fn needs_kms(kv: &KeyValue) -> bool {
    kv.value.starts_with(KMS_PREFIX.as_bytes())
}

impl Storage {
    /// Replaces the cluster's keys.
    pub(crate) fn use_keys(&self, keys: Keys) {
        self.encryption.write().keys = keys.into();
        self.key_changes.send_replace(());
    }

    /// Replaces the EncryptionConfiguration.
    pub(crate) fn use_encryption_config(&self, config: EncryptionConfig) {
        self.encryption.write().config = config.into();
        self.key_changes.send_replace(());
    }

    /// Makes [`Storage::drain_secret_writes`] wait for a write, if it is of a Secret.
    pub(super) async fn begin_write(&self, key: &[u8]) -> Option<tokio::sync::RwLockReadGuard<'_, ()>> {
        match key.starts_with(SECRETS_FOLDER) {
            true => Some(self.secret_writes.read().await),
            false => None,
        }
    }

    /// Waits for the writes of Secrets that have begun, and so may have been encrypted with the former keys.
    pub(crate) async fn drain_secret_writes(&self) {
        drop(self.secret_writes.write().await);
    }

    /// Lets Secrets be written only while the datastore has `record`, which holds their keys, at `revision` or later.
    pub(crate) fn require_stored_keys(&self, record: &str, revision: i64) {
        *self.stored_keys.write() = Some(pb::Compare {
            result: pb::compare::CompareResult::Greater.into(),
            target: pb::compare::CompareTarget::Mod.into(),
            key: record.to_owned().into(),
            target_union: Some(pb::compare::TargetUnion::ModRevision(revision - 1)),
            ..Default::default()
        });
    }

    /// That condition, for a write of `key`.
    pub(super) fn keys_guard(&self, key: &[u8]) -> Option<pb::Compare> {
        key.starts_with(SECRETS_FOLDER).then(|| self.stored_keys.read().clone()).flatten()
    }

    /// Signals whenever the keys are replaced.
    pub(crate) fn watch_keys(&self) -> tokio::sync::watch::Receiver<()> {
        self.key_changes.subscribe()
    }

    fn encryption(&self) -> Encryption {
        self.encryption.read().clone()
    }

    /// Encrypts a value for storage, if its resource has a provider.
    pub(super) async fn encrypt_value(&self, key: &[u8], value: Vec<u8>) -> Result<Vec<u8>> {
        let encryption = self.encryption();
        encryption.prepare_write(key).await?;
        encryption.encrypt_value(key, value)
    }

    /// As [`Storage::decrypt_value`], and calls a KMS plugin if necessary.
    ///
    /// # Errors
    /// The plugin has failed. The object is not unreadable for that, or lists would omit it during an outage.
    pub(crate) async fn decrypt(&self, kv: &mut KeyValue) -> Result<()> {
        if !needs_kms(kv) {
            self.decrypt_value(kv);
            return Ok(());
        }
        let config = self.encryption().config;
        config.prepare_read(&kv.value).boxed().await?;
        if let Some(value) = config.decrypt(&kv.key, &kv.value) {
            kv.value = value.into();
        }
        Ok(())
    }

    /// The same for the result of reading one key.
    pub(super) async fn decrypted(&self, mut found: Option<KeyValue>) -> Result<Option<KeyValue>> {
        if let Some(kv) = &mut found {
            self.decrypt(kv).await?;
        }
        Ok(found)
    }

    /// The configuration, if it has a KMS plugin.
    pub(crate) fn kms_config(&self) -> Option<Arc<EncryptionConfig>> {
        Some(self.encryption().config).filter(|config| config.uses_kms())
    }

    /// Decrypts a key-value in place. If no key fits it is left unchanged, and decoding it reports the error.
    pub(super) fn decrypt_value(&self, kv: &mut KeyValue) {
        if kv.value.starts_with(MARK) {
            if let Some(value) = self.encryption().decrypt_value(&kv.key, &kv.value) {
                kv.value = value.into();
            }
        } else if !kv.value.is_empty() {
            self.encryption.read().note_unencrypted(&kv.key);
        }
    }

    /// Whether an object is stored differently from how the configuration would write it. An update must then write
    /// it even if nothing changed: that is how `kubectl replace` moves objects to a new key.
    ///
    /// # Errors
    /// Storage errors.
    pub(crate) async fn is_stale(&self, prefix: &str, key: &str) -> Result<bool> {
        let (encryption, key) = (self.encryption(), full(prefix, key));
        if encryption.config.providers(&key).is_none() {
            return Ok(false);
        }
        encryption.prepare_write(&key).await?;
        let found = self.store.range(pb::RangeRequest { key, ..Default::default() }).await?;
        Ok(found.kvs.first().is_some_and(|kv| !encryption.is_current(kv)))
    }

    /// Re-encrypts stale values until none is left; returns how many it rewrote. Concurrent writes are not
    /// overwritten.
    ///
    /// # Errors
    /// Storage errors; 500 if no key decrypts an object.
    pub(crate) async fn reencrypt(&self) -> Result<u64> {
        let mut all = 0;
        loop {
            let written = self.reencrypt_prefix(SECRETS).await?;
            if written == 0 {
                return Ok(all);
            }
            all += written;
        }
    }

    async fn reencrypt_prefix(&self, prefix: &str) -> Result<u64> {
        let root = key_prefix(prefix);
        let mut request = pb::RangeRequest {
            range_end: prefix_end(&root),
            key: root.into(),
            limit: PAGE,
            ..Default::default()
        };
        let mut written = 0;
        loop {
            let page = self.store.range(request.clone()).await?;
            let Some(last) = page.kvs.last().map(|kv| kv.key.clone()) else { return Ok(written) };
            // The datastore batches concurrent writes.
            let sealed =
                stream::iter(page.kvs).map(|kv| self.reencrypt_value(kv)).buffer_unordered(CONCURRENCY);
            written += sealed.try_fold(0, |sum, one| ready(Ok(sum + u64::from(one)))).await?;
            if !page.more {
                return Ok(written);
            }
            request.key = [&last[..], &[0]].concat().into();
        }
    }

    /// Returns whether the value was stale, in which case the next pass checks it again.
    async fn reencrypt_value(&self, mut kv: KeyValue) -> Result<bool> {
        let keys = self.encryption();
        keys.prepare_write(&kv.key).await?;
        if keys.is_current(&kv) {
            return Ok(false);
        }
        self.decrypt(&mut kv).await?;
        if kv.value.starts_with(MARK) {
            let key = String::from_utf8_lossy(&kv.key).into_owned();
            return Err(Error::internal(format!(
                "{key} is encrypted with a key that this server does not have"
            )));
        }
        let value = keys.encrypt_value(&kv.key, kv.value.into())?.into();
        let put = pb::PutRequest { key: kv.key.clone(), value, ignore_lease: true, ..Default::default() };
        match self.change(kv.key, kv.mod_revision, Request::RequestPut(put)).await? {
            Outcome::Done(_) | Outcome::Changed(_) => Ok(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(names: &[&str], writes: bool) -> Keys {
        let secret = |name: &str| [name.as_bytes()[0]; 32];
        Keys::new(names.iter().map(|name| ((*name).to_owned(), secret(name))), writes).unwrap()
    }

    fn encryption(names: &[&str]) -> Encryption {
        Encryption { keys: keys(names, true).into(), ..Encryption::default() }
    }

    #[test]
    fn a_value_decrypts_only_with_its_key_and_storage_path() {
        let sealed = encryption(&["a"]).encrypt_value(b"/registry/secrets/x/y", b"text".to_vec()).unwrap();
        assert!(sealed.starts_with(b"k8s:enc:aesgcm:v1:a:") && !sealed.ends_with(b"text"));
        let decrypt_value =
            |names: &[&str], place: &[u8], value: &[u8]| encryption(names).decrypt_value(place, value);
        assert_eq!(decrypt_value(&["b", "a"], b"/registry/secrets/x/y", &sealed).unwrap(), b"text");
        assert_eq!(decrypt_value(&["b"], b"/registry/secrets/x/y", &sealed), None);
        assert_eq!(decrypt_value(&["a"], b"/registry/secrets/x/z", &sealed), None);
        for cut in 0..sealed.len() {
            assert_eq!(decrypt_value(&["a"], b"/registry/secrets/x/y", &sealed[..cut]), None, "{cut}");
        }
    }

    #[test]
    fn keys_that_cannot_be_named_or_are_missing_are_refused() {
        for name in ["", "a:b"] {
            assert!(Keys::new([(name.to_owned(), [0; 32])], true).is_err());
        }
        assert!(Keys::new([], true).is_err() && Keys::new([], false).is_ok());
    }

    async fn raw(storage: &Storage, name: &str) -> KeyValue {
        let request =
            pb::RangeRequest { key: format!("/registry/secrets/x/{name}").into(), ..Default::default() };
        storage.store.range(request).await.unwrap().kvs.pop().unwrap()
    }

    #[tokio::test]
    async fn reencryption_rewrites_everything_with_the_current_key() {
        let storage = Storage::new(crate::testing::store());
        let count = PAGE as usize + 3;
        for number in 0..count {
            storage.put("secrets", &format!("x/{number}"), 0, b"{\"a\":1}".to_vec(), 0).await.unwrap();
        }
        storage.put("configmaps", "x/1", 0, b"{}".to_vec(), 0).await.unwrap();
        assert_eq!(&raw(&storage, "7").await.value[..], b"{\"a\":1}");
        for (names, writes, begins) in [
            (&["a"][..], true, &b"k8s:enc:aesgcm:v1:a:"[..]),
            (&["b", "a"], true, b"k8s:enc:aesgcm:v1:b:"),
            (&["b"], false, b"{\"a\""),
        ] {
            storage.use_keys(keys(names, writes));
            assert_eq!(storage.reencrypt().await.unwrap(), count as u64);
            assert_eq!(storage.reencrypt().await.unwrap(), 0);
            assert!(raw(&storage, "7").await.value.starts_with(begins));
            let read = storage.get("secrets", "x/7", false).await.unwrap().unwrap();
            assert_eq!(&read.value[..], b"{\"a\":1}");
        }
    }

    #[tokio::test]
    async fn no_secret_is_written_while_the_datastore_lacks_its_key() {
        use crate::storage::Outcome;
        let storage = Storage::new(crate::testing::store());
        let store_keys = async || {
            let put = pb::PutRequest { key: "keys".into(), ..Default::default() };
            storage.store.put(put).await.unwrap().header.unwrap().revision
        };
        let create = async |prefix| storage.put(prefix, "x/a", 0, b"{}".to_vec(), 0).await;
        storage.require_stored_keys("keys", store_keys().await + 2);
        let error = create("secrets").await.unwrap_err().to_string();
        assert!(error.contains("encryption keys"), "{error}");
        assert!(matches!(create("configmaps").await, Ok(Outcome::Done(_))));
        store_keys().await;
        assert!(matches!(create("secrets").await, Ok(Outcome::Done(_))));
        assert!(matches!(create("secrets").await, Ok(Outcome::Changed(Some(_)))));
    }

    /// One that committed after the last pass of a re-encryption would lose its key.
    #[tokio::test]
    async fn a_change_of_keys_waits_for_a_secret_that_was_encrypted_with_the_former() {
        let storage = Storage::new(crate::testing::store());
        storage.use_keys(keys(&["a"], true));
        let mut writes = (0..1000).map(|number| {
            let (storage, name) = (&storage, format!("x/{number}"));
            Box::pin(async move { storage.put("secrets", &name, 0, b"{}".to_vec(), 0).await })
        });
        let in_flight = writes.find_map(|mut write| (&mut write).now_or_never().is_none().then_some(write));
        storage.use_keys(keys(&["b", "a"], true));
        assert!(storage.drain_secret_writes().now_or_never().is_none());
        in_flight.expect("a write that waits for the store").await.unwrap();
        assert!(storage.drain_secret_writes().now_or_never().is_some());
    }

    #[tokio::test]
    async fn nothing_is_lost_where_a_key_is_missing() {
        let storage = Storage::new(crate::testing::store());
        storage.use_keys(keys(&["a"], true));
        storage.put("secrets", "x/1", 0, b"{}".to_vec(), 0).await.unwrap();
        let before = raw(&storage, "1").await;
        storage.use_keys(keys(&["b"], true));
        assert!(storage.reencrypt().await.unwrap_err().to_string().contains("/registry/secrets/x/1"));
        assert_eq!(raw(&storage, "1").await, before);
    }
}
