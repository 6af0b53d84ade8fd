//! Checks on top of CA verification: the CRL, and the allowed common names and host names. As in etcd, they
//! apply to both ends of a peer connection.

use std::collections::HashSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, SignatureScheme,
};
use skiff_tls::Crls;
use x509_parser::prelude::{FromDer, X509Certificate};

use super::names;
use super::options::TlsOptions;

/// Serial numbers of revoked certificates. As in etcd, the CRL's issuer is ignored.
#[derive(Debug, Default)]
struct Revoked(HashSet<Vec<u8>>);

impl Revoked {
    /// Reads CRLs, in PEM or DER.
    fn read(path: &Path) -> Result<Revoked, String> {
        let mut lists = Crls::default();
        lists.add_file(path).map_err(|e| e.to_string())?;
        Ok(Revoked(lists.serial_numbers().collect()))
    }

    fn check(&self, certificate: &CertificateDer<'_>) -> Result<(), Error> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (_, parsed) = X509Certificate::from_der(certificate)
            .map_err(|_| Error::InvalidCertificate(CertificateError::BadEncoding))?;
        if self.0.contains(&parsed.serial.to_bytes_be()) {
            return Err(Error::InvalidCertificate(CertificateError::Revoked));
        }
        Ok(())
    }
}

/// Restrictions on certificates that the CA has signed.
#[derive(Debug)]
pub(super) struct Restrictions {
    revoked: Revoked,
    /// Allowed common names; empty for any.
    names: Vec<String>,
    /// Allowed host names; empty for any.
    hosts: Vec<String>,
}

impl Restrictions {
    /// Loads the CRL that the options name.
    pub(super) fn new(options: &TlsOptions) -> Result<Restrictions, String> {
        Ok(Restrictions {
            revoked: options.crl.as_deref().map(Revoked::read).transpose()?.unwrap_or_default(),
            names: options.allowed_names.clone(),
            hosts: options.allowed_hosts.clone(),
        })
    }

    fn check(&self, end: &CertificateDer<'_>, others: &[CertificateDer<'_>]) -> Result<(), Error> {
        std::iter::once(end).chain(others).try_for_each(|certificate| self.revoked.check(certificate))?;
        let name_fits = || names::common_name(end).is_some_and(|name| self.names.contains(&name));
        if !self.names.is_empty() && !name_fits() {
            return Err(not_allowed("its common name is not allowed"));
        }
        if !self.hosts.is_empty() && !self.hosts.iter().any(|host| names::is_for_host(end, host)) {
            return Err(not_allowed("none of its host names is allowed"));
        }
        Ok(())
    }
}

/// Why a valid certificate is rejected.
#[derive(Debug)]
struct NotAllowed(&'static str);

impl fmt::Display for NotAllowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client certificate authentication failed: {}", self.0)
    }
}

impl std::error::Error for NotAllowed {}

fn not_allowed(why: &'static str) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(NotAllowed(why)))))
}

/// Delegates the signature methods of both verifier traits to `inner`.
macro_rules! inner_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.inner.verify_tls12_signature(message, cert, dss)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.inner.verify_tls13_signature(message, cert, dss)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.inner.supported_verify_schemes()
        }
    };
}
pub(super) use inner_signatures;

/// Applies the restrictions after `inner` has verified the certificate.
#[derive(Debug)]
pub(super) struct Restricted<V: ?Sized> {
    pub(super) restrictions: Restrictions,
    pub(super) inner: Arc<V>,
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for Restricted<V> {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.inner.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)?;
        self.restrictions.check(end_entity, intermediates)?;
        Ok(verified)
    }

    inner_signatures!();
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for Restricted<V> {
    fn offer_client_auth(&self) -> bool {
        self.inner.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.inner.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = self.inner.verify_client_cert(end_entity, intermediates, now)?;
        self.restrictions.check(end_entity, intermediates)?;
        Ok(verified)
    }

    inner_signatures!();
}
