//! Trust bootstrap.

use std::sync::Arc;

use rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use rustls::crypto::ring;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use skiff_token::{AnyCertificate, CaBundle, wire};

use super::http::{Ask, Client};
use super::{JoinError, JoinOptions};

/// Establishes the trusted CAs, by the token's hash if it has one.
pub(super) async fn establish(options: &JoinOptions) -> Result<CaBundle, JoinError> {
    let fetched = client(options, trusting_anybody()?).ask(wire::CA_CERTS, Ask::default()).await?.good()?;
    let bundle = CaBundle::from_pem(fetched.to_vec())?;
    let vouched = match options.token.ca_hash {
        Some(token) => {
            bundle.vouched_by(token).ok_or_else(|| JoinError::CaHash { token, server: bundle.hash() })?
        }
        None => {
            tracing::warn!(
                server = %options.server, hash = %bundle.hash(),
                "the token has no CA hash, so the server's certificate is trusted without verification; use the full token from server/token on a server"
            );
            bundle.certificates().to_vec()
        }
    };
    fetch(options, &vouched).await
}

/// Fetches the CA bundle from a server verified by these CAs. All of it is then trusted.
pub(super) async fn fetch(
    options: &JoinOptions,
    known: &[CertificateDer<'static>],
) -> Result<CaBundle, JoinError> {
    let client = client(options, trusting(known, None)?);
    let fetched = client.ask(wire::CA_CERTS, Ask::default()).await?.good()?;
    Ok(CaBundle::from_pem(fetched.to_vec())?)
}

fn client(options: &JoinOptions, tls: Arc<ClientConfig>) -> Client<'_> {
    Client { server: &options.server, tls, timeout: options.request_timeout }
}

/// A TLS config that trusts only these CAs, and presents the certificate if there is one.
pub(super) fn trusting(
    authorities: &[CertificateDer<'static>],
    shown: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<Arc<ClientConfig>, JoinError> {
    let unusable = |error: String| JoinError::Answer { path: wire::CA_CERTS.to_owned(), problem: error };
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        roots.add(certificate.clone()).map_err(|error| unusable(error.to_string()))?;
    }
    let provider = Arc::new(ring::default_provider());
    let verifier = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone())
        .build()
        .map_err(|error| unusable(error.to_string()))?;
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| unusable(error.to_string()))?
        .with_webpki_verifier(verifier);
    Ok(Arc::new(match shown {
        Some(shown) => {
            let mut config = builder.with_client_cert_resolver(shown);
            // A resumed session would stand for a certificate that has been replaced since.
            config.resumption = rustls::client::Resumption::disabled();
            config
        }
        None => builder.with_no_client_auth(),
    }))
}

/// An unverified TLS config for the one request that sends no secret and whose response is checked.
fn trusting_anybody() -> Result<Arc<ClientConfig>, JoinError> {
    let provider = Arc::new(ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .map_err(|error| JoinError::Answer { path: wire::CA_CERTS.to_owned(), problem: error.to_string() })?
        .dangerous()
        .with_custom_certificate_verifier(AnyCertificate::new(provider))
        .with_no_client_auth();
    Ok(Arc::new(config))
}
