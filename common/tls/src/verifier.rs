//! The verifiers that rustls calls.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::path::{Purpose, Validation, is_beyond_webpki};
use crate::{Crls, HostCheck, Roots, name, signature};

/// The methods that both traits have.
macro_rules! handshake_signatures {
    () => {
        handshake_signatures!(signature::verify_tls12, signature::verify_tls13);
    };
    ($tls12:path, $tls13:path) => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $tls12(message, cert, dss, &self.algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            cert: &CertificateDer<'_>,
            dss: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $tls13(message, cert, dss, &self.algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.algorithms.supported_schemes()
        }
    };
}

/// Verifies a server's certificate.
#[derive(Debug)]
pub struct ServerVerifier {
    /// `None` accepts any certificate.
    roots: Option<Roots>,
    host_check: HostCheck,
    crls: Option<Crls>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    /// Accepts a certificate with a path to `roots`.
    #[must_use]
    pub fn new(roots: Roots, host_check: HostCheck, provider: &CryptoProvider) -> Self {
        Self { roots: Some(roots), host_check, ..Self::insecure(provider) }
    }

    /// Accepts any certificate whose key the server holds (Go's `InsecureSkipVerify`).
    #[must_use]
    pub fn insecure(provider: &CryptoProvider) -> Self {
        let algorithms = provider.signature_verification_algorithms;
        Self { roots: None, host_check: HostCheck::Skip, crls: None, algorithms }
    }

    /// Also checks every certificate of the path against `crls`.
    #[must_use]
    pub fn with_crls(self, crls: Crls) -> Self {
        Self { crls: Some(crls), ..self }
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(roots) = &self.roots else { return Ok(ServerCertVerified::assertion()) };
        let algorithms = self.algorithms.all;
        let by_webpki = ParsedCertificate::try_from(leaf).and_then(|parsed| {
            verify_server_cert_signed_by_trust_anchor(&parsed, &roots.store, intermediates, now, algorithms)
        });
        let accepted = match by_webpki {
            Err(error) if !is_beyond_webpki(leaf, roots) => return Err(error),
            other => other.is_ok(),
        };
        let common_name = match self.host_check {
            HostCheck::SubjectAltNameOrCommonName => name::only_name(leaf)?,
            HostCheck::SubjectAltName | HostCheck::Skip => None,
        };
        // webpki does not apply name constraints to a common name.
        let names_are_checked = accepted && common_name.is_none();
        if !names_are_checked || self.crls.is_some() {
            let (crls, purpose) = (self.crls.as_ref(), Purpose::ServerAuth);
            Validation { roots, intermediates, crls, purpose, now, algorithms, names_are_checked }
                .verify(leaf)?;
        }
        match common_name {
            Some(common_name) => name::verify_common_name(common_name, host)?,
            None if self.host_check == HostCheck::Skip => {}
            None => name::verify_alt_name(leaf, host)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!();
}

/// Verifies a client's certificate.
#[derive(Debug)]
pub struct ClientVerifier {
    roots: Roots,
    webpki: Arc<dyn ClientCertVerifier>,
    mandatory: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Accepts a certificate with a path to `roots`; unless `mandatory`, also a client without a certificate.
    ///
    /// # Errors
    /// `roots` is empty.
    pub fn new(
        roots: Roots,
        mandatory: bool,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, VerifierBuilderError> {
        let algorithms = provider.signature_verification_algorithms;
        let webpki = WebPkiClientVerifier::builder_with_provider(roots.store.clone(), provider).build()?;
        Ok(Self { roots, webpki, mandatory, algorithms })
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.webpki.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        match self.webpki.verify_client_cert(leaf, intermediates, now) {
            Err(_) if is_beyond_webpki(leaf, &self.roots) => {
                let validation = Validation {
                    roots: &self.roots,
                    intermediates,
                    crls: None,
                    purpose: Purpose::ClientAuth,
                    now,
                    algorithms: self.algorithms.all,
                    names_are_checked: false,
                };
                validation.verify(leaf)?;
                Ok(ClientCertVerified::assertion())
            }
            other => other,
        }
    }

    handshake_signatures!();
}

/// Accepts any X.509 version 3 certificate whose key the server holds. The connection is encrypted, but the
/// server is not authenticated.
#[derive(Debug)]
pub struct AnyCertificate {
    algorithms: WebPkiSupportedAlgorithms,
}

impl AnyCertificate {
    /// Verifies handshake signatures with the algorithms of `provider`.
    #[must_use]
    pub fn new(provider: Arc<CryptoProvider>) -> Arc<Self> {
        Arc::new(Self { algorithms: provider.signature_verification_algorithms })
    }
}

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);
}

/// Asks for a client certificate and checks only that the client holds its key (Go's `RequestClientCert`).
/// The server must verify the certificate before it trusts it.
#[derive(Debug)]
pub struct RequestClientCert {
    algorithms: WebPkiSupportedAlgorithms,
}

impl RequestClientCert {
    /// Verifies handshake signatures with the algorithms of `provider`.
    #[must_use]
    pub fn new(provider: &CryptoProvider) -> Self {
        Self { algorithms: provider.signature_verification_algorithms }
    }
}

impl ClientCertVerifier for RequestClientCert {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);
}
