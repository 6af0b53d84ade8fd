//! The user that a client certificate names.
//!
//! Upstream: `k8s.io/apiserver/pkg/authentication/request/x509`.

use std::sync::Arc;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use skiff_kube::api::authentication::v1::UserInfo;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Why a certificate names no user.
#[derive(Debug, thiserror::Error)]
pub(super) enum X509Error {
    #[error("the client CA is unusable: {0}")]
    Ca(#[from] VerifierBuilderError),
    #[error(transparent)]
    Untrusted(#[from] rustls::Error),
    #[error("it has no common name")]
    NoName,
}

/// The common name is the user's name, and the organizations are the groups.
pub(super) fn user(
    certificate: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    ca: Vec<CertificateDer<'static>>,
) -> Result<UserInfo, X509Error> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(ca);
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build()?;
    verifier.verify_client_cert(certificate, intermediates, UnixTime::now())?;

    let (_, parsed) = X509Certificate::from_der(certificate).map_err(|_| X509Error::NoName)?;
    // Of several common names Go takes the last.
    let name = parsed.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    let name = name.filter(|name| !name.is_empty()).ok_or(X509Error::NoName)?;
    let groups = parsed.subject().iter_organization().filter_map(|group| group.as_str().ok());
    Ok(UserInfo {
        username: Some(name.to_owned()),
        groups: Some(groups.map(str::to_owned).collect()),
        ..UserInfo::default()
    })
}
