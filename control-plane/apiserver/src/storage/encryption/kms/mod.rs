//! The provider `kms`, version 2. Each write derives a key from a seed, and stores the seed beside the object as the
//! plugin has encrypted it. The plugin is called once for a seed, and not for each object.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/value/encrypt/envelope/kmsv2`.

mod messages;

use std::time::Duration;

use hashlink::LruCache;
use parking_lot::Mutex;
use prost::Message;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use self::messages::{
    DecryptRequest, DecryptResponse, EncryptRequest, EncryptResponse, EncryptedObject, StatusResponse,
};
use super::provider::{gcm_decrypt, gcm_encrypt};
use crate::error::{Error, Result};
use crate::object;
use crate::plugin_client::{CallError, PluginClient};

/// The start of a stored value; the provider's name, a colon and an `EncryptedObject` follow.
pub(in crate::storage) const KMS_PREFIX: &str = "k8s:enc:kms:v2:";
const STATUS: &str = "/v2.KeyManagementService/Status";
const ENCRYPT: &str = "/v2.KeyManagementService/Encrypt";
const DECRYPT: &str = "/v2.KeyManagementService/Decrypt";

/// The values of `EncryptedDEKSourceType`. Kubernetes wrote the first until 1.28.
const AES_GCM_KEY: i32 = 0;
const HKDF_SEED: i32 = 1;
/// Of a seed, and of the random info from which a key is derived.
const SEED_BYTES: usize = 32;
const NONCE_BYTES: usize = 12;
/// Of a key ID, and of an encrypted seed.
const MAX_FIELD_BYTES: usize = 1 << 10;
const MAX_ANNOTATION_BYTES: usize = 32 << 10;
const MAX_CACHED_SEEDS: usize = 16_384;

/// How long the plugin's status counts, if good and if bad.
const HEALTHY_TTL: Duration = Duration::from_secs(60);
const UNHEALTHY_TTL: Duration = Duration::from_secs(3);
/// How long a seed encrypts after the plugin last confirmed its key ID.
const SEED_TTL: Duration = Duration::from_secs(180);

#[derive(Debug, Clone, thiserror::Error)]
enum KmsError {
    #[error(transparent)]
    Call(#[from] CallError),
    #[error("the plugin speaks version {0:?}, not v2")]
    Version(String),
    #[error("the plugin is unhealthy: {0}")]
    Unhealthy(String),
    #[error("the plugin's response has {0}")]
    Response(&'static str),
    #[error("the plugin has not confirmed its key")]
    NoSeed,
    #[error("encryption failed")]
    Crypto,
}

/// What new values are encrypted with.
#[derive(Clone)]
struct Seed {
    secret: [u8; SEED_BYTES],
    /// Without data.
    envelope: EncryptedObject,
    confirmed: Instant,
}

/// The latest check of the plugin.
struct Probe {
    expires: Instant,
    error: Option<KmsError>,
}

pub(in crate::storage) struct Kms {
    name: String,
    prefix: String,
    client: PluginClient,
    seed: Mutex<Option<Seed>>,
    /// Locked during a check, so that concurrent writes make one.
    probe: tokio::sync::Mutex<Option<Probe>>,
    /// Decrypted seeds, by the hash of their envelope.
    cache: Mutex<LruCache<[u8; 32], Vec<u8>>>,
}

impl Kms {
    pub(super) fn new(name: &str, socket: &str, timeout: Duration) -> Kms {
        Kms {
            name: name.to_owned(),
            prefix: format!("{KMS_PREFIX}{name}:"),
            client: PluginClient::new(socket, timeout),
            seed: Mutex::new(None),
            probe: tokio::sync::Mutex::new(None),
            cache: Mutex::new(LruCache::new(MAX_CACHED_SEEDS)),
        }
    }

    fn failure(&self, error: KmsError) -> Error {
        Error::internal(format!("KMS provider {:?}: {error}", self.name))
    }

    fn seed(&self) -> Option<Seed> {
        self.seed.lock().clone().filter(|seed| seed.confirmed.elapsed() < SEED_TTL)
    }

    /// Checks the plugin, unless that was done recently, and replaces the seed if its key has changed.
    pub(super) async fn check(&self) -> Result<()> {
        let mut probe = self.probe.lock().await;
        if probe.as_ref().is_none_or(|probe| probe.expires <= Instant::now()) {
            let error = self.rotate().await.err();
            let ttl = if error.is_some() { UNHEALTHY_TTL } else { HEALTHY_TTL };
            *probe = Some(Probe { expires: Instant::now() + ttl, error });
        }
        probe.as_ref().and_then(|probe| probe.error.clone()).map_or(Ok(()), |error| Err(self.failure(error)))
    }

    /// Gets ready for [`Kms::encrypt`].
    pub(in crate::storage) async fn prepare_write(&self) -> Result<()> {
        self.check().await.or_else(|error| self.seed().map(drop).ok_or(error))
    }

    async fn rotate(&self) -> std::result::Result<(), KmsError> {
        let status: StatusResponse = self.client.call(STATUS, ()).await?;
        if !matches!(status.version.as_str(), "v2" | "v2beta1") {
            return Err(KmsError::Version(status.version));
        }
        if status.healthz != "ok" {
            return Err(KmsError::Unhealthy(status.healthz));
        }
        if let Some(seed) = self.seed.lock().as_mut().filter(|seed| seed.envelope.key_id == status.key_id) {
            seed.confirmed = Instant::now();
            return Ok(());
        }
        let secret = random::<SEED_BYTES>().ok_or(KmsError::Crypto)?;
        let request = EncryptRequest { plaintext: secret.to_vec(), uid: object::uid() };
        let response: EncryptResponse = self.client.call(ENCRYPT, request).await?;
        let envelope = EncryptedObject {
            encrypted_data: Vec::new(),
            key_id: response.key_id,
            encrypted_dek_source: response.ciphertext,
            annotations: response.annotations,
            source_type: HKDF_SEED,
        };
        if envelope.key_id != status.key_id {
            return Err(KmsError::Response("another key ID than its status"));
        }
        if !is_valid(&envelope) {
            return Err(KmsError::Response("an empty or oversized key ID, ciphertext or annotation"));
        }
        self.cache.lock().insert(cache_key(&envelope), secret.to_vec());
        *self.seed.lock() = Some(Seed { secret, envelope, confirmed: Instant::now() });
        Ok(())
    }

    pub(super) fn encrypt(&self, key: &[u8], mut data: Vec<u8>) -> Result<Vec<u8>> {
        let Seed { secret, mut envelope, .. } = self.seed().ok_or_else(|| self.failure(KmsError::NoSeed))?;
        let failed = || self.failure(KmsError::Crypto);
        let (info, nonce) = random::<SEED_BYTES>().zip(random::<NONCE_BYTES>()).ok_or_else(failed)?;
        gcm_encrypt(&derive(&secret, &info), &nonce, key, &mut data).ok_or_else(failed)?;
        envelope.encrypted_data = [&info[..], &nonce[..], &data[..]].concat();
        Ok([self.prefix.as_bytes(), &envelope.encode_to_vec()[..]].concat())
    }

    /// The envelope and, apart from it, the data; `None` if the value is another provider's or corrupt.
    fn split(&self, stored: &[u8]) -> Option<(EncryptedObject, Vec<u8>)> {
        let encoded = stored.strip_prefix(self.prefix.as_bytes())?;
        let mut envelope = EncryptedObject::decode(encoded).ok().filter(is_valid)?;
        let data = std::mem::take(&mut envelope.encrypted_data);
        Some((envelope, data))
    }

    /// Whether a value is encrypted under the plugin's current key.
    pub(super) fn is_current(&self, stored: &[u8]) -> bool {
        let (Some((envelope, _)), Some(seed)) = (self.split(stored), self.seed()) else { return false };
        envelope.key_id == seed.envelope.key_id && envelope.source_type == HKDF_SEED
    }

    /// Gets ready for [`Kms::decrypt`]: has the plugin decrypt the value's seed, unless that is cached.
    pub(in crate::storage) async fn prepare_read(&self, stored: &[u8]) -> Result<()> {
        let Some((envelope, _)) = self.split(stored) else { return Ok(()) };
        let key = cache_key(&envelope);
        if self.cache.lock().get(&key).is_some() {
            return Ok(());
        }
        let EncryptedObject { key_id, encrypted_dek_source: ciphertext, annotations, .. } = envelope;
        let request = DecryptRequest { ciphertext, uid: object::uid(), key_id, annotations };
        let response: DecryptResponse =
            self.client.call(DECRYPT, request).await.map_err(|error| self.failure(error.into()))?;
        if response.plaintext.len() != SEED_BYTES {
            return Err(self.failure(KmsError::Response("a plaintext of the wrong length")));
        }
        self.cache.lock().insert(key, response.plaintext);
        Ok(())
    }

    pub(super) fn decrypt(&self, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        let (envelope, data) = self.split(stored)?;
        let source = self.cache.lock().get(&cache_key(&envelope))?.clone();
        let (secret, rest) = match envelope.source_type {
            AES_GCM_KEY => (source, &data[..]),
            _ => data.split_at_checked(SEED_BYTES).map(|(info, rest)| (derive(&source, info), rest))?,
        };
        let (nonce, ciphertext) = rest.split_at_checked(NONCE_BYTES)?;
        let mut plaintext = ciphertext.to_vec();
        gcm_decrypt(&secret, nonce, key, &mut plaintext)?;
        Some(plaintext)
    }
}

fn is_valid(envelope: &EncryptedObject) -> bool {
    let annotations: usize = envelope.annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    (1..=MAX_FIELD_BYTES).contains(&envelope.key_id.len())
        && (1..=MAX_FIELD_BYTES).contains(&envelope.encrypted_dek_source.len())
        && annotations <= MAX_ANNOTATION_BYTES
        && [AES_GCM_KEY, HKDF_SEED].contains(&envelope.source_type)
}

fn cache_key(envelope: &EncryptedObject) -> [u8; 32] {
    Sha256::digest(envelope.encode_to_vec()).into()
}

fn random<const N: usize>() -> Option<[u8; N]> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).ok()?;
    Some(bytes)
}

/// The first block of HKDF-Expand with SHA-256.
fn derive(seed: &[u8], info: &[u8]) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, seed), &[info, &[1][..]].concat()).as_ref().to_vec()
}

#[cfg(test)]
mod tests;
