//! The providers of an EncryptionConfiguration, in upstream's stored format:
//! `k8s:enc:<provider>:v1:<key name>:`, a random nonce or IV, and the ciphertext.
//!
//! Upstream: `k8s.io/apiserver/pkg/storage/value/encrypt`.

use std::sync::Arc;

use aes::cipher::{BlockCipher, BlockDecryptMut, BlockEncryptMut, KeyInit, KeyIvInit, StreamCipher};
use aes::{Aes128, Aes192, Aes256};
use aes_gcm::aead::AeadInPlace;
use aes_gcm::aead::consts::{U12, U16};
use poly1305::Poly1305;
use ring::aead::{AES_128_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::rand::{SecureRandom, SystemRandom};
use salsa20::XSalsa20;
use subtle::ConstantTimeEq;

use super::kms::Kms;
use crate::error::{Error, Result};

/// The size of an AES block, of a GCM tag and of a Poly1305 tag.
const BLOCK: usize = 16;

type Aes192Gcm = aes_gcm::AesGcm<Aes192, U12>;

/// A provider that encrypts with a key of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum Cipher {
    AesCbc,
    /// The only one that binds an object to its key in the store.
    AesGcm,
    Secretbox,
}

impl Cipher {
    pub(super) fn name(self) -> &'static str {
        match self {
            Cipher::AesCbc => "aescbc",
            Cipher::AesGcm => "aesgcm",
            Cipher::Secretbox => "secretbox",
        }
    }

    pub(super) fn key_lengths(self) -> &'static [usize] {
        if self == Cipher::Secretbox { &[32] } else { &[16, 24, 32] }
    }

    fn nonce_length(self) -> usize {
        match self {
            Cipher::AesCbc => BLOCK,
            Cipher::AesGcm => 12,
            Cipher::Secretbox => 24,
        }
    }
}

/// One key of a provider, or a KMS plugin.
#[derive(Clone)]
pub(in crate::storage) enum Transformer {
    Key(StaticKey),
    Kms(Arc<Kms>),
}

impl Transformer {
    /// `None` if the secret's length is invalid for the cipher.
    pub(in crate::storage) fn new(cipher: Cipher, name: &str, secret: Vec<u8>) -> Option<Transformer> {
        let prefix = format!("k8s:enc:{}:v1:{name}:", cipher.name());
        cipher.key_lengths().contains(&secret.len()).then_some(Transformer::Key(StaticKey {
            cipher,
            prefix,
            secret,
        }))
    }

    pub(in crate::storage) fn kms(&self) -> Option<Arc<Kms>> {
        match self {
            Transformer::Key(_) => None,
            Transformer::Kms(kms) => Some(kms.clone()),
        }
    }

    /// Whether a stored value names this key.
    pub(in crate::storage) fn matches(&self, stored: &[u8]) -> bool {
        match self {
            Transformer::Key(own) => stored.starts_with(own.prefix.as_bytes()),
            Transformer::Kms(kms) => kms.is_current(stored),
        }
    }

    /// The stored form of an object at `key`.
    pub(in crate::storage) fn encrypt(&self, key: &[u8], data: Vec<u8>) -> Result<Vec<u8>> {
        match self {
            Transformer::Key(own) => own.encrypt(key, data),
            Transformer::Kms(kms) => kms.encrypt(key, data),
        }
    }

    /// The plaintext; `None` if the value uses another key or is corrupt.
    pub(in crate::storage) fn decrypt(&self, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        match self {
            Transformer::Key(own) => own.decrypt(key, stored),
            Transformer::Kms(kms) => kms.decrypt(key, stored),
        }
    }
}

#[derive(Clone)]
pub(in crate::storage) struct StaticKey {
    cipher: Cipher,
    prefix: String,
    secret: Vec<u8>,
}

impl StaticKey {
    fn encrypt(&self, key: &[u8], mut data: Vec<u8>) -> Result<Vec<u8>> {
        let mut nonce = vec![0; self.cipher.nonce_length()];
        SystemRandom::new()
            .fill(&mut nonce)
            .map_err(|_| Error::internal("failed to generate a random nonce"))?;
        let secret = &self.secret[..];
        let encrypted = match (self.cipher, secret.len()) {
            (Cipher::AesCbc, 16) => cbc_encrypt::<Aes128>(secret, &nonce, &mut data),
            (Cipher::AesCbc, 24) => cbc_encrypt::<Aes192>(secret, &nonce, &mut data),
            (Cipher::AesCbc, _) => cbc_encrypt::<Aes256>(secret, &nonce, &mut data),
            (Cipher::AesGcm, _) => gcm_encrypt(secret, &nonce, key, &mut data),
            (Cipher::Secretbox, _) => secretbox_encrypt(secret, &nonce, &mut data),
        };
        encrypted.ok_or_else(|| Error::internal("failed to encrypt the object"))?;
        Ok([self.prefix.as_bytes(), &nonce, &data].concat())
    }

    fn decrypt(&self, key: &[u8], stored: &[u8]) -> Option<Vec<u8>> {
        let rest = stored.strip_prefix(self.prefix.as_bytes())?;
        let (nonce, data) = rest.split_at_checked(self.cipher.nonce_length())?;
        let (secret, mut data) = (&self.secret[..], data.to_vec());
        match (self.cipher, secret.len()) {
            (Cipher::AesCbc, 16) => cbc_decrypt::<Aes128>(secret, nonce, &mut data),
            (Cipher::AesCbc, 24) => cbc_decrypt::<Aes192>(secret, nonce, &mut data),
            (Cipher::AesCbc, _) => cbc_decrypt::<Aes256>(secret, nonce, &mut data),
            (Cipher::AesGcm, _) => gcm_decrypt(secret, nonce, key, &mut data),
            (Cipher::Secretbox, _) => secretbox_decrypt(secret, nonce, &mut data),
        }?;
        Some(data)
    }
}

/// With the padding of PKCS #7.
fn cbc_encrypt<C>(secret: &[u8], iv: &[u8], data: &mut Vec<u8>) -> Option<()>
where
    C: BlockCipher<BlockSize = U16> + BlockEncryptMut + KeyInit,
{
    let mut mode = cbc::Encryptor::<C>::new_from_slices(secret, iv).ok()?;
    let padding = BLOCK - data.len() % BLOCK;
    data.resize(data.len() + padding, padding as u8);
    data.chunks_exact_mut(BLOCK).for_each(|block| mode.encrypt_block_mut(block.into()));
    Some(())
}

fn cbc_decrypt<C>(secret: &[u8], iv: &[u8], data: &mut Vec<u8>) -> Option<()>
where
    C: BlockCipher<BlockSize = U16> + BlockDecryptMut + KeyInit,
{
    let mut mode = cbc::Decryptor::<C>::new_from_slices(secret, iv).ok()?;
    data.len().is_multiple_of(BLOCK).then_some(())?;
    data.chunks_exact_mut(BLOCK).for_each(|block| mode.decrypt_block_mut(block.into()));
    let padding = *data.last().filter(|padding| (1..=BLOCK).contains(&usize::from(**padding)))?;
    let length = data.len() - usize::from(padding);
    data.split_off(length).iter().all(|byte| *byte == padding).then_some(())
}

/// ring's, for the key lengths that it has; they are all but 24.
fn ring_gcm(secret: &[u8]) -> Option<LessSafeKey> {
    let algorithm = if secret.len() == 16 { &AES_128_GCM } else { &AES_256_GCM };
    UnboundKey::new(algorithm, secret).ok().map(LessSafeKey::new)
}

pub(super) fn gcm_encrypt(secret: &[u8], nonce: &[u8], key: &[u8], data: &mut Vec<u8>) -> Option<()> {
    if let Some(gcm) = ring_gcm(secret) {
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        return gcm.seal_in_place_append_tag(nonce, Aad::from(key), data).ok();
    }
    let gcm = Aes192Gcm::new_from_slice(secret).ok()?;
    let tag = gcm.encrypt_in_place_detached(nonce.into(), key, data).ok()?;
    data.extend(tag);
    Some(())
}

pub(super) fn gcm_decrypt(secret: &[u8], nonce: &[u8], key: &[u8], data: &mut Vec<u8>) -> Option<()> {
    let length = data.len().checked_sub(BLOCK)?;
    if let Some(gcm) = ring_gcm(secret) {
        gcm.open_in_place(Nonce::try_assume_unique_for_key(nonce).ok()?, Aad::from(key), data).ok()?;
    } else {
        let (text, tag) = data.split_at_mut(length);
        let gcm = Aes192Gcm::new_from_slice(secret).ok()?;
        gcm.decrypt_in_place_detached(nonce.into(), key, text, (&*tag).into()).ok()?;
    }
    data.truncate(length);
    Some(())
}

/// NaCl's secretbox: the start of the XSalsa20 keystream is the Poly1305 key, and the tag comes first.
fn secretbox(secret: &[u8], nonce: &[u8]) -> Option<(XSalsa20, Poly1305)> {
    let mut stream = XSalsa20::new_from_slices(secret, nonce).ok()?;
    let mut mac_key = poly1305::Key::default();
    stream.apply_keystream(&mut mac_key);
    Some((stream, Poly1305::new(&mac_key)))
}

fn secretbox_encrypt(secret: &[u8], nonce: &[u8], data: &mut Vec<u8>) -> Option<()> {
    let (mut stream, mac) = secretbox(secret, nonce)?;
    stream.apply_keystream(data);
    *data = [&mac.compute_unpadded(data)[..], data].concat();
    Some(())
}

fn secretbox_decrypt(secret: &[u8], nonce: &[u8], data: &mut Vec<u8>) -> Option<()> {
    let (mut stream, mac) = secretbox(secret, nonce)?;
    let (tag, text) = data.split_at_checked(BLOCK)?;
    bool::from(mac.compute_unpadded(text)[..].ct_eq(tag)).then_some(())?;
    data.drain(..BLOCK);
    stream.apply_keystream(data);
    Some(())
}
