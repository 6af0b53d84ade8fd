//! Reads PEM files.

use std::path::Path;
use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::SingleCertAndKey;
use skiff_tls::{ClientVerifier, Roots};

use super::options::{KeyFiles, TlsOptions};
use super::verify::{Restricted, Restrictions};

/// A chain and its key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

pub(super) fn at(path: &Path, problem: impl std::fmt::Display) -> String {
    format!("{}: {problem}", path.display())
}

/// Reads a certificate chain.
pub(crate) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    skiff_tls::read_certificates(path).map_err(|e| e.to_string())
}

/// Reads a chain and its key.
pub fn identity(files: &KeyFiles) -> Result<Identity, String> {
    let key = skiff_tls::read_private_key(&files.key).map_err(|e| e.to_string())?;
    Ok((certificates(&files.cert)?, key))
}

/// Reads the certificate to present, of any X.509 version, and checks that the key is its own.
pub(super) fn resolver(files: &KeyFiles, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, String> {
    let key = skiff_tls::read_identity(&files.cert, &files.key, provider).map_err(|e| e.to_string())?;
    Ok(Arc::new(key.into()))
}

/// Reads trusted certificates.
pub(crate) fn roots(path: &Path) -> Result<Roots, String> {
    Roots::read(path).map_err(|e| e.to_string())
}

/// The verifier of client certificates, if a CA is configured.
pub(crate) fn client_verifier(options: &TlsOptions) -> Result<Option<Arc<dyn ClientCertVerifier>>, String> {
    let Some(ca) = &options.ca else { return Ok(None) };
    let verifier = ClientVerifier::new(roots(ca)?, !options.ca_optional, super::provider(&options.suites));
    let inner = Arc::new(verifier.map_err(|e| at(ca, e))?);
    Ok(Some(Arc::new(Restricted { restrictions: Restrictions::new(options)?, inner })))
}
