//! Parsing of private keys, PEM and CSRs.

use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateSigningRequestParams, KeyPair, PublicKey};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateSigningRequestDer, PrivateKeyDer, PrivatePkcs8KeyDer, SubjectPublicKeyInfoDer,
};

/// DER-encoded OIDs of key algorithms and curves.
const EC: &[u8] = &[0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
const P256: &[u8] = &[0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];
const P384: &[u8] = &[0x06, 0x05, 0x2b, 0x81, 0x04, 0x00, 0x22];
const RSA: &[u8] = &[0x06, 0x09, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x01, 0x01];
const NULL: &[u8] = &[0x05, 0x00];

const INTEGER_ZERO: &[u8] = &[0x02, 0x01, 0x00];
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const BITS: u8 = 0x03;
const OCTETS: u8 = 0x04;

/// Reads a private key: PKCS #8, or what older tools write for EC and RSA.
pub(super) fn read(pem: &[u8]) -> Result<KeyPair, String> {
    of_der(&PrivateKeyDer::from_pem_slice(pem).map_err(|e| format!("invalid private key: {e}"))?)
}

fn of_der(key: &PrivateKeyDer<'_>) -> Result<KeyPair, String> {
    let pkcs8 = match key {
        PrivateKeyDer::Pkcs8(key) => key.secret_pkcs8_der().to_vec(),
        PrivateKeyDer::Sec1(key) => wrap(EC, curve(key.secret_sec1_der())?, key.secret_sec1_der()),
        PrivateKeyDer::Pkcs1(key) => wrap(RSA, NULL, key.secret_pkcs1_der()),
        _ => return Err("unknown private key type".to_owned()),
    };
    KeyPair::try_from(&PrivatePkcs8KeyDer::from(pkcs8))
        .map_err(|_| "unsupported private key: expected RSA, P-256, P-384 or Ed25519".to_owned())
}

/// Checks that the service account key file contains a private key.
pub(super) fn check_service_key(pem: &[u8]) -> Result<(), String> {
    if PrivateKeyDer::from_pem_slice(pem).is_err() {
        return Err(match SubjectPublicKeyInfoDer::from_pem_slice(pem) {
            Ok(_) => "contains a public key; expected a private key".to_owned(),
            Err(_) => "contains no private key".to_owned(),
        });
    }
    read(pem).map(drop)
}

/// The public key of every key in a file, in order; retired keys have no private part.
pub(super) fn public_parts(pem: &[u8]) -> Result<Vec<String>, String> {
    let mut parts = Vec::new();
    for key in PrivateKeyDer::pem_slice_iter(pem) {
        parts.push(of_der(&key.map_err(|e| e.to_string())?)?.public_key_pem());
    }
    let alone = lines_of(pem, |label| label == "PUBLIC KEY");
    parts.extend(alone.split_inclusive("-----END PUBLIC KEY-----\n").map(str::to_owned));
    Ok(parts)
}

/// A new service account key, followed by the current public keys so that issued tokens stay valid.
pub(super) fn rotate_service_key(new: &[u8], in_use: &[u8]) -> Result<Vec<u8>, String> {
    check_service_key(new)?;
    let mut text = lines_of(new, |_| true);
    for key in PrivateKeyDer::pem_slice_iter(in_use) {
        text.push_str(&of_der(&key.map_err(|e| e.to_string())?)?.public_key_pem());
    }
    text.push_str(&lines_of(in_use, |label| label == "PUBLIC KEY"));
    Ok(text.into_bytes())
}

/// The first certificates of a PEM file, and nothing around them.
pub(super) fn first_certificates(pem: &[u8], count: usize) -> String {
    certificates(pem).into_iter().take(count).collect()
}

/// The certificates of a PEM file, one by one.
pub(super) fn certificates(pem: &[u8]) -> Vec<String> {
    let text = lines_of(pem, |label| label == "CERTIFICATE");
    text.split_inclusive("-----END CERTIFICATE-----\n").map(str::to_owned).collect()
}

/// The blocks of a PEM file with these labels, and nothing around them.
fn lines_of(pem: &[u8], wanted: impl Fn(&str) -> bool) -> String {
    let mut text = String::new();
    let mut inside = false;
    for line in String::from_utf8_lossy(pem).lines().map(str::trim) {
        let label = |start: &str| line.strip_prefix(start)?.strip_suffix("-----");
        inside = inside || label("-----BEGIN ").is_some_and(&wanted);
        if inside {
            text.push_str(line);
            text.push('\n');
        }
        inside = inside && label("-----END ").is_none();
    }
    text
}

/// The curve of a SEC1 key, found by searching for its OID.
fn curve(sec1: &[u8]) -> Result<&'static [u8], String> {
    let has = |oid: &[u8]| sec1.windows(oid.len()).any(|window| window == oid);
    match (has(P256), has(P384)) {
        (true, false) => Ok(P256),
        (false, true) => Ok(P384),
        _ => Err("unsupported EC curve: expected P-256 or P-384".to_owned()),
    }
}

fn wrap(algorithm: &[u8], parameters: &[u8], key: &[u8]) -> Vec<u8> {
    let algorithm = element(SEQUENCE, &[algorithm, parameters].concat());
    element(SEQUENCE, &[INTEGER_ZERO, &algorithm, &element(OCTETS, key)].concat())
}

/// One element of DER.
pub(super) fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits: Vec<u8> = length.into_iter().skip_while(|byte| *byte == 0).collect();
    let mut element = vec![tag];
    match content.len() {
        short @ 0..=127 => element.push(short as u8),
        _ => {
            element.push(0x80 | digits.len() as u8);
            element.extend(digits);
        }
    }
    element.extend_from_slice(content);
    element
}

/// DER as PEM (RFC 7468).
pub(super) fn pem(label: &str, der: &[u8]) -> String {
    let text = STANDARD.encode(der);
    let mut lines = format!("-----BEGIN {label}-----\n");
    for line in text.as_bytes().chunks(64) {
        lines.extend(line.iter().map(|byte| char::from(*byte)));
        lines.push('\n');
    }
    lines + &format!("-----END {label}-----\n")
}

/// The public key of a DER or PEM CSR, whose signature is verified.
pub(super) fn requested(csr: &[u8]) -> Result<PublicKey, String> {
    let der = match csr.starts_with(b"-----BEGIN") {
        true => CertificateSigningRequestDer::from_pem_slice(csr)
            .map_err(|e| format!("the CSR is not valid PEM: {e}"))?,
        false => CertificateSigningRequestDer::from(csr.to_vec()),
    };
    CertificateSigningRequestParams::from_der(&der)
        .map(|request| request.public_key)
        .map_err(|e| format!("invalid CSR: {e}"))
}

/// Converts a time for rcgen.
pub(super) fn calendar(at: SystemTime) -> time::OffsetDateTime {
    let epoch = rcgen::date_time_ymd(1970, 1, 1);
    let since: Duration = at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    epoch + since
}
