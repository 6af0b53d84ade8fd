//! Client certificates that pass the handshake of a port, but never identify a client: those of front proxies, and
//! untrusted ones.
//!
//! Upstream: `NewUnionCAContentProvider` in `k8s.io/apiserver/pkg/server/dynamiccertificates`.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::names::common_name;
use super::verify::inner_signatures;

/// In the extensions of a request whose client certificate is from the front proxies' CA.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FrontProxyCertificate {
    /// Its common name.
    pub common_name: String,
}

/// In the extensions of a request whose client certificate does not verify.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct UntrustedCertificate;

/// The CA that has signed a client certificate.
pub(crate) enum Signer {
    Clients,
    FrontProxies(FrontProxyCertificate),
    Untrusted,
}

/// Accepts the certificates of both CAs, and leaves a user's untrusted one to the authentication of each request.
#[derive(Debug)]
pub(super) struct UnionVerifier {
    /// Of the clients.
    inner: Arc<dyn ClientCertVerifier>,
    front_proxies: Arc<dyn ClientCertVerifier>,
    subjects: Vec<DistinguishedName>,
}

impl UnionVerifier {
    pub(super) fn new(
        inner: Arc<dyn ClientCertVerifier>,
        front_proxies: Arc<dyn ClientCertVerifier>,
    ) -> Self {
        let subjects = [inner.root_hint_subjects(), front_proxies.root_hint_subjects()].concat();
        UnionVerifier { inner, front_proxies, subjects }
    }

    /// Where the two CAs share a root, a certificate is a client's: a front proxy may name any user.
    pub(super) fn signer(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Signer, Error> {
        let name = || common_name(leaf).unwrap_or_default();
        match self.inner.verify_client_cert(leaf, intermediates, now) {
            Ok(_) => Ok(Signer::Clients),
            Err(_) if self.front_proxies.verify_client_cert(leaf, intermediates, now).is_ok() => {
                Ok(Signer::FrontProxies(FrontProxyCertificate { common_name: name() }))
            }
            // A node takes a 401 for its deletion and stops its pods, which a wrong clock must not cause.
            Err(error) if self.client_auth_mandatory() || name().starts_with("system:") => Err(error),
            Err(_) => Ok(Signer::Untrusted),
        }
    }
}

impl ClientCertVerifier for UnionVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.inner.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.signer(leaf, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    inner_signatures!();
}
