//! Checks that a TLS Secret holds a certificate and its private key.
//!
//! Upstream: `X509KeyPair` in Go's `crypto/tls`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::signature::{Ed25519KeyPair, KeyPair};
use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};
use x509_parser::oid_registry::{OID_KEY_TYPE_EC_PUBLIC_KEY, OID_PKCS1_RSAENCRYPTION, OID_SIG_ED25519};
use x509_parser::prelude::X509Certificate;

const CERTIFICATE: &str = "CERTIFICATE";
const PRIVATE_KEY: &str = "PRIVATE KEY";
/// More fields than any structure of a key has.
const MAX_FIELDS: usize = 16;

/// Why a certificate and a key cannot be used together.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeyPairError {
    #[error("tls: failed to find any PEM data in {0} input")]
    NoPem(&'static str),
    #[error(
        "tls: failed to find certificate PEM data in certificate input, but did find a private key; PEM inputs may \
         have been switched"
    )]
    KeyForCertificate,
    #[error(
        "tls: failed to find \"CERTIFICATE\" PEM block in certificate input after skipping PEM blocks of the \
         following types: [{0}]"
    )]
    NoCertificate(String),
    #[error("tls: found a certificate rather than a key in the PEM for the private key")]
    CertificateForKey,
    #[error(
        "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input after skipping PEM blocks of \
         the following types: [{0}]"
    )]
    NoKey(String),
    #[error("x509: malformed certificate")]
    MalformedCertificate,
    #[error("tls: failed to parse private key")]
    MalformedKey,
    #[error("tls: unknown public key algorithm")]
    UnknownAlgorithm,
    #[error("tls: private key type does not match public key type")]
    OtherAlgorithm,
    #[error("tls: private key does not match public key")]
    OtherKey,
}

#[derive(PartialEq)]
enum Algorithm {
    Rsa,
    Ecdsa,
    Ed25519,
}

/// Checks the first certificate against the first private key.
pub(super) fn check(certificate: &[u8], key: &[u8]) -> Result<(), KeyPairError> {
    let certificate =
        find_block(certificate, |label| label == CERTIFICATE).map_err(|skipped| match &skipped[..] {
            [] => KeyPairError::NoPem("certificate"),
            [label] if label.ends_with(PRIVATE_KEY) => KeyPairError::KeyForCertificate,
            _ => KeyPairError::NoCertificate(skipped.join(" ")),
        })?;
    let key =
        find_block(key, |label| label.ends_with(PRIVATE_KEY)).map_err(|skipped| match &skipped[..] {
            [] => KeyPairError::NoPem("key"),
            [label] if label == CERTIFICATE => KeyPairError::CertificateForKey,
            _ => KeyPairError::NoKey(skipped.join(" ")),
        })?;
    let (_, certificate) =
        X509Certificate::from_der(&certificate).map_err(|_| KeyPairError::MalformedCertificate)?;
    let (algorithm, public) = public_half(&key).ok_or(KeyPairError::MalformedKey)?;
    let info = certificate.public_key();
    if algorithm_of(info.algorithm.algorithm.as_bytes()).ok_or(KeyPairError::UnknownAlgorithm)? != algorithm {
        return Err(KeyPairError::OtherAlgorithm);
    }
    let certified: &[u8] = &info.subject_public_key.data;
    let certified = match algorithm {
        Algorithm::Rsa => sequence(certified).and_then(|fields| Some(fields.first()?.data)),
        _ => Some(certified),
    };
    match public {
        Some(public) if Some(public.as_slice()) != certified => Err(KeyPairError::OtherKey),
        _ => Ok(()),
    }
}

/// The content of the first PEM block with a wanted label, or else the labels of the other blocks.
fn find_block(pem: &[u8], is_wanted: fn(&str) -> bool) -> Result<Vec<u8>, Vec<String>> {
    let (text, mut skipped) = (String::from_utf8_lossy(pem), Vec::new());
    for block in text.split("-----BEGIN ").skip(1) {
        let Some((label, rest)) = block.split_once("-----") else { continue };
        let Some((body, _)) = rest.split_once(&format!("-----END {label}-----")) else { continue };
        // Lines with a colon are headers.
        let encoded: String =
            body.lines().filter(|line| !line.contains(':')).flat_map(str::split_whitespace).collect();
        match STANDARD.decode(encoded) {
            Ok(content) if is_wanted(label) => return Ok(content),
            Ok(_) if !label.contains('\n') => skipped.push(label.to_owned()),
            _ => {}
        }
    }
    Err(skipped)
}

fn algorithm_of(oid: &[u8]) -> Option<Algorithm> {
    let known = [
        (OID_PKCS1_RSAENCRYPTION, Algorithm::Rsa),
        (OID_KEY_TYPE_EC_PUBLIC_KEY, Algorithm::Ecdsa),
        (OID_SIG_ED25519, Algorithm::Ed25519),
    ];
    known.into_iter().find(|(known, _)| known.as_bytes() == oid).map(|(_, algorithm)| algorithm)
}

fn first_value(der: &[u8]) -> Option<Any<'_>> {
    Any::from_der(der).ok().map(|(_, value)| value)
}

/// The fields of a DER sequence.
fn sequence(der: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut rest = first_value(der).filter(|value| value.tag() == Tag::Sequence)?.data;
    let mut fields = Vec::new();
    while !rest.is_empty() && fields.len() < MAX_FIELDS {
        let (after, field) = Any::from_der(rest).ok()?;
        fields.push(field);
        rest = after;
    }
    Some(fields)
}

/// The algorithm of a private key, and its modulus or public point. An ECDSA key may omit the point.
fn public_half(der: &[u8]) -> Option<(Algorithm, Option<Vec<u8>>)> {
    let mut fields = sequence(der)?;
    // PKCS #8 wraps the other formats.
    if let [_, identifier, key, ..] = &fields[..]
        && identifier.tag() == Tag::Sequence
    {
        if algorithm_of(first_value(identifier.data)?.data)? == Algorithm::Ed25519 {
            let pair = Ed25519KeyPair::from_seed_unchecked(first_value(key.data)?.data).ok()?;
            return Some((Algorithm::Ed25519, Some(pair.public_key().as_ref().to_vec())));
        }
        fields = sequence(key.data)?;
    }
    let second = fields.get(1)?;
    match second.tag() {
        // PKCS #1.
        Tag::Integer => Some((Algorithm::Rsa, Some(second.data.to_vec()))),
        // SEC 1: the point is a bit string, whose first byte counts unused bits.
        Tag::OctetString => {
            let point =
                fields.iter().find(|field| field.class() == Class::ContextSpecific && field.tag() == Tag(1));
            let point = point.and_then(|point| first_value(point.data)?.data.get(1..));
            Some((Algorithm::Ecdsa, point.map(<[u8]>::to_vec)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, PKCS_ECDSA_P256_SHA256, PKCS_ED25519, SignatureAlgorithm};

    use super::*;

    fn pair(algorithm: &'static SignatureAlgorithm) -> (String, String) {
        let key = rcgen::KeyPair::generate_for(algorithm).unwrap();
        (CertificateParams::default().self_signed(&key).unwrap().pem(), key.serialize_pem())
    }

    #[test]
    fn a_key_must_be_that_of_the_certificate() {
        let [ecdsa, other_ecdsa, ed25519, other_ed25519] =
            [&PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P256_SHA256, &PKCS_ED25519, &PKCS_ED25519].map(pair);
        let junk = |label: &str| format!("-----BEGIN {label}-----\neA==\n-----END {label}-----\n");
        for (certificate, key, expected) in [
            (&ecdsa.0, &ecdsa.1, None),
            (&ed25519.0, &ed25519.1, None),
            (&ecdsa.0, &(junk("EC PARAMETERS") + &ecdsa.1), None),
            (&ecdsa.0, &other_ecdsa.1, Some(KeyPairError::OtherKey)),
            (&ed25519.0, &other_ed25519.1, Some(KeyPairError::OtherKey)),
            (&ecdsa.0, &ed25519.1, Some(KeyPairError::OtherAlgorithm)),
            (&ecdsa.1, &ecdsa.0, Some(KeyPairError::KeyForCertificate)),
            (&ecdsa.0, &ecdsa.0, Some(KeyPairError::CertificateForKey)),
            (&"x".to_owned(), &ecdsa.1, Some(KeyPairError::NoPem("certificate"))),
            (&junk(CERTIFICATE), &ecdsa.1, Some(KeyPairError::MalformedCertificate)),
            (&ecdsa.0, &junk(PRIVATE_KEY), Some(KeyPairError::MalformedKey)),
        ] {
            assert_eq!(check(certificate.as_bytes(), key.as_bytes()).err(), expected);
        }
    }
}
