//! The signing and verification keys of ServiceAccount tokens.
//!
//! Upstream: `pkg/serviceaccount`.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use rustls_pki_types::SubjectPublicKeyInfoDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, SubjectPublicKeyInfo};
use x509_parser::public_key::PublicKey;

use super::jwt::Jwt;

/// The PEM keys of ServiceAccount tokens.
pub struct ServiceKeys {
    /// The private key that signs, as PKCS #8.
    pub signing: String,
    /// The public keys that verify signatures; the first belongs to the signing key.
    pub checking: Vec<String>,
}

/// The parsed keys.
pub(super) struct Keys {
    pub(super) signing: EncodingKey,
    /// The first belongs to the signing key.
    pub(super) checking: Vec<Key>,
}

/// A public key.
pub(super) struct Key {
    /// Its `kid`.
    pub(super) id: String,
    pub(super) algorithm: Algorithm,
    pub(super) key: DecodingKey,
    /// The key as a JWK; null if discovery leaves it out.
    pub(super) described: Value,
}

impl Keys {
    /// Parses the keys.
    ///
    /// # Errors
    /// A key is invalid.
    pub(super) fn read(keys: &ServiceKeys) -> Result<Keys, String> {
        let checking = keys.checking.iter().map(|pem| Key::read(pem)).collect::<Result<Vec<_>, _>>()?;
        let first = checking.first().ok_or("no service account key is configured")?;
        let signing = match first.algorithm {
            Algorithm::RS256 => EncodingKey::from_rsa_pem(keys.signing.as_bytes()),
            _ => EncodingKey::from_ec_pem(keys.signing.as_bytes()),
        };
        let signing = signing.map_err(|e| format!("invalid service account signing key: {e}"))?;
        Ok(Keys { signing, checking })
    }
}

impl Key {
    pub(super) fn has_signed(&self, jwt: &Jwt<'_>) -> bool {
        jwt.header.alg.parse::<Algorithm>().is_ok_and(|algorithm| algorithm == self.algorithm)
            && jwt.may_name(&self.id)
            && jsonwebtoken::crypto::verify(jwt.signature, jwt.signed.as_bytes(), &self.key, self.algorithm)
                .unwrap_or(false)
    }

    pub(super) fn read(pem: &str) -> Result<Key, String> {
        let wrong = |e: &dyn std::fmt::Display| format!("invalid service account public key: {e}");
        let der = SubjectPublicKeyInfoDer::from_pem_slice(pem.as_bytes()).map_err(|e| wrong(&e))?;
        let (_, parsed) = SubjectPublicKeyInfo::from_der(&der).map_err(|e| wrong(&e))?;
        let text = |number: &[u8]| URL_SAFE_NO_PAD.encode(number);
        let (algorithm, mut described, key) = match parsed.parsed().map_err(|e| wrong(&e))? {
            PublicKey::RSA(key) => {
                let short =
                    |number: &[u8]| text(&number[number.iter().take_while(|byte| **byte == 0).count()..]);
                let described = json!({ "kty": "RSA", "n": short(key.modulus), "e": short(key.exponent) });
                (Algorithm::RS256, described, DecodingKey::from_rsa_pem(pem.as_bytes()))
            }
            // An uncompressed point: a tag byte, then both coordinates.
            PublicKey::EC(point) if matches!(point.data().len(), 65 | 97) => {
                let (algorithm, curve) = match point.data().len() {
                    65 => (Algorithm::ES256, "P-256"),
                    _ => (Algorithm::ES384, "P-384"),
                };
                let (x, y) = point.data()[1..].split_at(point.data().len() / 2);
                let described = json!({ "kty": "EC", "crv": curve, "x": text(x), "y": text(y) });
                (algorithm, described, DecodingKey::from_ec_pem(pem.as_bytes()))
            }
            _ => return Err(wrong(&"it must be RSA, P-256 or P-384")),
        };
        let id = text(&Sha256::digest(&der));
        described["use"] = "sig".into();
        described["kid"] = id.clone().into();
        described["alg"] = format!("{algorithm:?}").into();
        Ok(Key { id, algorithm, key: key.map_err(|e| wrong(&e))?, described })
    }
}
