//! Whole handshakes with certificates of version 1: the peer must hold the key.

use std::sync::Arc;

use rustls::crypto::ring::default_provider;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Connection, Error, ServerConfig, ServerConnection,
    SupportedProtocolVersion,
};
use skiff_tls::{ClientVerifier, HostCheck, ServerVerifier, read_private_key};

use super::{certificate, roots};
use skiff_test_support::openssl::Openssl;

/// Presents the certificate `own` and signs with `key`.
fn identity(pki: &Openssl, key: &str) -> Arc<SingleCertAndKey> {
    let key = read_private_key(&pki.file(key)).unwrap();
    let key = default_provider().key_provider.load_private_key(key).unwrap();
    Arc::new(CertifiedKey::new(vec![certificate(pki, "own")], key).into())
}

fn handshake(
    pki: &Openssl,
    version: &'static SupportedProtocolVersion,
    verifier: ServerVerifier,
    [server_key, client_key]: [&str; 2],
) -> Result<(), Error> {
    let provider = Arc::new(default_provider());
    let client = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(identity(pki, client_key));
    let server = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&[version])?
        .with_client_cert_verifier(Arc::new(ClientVerifier::new(roots(pki, "own"), true, provider).unwrap()))
        .with_cert_resolver(identity(pki, server_key));
    let mut from = Connection::from(ClientConnection::new(Arc::new(client), "db".try_into().unwrap())?);
    let mut to = Connection::from(ServerConnection::new(Arc::new(server))?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut flight = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut flight).unwrap();
        }
        assert!(!flight.is_empty(), "the handshake is stuck");
        let mut rest = flight.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

#[test]
fn the_handshake_signature_is_verified() {
    for algorithm in ["EC -pkeyopt ec_paramgen_curve:P-384", "RSA", "ED25519"] {
        let pki = Openssl::new();
        pki.run(&format!("genpkey -algorithm {algorithm} -out own.key"));
        pki.run(&format!("genpkey -algorithm {algorithm} -out other.key"));
        pki.issue("own", "db", None, &[]);
        let provider = default_provider();
        let strict =
            || ServerVerifier::new(roots(&pki, "own"), HostCheck::SubjectAltNameOrCommonName, &provider);
        let insecure = || ServerVerifier::insecure(&provider);
        for version in [&TLS12, &TLS13] {
            let refused = Err(CertificateError::BadSignature.into());
            assert_eq!(handshake(&pki, version, strict(), ["own.key", "own.key"]), Ok(()), "{algorithm}");
            assert_eq!(handshake(&pki, version, insecure(), ["own.key", "own.key"]), Ok(()));
            assert_eq!(handshake(&pki, version, strict(), ["other.key", "own.key"]), refused);
            assert_eq!(handshake(&pki, version, insecure(), ["other.key", "own.key"]), refused);
            assert_eq!(handshake(&pki, version, strict(), ["own.key", "other.key"]), refused);
        }
    }
}
