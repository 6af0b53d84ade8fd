//! TLS trust of the S3 client.

use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use skiff_tls::{HostCheck, Roots, ServerVerifier};

use super::BucketConfig;
use crate::{Error, Result};

/// The bucket's TLS config. The crypto provider is explicit: no process-wide one is installed.
pub(super) fn config(config: &BucketConfig) -> Result<ClientConfig> {
    let provider = Arc::new(ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| Error::place("TLS", error))?;
    let verifier = if config.skip_ssl_verify {
        ServerVerifier::insecure(&provider)
    } else {
        ServerVerifier::new(roots(&config.endpoint_ca)?, HostCheck::SubjectAltName, &provider)
    };
    Ok(builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

fn roots(endpoint_ca: &str) -> Result<Roots> {
    if endpoint_ca.is_empty() {
        return Ok(Roots::system());
    }
    let mut certificates = Vec::new();
    for pem in texts(endpoint_ca)? {
        for certificate in CertificateDer::pem_slice_iter(&pem) {
            certificates.push(certificate.map_err(refused)?);
        }
    }
    if certificates.is_empty() {
        return Err(refused("no certificate found"));
    }
    Roots::new(certificates).map_err(refused)
}

/// Resolves the setting to PEM.
fn texts(endpoint_ca: &str) -> Result<Vec<Vec<u8>>> {
    if endpoint_ca.contains("-----BEGIN") {
        return Ok(vec![endpoint_ca.as_bytes().to_vec()]);
    }
    let text = |word: &str| {
        let decoded = BASE64_STANDARD.decode(word);
        decoded.or_else(|_| std::fs::read(word)).map_err(|error| refused(format_args!("{word}: {error}")))
    };
    endpoint_ca.split_whitespace().map(text).collect()
}

fn refused(why: impl std::fmt::Display) -> Error {
    Error::Refused(format!("invalid S3 endpoint CA: {why}"))
}
