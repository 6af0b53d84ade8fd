//! Signatures by the key of a certificate of any version, with the algorithms of rustls's provider.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved};
use x509_parser::asn1_rs::{Any, FromDer};

use crate::path::parse;

pub(crate) type Algorithms = &'static [&'static dyn SignatureVerificationAlgorithm];

/// The contents of the first DER element, and what follows it.
fn element(der: &[u8]) -> Result<(&[u8], &[u8]), CertificateError> {
    let (rest, any) = Any::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok((any.data, rest))
}

/// An `AlgorithmIdentifier` and the `BIT STRING` behind it, as signatures and public keys are encoded.
fn algorithm_and_bits(der: &[u8]) -> Result<(&[u8], &[u8]), CertificateError> {
    let (algorithm, rest) = element(der)?;
    match element(rest)? {
        ([0, bits @ ..], []) => Ok((algorithm, bits)),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn verify<'a>(
    mut candidates: impl Iterator<Item = &'a &'static dyn SignatureVerificationAlgorithm>,
    spki: &[u8],
    message: &[u8],
    signature: &[u8],
) -> Result<(), CertificateError> {
    let (key_algorithm, key) = algorithm_and_bits(element(spki)?.0)?;
    candidates
        .find(|candidate| candidate.public_key_alg_id().as_ref() == key_algorithm)
        .and_then(|algorithm| algorithm.verify_signature(key, message, signature).ok())
        .ok_or(CertificateError::BadSignature)
}

/// Verifies that a certificate or a CRL was signed with the key `spki`.
pub(crate) fn verify_signed(der: &[u8], spki: &[u8], algorithms: Algorithms) -> Result<(), CertificateError> {
    let (signed, _) = element(der)?;
    let (_, rest) = element(signed)?;
    let message = &signed[..signed.len() - rest.len()];
    let (id, signature) = algorithm_and_bits(rest)?;
    let mut candidates = algorithms.iter().filter(|known| known.signature_alg_id().as_ref() == id).peekable();
    if candidates.peek().is_none() {
        return Err(CertificateError::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: id.to_vec(),
            supported_algorithms: algorithms.iter().map(|known| known.signature_alg_id()).collect(),
        });
    }
    verify(candidates, spki, message, signature)
}

/// Verifies the signature of a TLS 1.2 handshake.
pub(crate) fn verify_tls12(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if ParsedCertificate::try_from(certificate).is_ok() {
        return crypto::verify_tls12_signature(message, certificate, signed, algorithms);
    }
    let known = algorithms.mapping.iter().find(|(scheme, _)| *scheme == signed.scheme);
    let (_, candidates) = known.ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    verify(candidates.iter(), parse(certificate)?.public_key().raw, message, signed.signature())?;
    Ok(HandshakeSignatureValid::assertion())
}

/// Verifies the signature of a TLS 1.3 handshake.
pub(crate) fn verify_tls13(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    if ParsedCertificate::try_from(certificate).is_ok() {
        return crypto::verify_tls13_signature(message, certificate, signed, algorithms);
    }
    let parsed = parse(certificate)?;
    let spki = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
    crypto::verify_tls13_signature_with_raw_key(message, &spki, signed, algorithms)
}
