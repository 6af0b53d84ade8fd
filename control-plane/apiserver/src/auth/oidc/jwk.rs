//! JSON Web Keys, and the signatures that they verify (RFC 7517, RFC 7518).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::Deserialize;
use serde_json::Value;

use crate::auth::jwt::Jwt;

/// The asymmetric algorithms of JOSE, but for ES512: ring has no P-521.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::auth) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
}

impl Algorithm {
    pub(in crate::auth) const ALL: [Algorithm; 8] = [
        Self::Rs256,
        Self::Rs384,
        Self::Rs512,
        Self::Ps256,
        Self::Ps384,
        Self::Ps512,
        Self::Es256,
        Self::Es384,
    ];

    pub(in crate::auth) fn named(name: &str) -> Option<Algorithm> {
        Some(match name {
            "RS256" => Self::Rs256,
            "RS384" => Self::Rs384,
            "RS512" => Self::Rs512,
            "PS256" => Self::Ps256,
            "PS384" => Self::Ps384,
            "PS512" => Self::Ps512,
            "ES256" => Self::Es256,
            "ES384" => Self::Es384,
            _ => return None,
        })
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    kid: Option<String>,
    kty: String,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

#[derive(Debug)]
enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// An uncompressed point.
    P256(Vec<u8>),
    P384(Vec<u8>),
}

#[derive(Debug)]
pub(super) struct Jwk {
    id: String,
    material: Material,
}

impl Jwk {
    /// None for a key that verifies no signature of a supported algorithm.
    pub(super) fn parse(key: &Value) -> Option<Jwk> {
        let fields = Fields::deserialize(key).ok()?;
        if fields.r#use.as_deref() == Some("enc") {
            return None;
        }
        // A big-endian number, with at least so many bytes and no other leading zero.
        let number = |text: &str, width: usize| {
            let bytes = URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
            let digits = &bytes[bytes.iter().position(|byte| *byte != 0)?..];
            Some([&vec![0; width.saturating_sub(digits.len())][..], digits].concat())
        };
        let point = |width| Some([vec![4], number(&fields.x, width)?, number(&fields.y, width)?].concat());
        let material = match (fields.kty.as_str(), fields.crv.as_str()) {
            ("RSA", _) => {
                Material::Rsa(RsaPublicKeyComponents { n: number(&fields.n, 0)?, e: number(&fields.e, 0)? })
            }
            ("EC", "P-256") => Material::P256(point(32)?),
            ("EC", "P-384") => Material::P384(point(48)?),
            _ => return None,
        };
        Some(Jwk { id: fields.kid.unwrap_or_default(), material })
    }

    pub(super) fn verifies(&self, jwt: &Jwt<'_>, algorithm: Algorithm) -> bool {
        if !jwt.may_name(&self.id) {
            return false;
        }
        let Ok(given) = URL_SAFE_NO_PAD.decode(jwt.signature) else { return false };
        let message = jwt.signed.as_bytes();
        let verified = match (&self.material, algorithm) {
            (Material::P256(point), Algorithm::Es256) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(message, &given)
            }
            (Material::P384(point), Algorithm::Es384) => {
                UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point).verify(message, &given)
            }
            (Material::Rsa(key), _) => {
                let parameters = match algorithm {
                    Algorithm::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
                    Algorithm::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
                    Algorithm::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
                    Algorithm::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
                    Algorithm::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
                    Algorithm::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
                    Algorithm::Es256 | Algorithm::Es384 => return false,
                };
                key.verify(parameters, message, &given)
            }
            _ => return false,
        };
        verified.is_ok()
    }
}
