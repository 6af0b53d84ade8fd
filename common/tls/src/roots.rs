//! Trust anchors (Go's `x509.CertPool`).

use std::path::Path;
use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use crate::files::{FileError, read_certificates};

/// Trusted certificates: CAs, and certificates that are trusted as themselves.
#[derive(Debug, Clone)]
pub struct Roots {
    pub(crate) store: Arc<RootCertStore>,
    pub(crate) certificates: Arc<[CertificateDer<'static>]>,
}

impl Roots {
    /// Trusts exactly these certificates.
    ///
    /// # Errors
    /// One of them is malformed.
    pub fn new(certificates: Vec<CertificateDer<'static>>) -> Result<Self, rustls::Error> {
        let mut store = RootCertStore::empty();
        certificates.iter().try_for_each(|certificate| store.add(certificate.clone()))?;
        Ok(Self { store: Arc::new(store), certificates: certificates.into() })
    }

    /// Trusts exactly the certificates of a PEM file.
    ///
    /// # Errors
    /// It cannot be read, or holds no certificate or a malformed one.
    pub fn read(path: &Path) -> Result<Self, FileError> {
        Self::new(read_certificates(path)?).map_err(|error| FileError::new(path, error))
    }

    /// The system's CAs, without those that cannot be parsed. There may be none. Reads files.
    #[must_use]
    pub fn system() -> Self {
        let mut store = RootCertStore::empty();
        let mut certificates = rustls_native_certs::load_native_certs().certs;
        certificates.retain(|certificate| store.add(certificate.clone()).is_ok());
        Self { store: Arc::new(store), certificates: certificates.into() }
    }

    pub(crate) fn contains(&self, certificate: &[u8]) -> bool {
        self.certificates.iter().any(|root| root.as_ref() == certificate)
    }
}
