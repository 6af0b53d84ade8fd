//! The client of SCRAM-SHA-256 (RFC 5802, RFC 7677), plain or with the binding `tls-server-end-point` (RFC 5929).

use std::borrow::Cow;
use std::num::NonZeroU32;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ring::{digest, hmac, pbkdf2};
use sqlx::Error;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::insecure;

pub(super) const BOUND: &str = "SCRAM-SHA-256-PLUS";
pub(super) const UNBOUND: &str = "SCRAM-SHA-256";
/// The most iterations that a server may ask for; Postgres's default is 4096.
const MAX_ITERATIONS: u32 = 10_000_000;

/// An exchange before the server's first message.
pub(super) struct Exchange {
    nonce: String,
    /// The hash of the server's certificate, with channel binding.
    end_point: Option<digest::Digest>,
}

/// The client's last message, and what checks the server's.
pub(super) struct Proof {
    pub(super) message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl Exchange {
    pub(super) fn unbound() -> Self {
        Self { nonce: BASE64_STANDARD.encode(rand::random::<[u8; 18]>()), end_point: None }
    }

    pub(super) fn bound(certificate: &[u8]) -> Result<Self, Error> {
        let parsed = X509Certificate::from_der(certificate).ok();
        let signed_by =
            parsed.map(|(_, it)| it.signature_algorithm.algorithm.to_id_string()).unwrap_or_default();
        // The hash of its signature, by RSA or ECDSA; SHA-256 for MD5 and SHA-1.
        let hash = match signed_by.strip_prefix("1.2.840.").unwrap_or_default() {
            "113549.1.1.4" | "113549.1.1.5" | "113549.1.1.11" | "10045.4.1" | "10045.4.3.2" => {
                &digest::SHA256
            }
            "113549.1.1.12" | "10045.4.3.3" => &digest::SHA384,
            "113549.1.1.13" | "10045.4.3.4" => &digest::SHA512,
            _ => {
                return Err(insecure(format!(
                    "channel_binding is not supported with a certificate signed by {signed_by}"
                )));
            }
        };
        Ok(Self { end_point: Some(digest::digest(hash, certificate)), ..Self::unbound() })
    }

    pub(super) fn mechanism(&self) -> &'static str {
        if self.end_point.is_some() { BOUND } else { UNBOUND }
    }

    fn gs2_header(&self) -> &'static str {
        if self.end_point.is_some() { "p=tls-server-end-point,," } else { "n,," }
    }

    /// Postgres takes the user's name from the start-up message.
    pub(super) fn client_first(&self) -> String {
        format!("{}n=,r={}", self.gs2_header(), self.nonce)
    }

    /// Answers the server's first message. Takes milliseconds of CPU time.
    pub(super) fn client_final(&self, server_first: &str, password: &str) -> Result<Proof, Error> {
        let nonce = attribute(server_first, "r=").filter(|nonce| nonce.starts_with(&self.nonce));
        let salt = attribute(server_first, "s=").and_then(|salt| BASE64_STANDARD.decode(salt).ok());
        let iterations = attribute(server_first, "i=").and_then(|count| count.parse::<NonZeroU32>().ok());
        let iterations = iterations.filter(|count| count.get() <= MAX_ITERATIONS);
        let (Some(nonce), Some(salt), Some(iterations)) = (nonce, salt, iterations) else {
            return Err(insecure("the server's first SCRAM message is invalid"));
        };
        // As with libpq, a password that SASLprep refuses is taken as it is.
        let password = saslprep(password).unwrap_or(password.into());
        let mut salted = [0; digest::SHA256_OUTPUT_LEN];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
        let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let client_key = hmac::sign(&key(&salted), b"Client Key");
        let server_key = key(hmac::sign(&key(&salted), b"Server Key").as_ref());
        let stored_key = key(digest::digest(&digest::SHA256, client_key.as_ref()).as_ref());

        let end_point: &[u8] = self.end_point.as_ref().map(AsRef::<[u8]>::as_ref).unwrap_or_default();
        let binding = BASE64_STANDARD.encode([self.gs2_header().as_bytes(), end_point].concat());
        let without_proof = format!("c={binding},r={nonce}");
        let transcript = format!("n=,r={},{server_first},{without_proof}", self.nonce);
        let signature = hmac::sign(&stored_key, transcript.as_bytes());
        let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        Ok(Proof {
            message: format!("{without_proof},p={}", BASE64_STANDARD.encode(proof)),
            server_key,
            transcript,
        })
    }
}

impl Proof {
    /// Checks that the server knows the password and has the same certificate in view.
    pub(super) fn verify_server(&self, server_final: &str) -> Result<(), Error> {
        let signature = attribute(server_final, "v=").and_then(|text| BASE64_STANDARD.decode(text).ok());
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature.unwrap_or_default())
            .map_err(|_| insecure("the server's SCRAM signature is invalid"))
    }
}

/// SASLprep as Postgres has it: unassigned code points count before normalization, and something must be left.
fn saslprep(text: &str) -> Option<Cow<'_, str>> {
    let assigned = !text.chars().any(stringprep::tables::unassigned_code_point);
    stringprep::saslprep(text).ok().filter(|prepared| assigned && prepared.is_empty() == text.is_empty())
}

/// Whether sqlx would fail with these credentials. It prepares the user's name together with the attribute's.
pub(super) fn exceeds_driver(user: &str, password: &str) -> bool {
    saslprep(password).is_none() || saslprep(&format!("n={user}")).is_none()
}

fn attribute<'a>(message: &'a str, name: &str) -> Option<&'a str> {
    message.split(',').find_map(|part| part.strip_prefix(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_must_extend_the_nonce_and_prove_itself() {
        let exchange = Exchange { nonce: "ours".to_owned(), end_point: None };
        for wrong in ["r=theirs,s=AAAA,i=1", "r=ours1,s=AAAA,i=0", "r=ours1,s=AAAA,i=10000001", "r=ours1,i=1"]
        {
            assert!(exchange.client_final(wrong, "pw").is_err(), "{wrong}");
        }
        let proof = exchange.client_final("r=ours1,s=AAAA,i=1", "pw").unwrap();
        for wrong in ["", "v=", &format!("v={}", BASE64_STANDARD.encode([0; 32]))] {
            assert!(proof.verify_server(wrong).is_err(), "{wrong}");
        }
    }
}
