//! TLS for the API server's outgoing connections. Upstream: `TLSConfigFor` in `k8s.io/client-go/transport`.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use skiff_tls::{HostCheck, Roots, ServerVerifier};

/// Verifies by a CA bundle, by the system's where that is empty, or not at all without one. `identity` is a client
/// certificate and its key. All are PEM.
pub(crate) fn client_tls(
    ca: Option<&[u8]>,
    identity: Option<(&[u8], &[u8])>,
) -> Result<ClientConfig, String> {
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = match ca {
        None => ServerVerifier::insecure(&provider),
        Some(ca) => ServerVerifier::new(roots(ca)?, HostCheck::SubjectAltName, &provider),
    };
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let config = config.map_err(|error| error.to_string())?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let Some((certificate, key)) = identity else { return Ok(config.with_no_client_auth()) };
    let own = |error: &dyn std::fmt::Display| format!("invalid client certificate of this server: {error}");
    let chain = CertificateDer::pem_slice_iter(certificate);
    let chain = chain.collect::<Result<Vec<_>, _>>().map_err(|error| own(&error))?;
    let key = PrivateKeyDer::from_pem_slice(key).map_err(|error| own(&error))?;
    config.with_client_auth_cert(chain, key).map_err(|error| own(&error))
}

fn roots(ca_bundle: &[u8]) -> Result<Roots, String> {
    if ca_bundle.is_empty() {
        return Ok(Roots::system());
    }
    let invalid = |error: &dyn std::fmt::Display| format!("invalid caBundle: {error}");
    let certificates = CertificateDer::pem_slice_iter(ca_bundle).collect::<Result<Vec<_>, _>>();
    Roots::new(certificates.map_err(|error| invalid(&error))?).map_err(|error| invalid(&error))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, Certificate, CertificateParams, IsCa, KeyPair};
    use rustls::ServerConfig;
    use rustls_pki_types::ServerName;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    const HOST: &str = "hook.default.svc";

    /// What `openssl req -x509 -addext subjectAltName=...` makes.
    fn self_signed_ca(last_year: i32) -> (Certificate, KeyPair) {
        let mut params = CertificateParams::new(vec![HOST.to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        (params.self_signed(&key).unwrap(), key)
    }

    async fn is_trusted(server: &(Certificate, KeyPair), ca_bundle: &str, host: &'static str) -> bool {
        let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let key = PrivateKeyDer::Pkcs8(server.1.serialize_der().into());
        let config = config.with_single_cert(vec![server.0.der().clone()], key).unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let connector = TlsConnector::from(Arc::new(client_tls(Some(ca_bundle.as_bytes()), None).unwrap()));
        let (near, far) = tokio::io::duplex(1 << 16);
        let (connected, _accepted) =
            tokio::join!(connector.connect(ServerName::try_from(host).unwrap(), near), acceptor.accept(far));
        connected.is_ok()
    }

    #[tokio::test]
    async fn a_self_signed_ca_certificate_is_trusted_if_it_is_in_the_bundle() {
        let (webhook, other, expired) = (self_signed_ca(3000), self_signed_ca(3000), self_signed_ca(2001));
        assert!(is_trusted(&webhook, &webhook.0.pem(), HOST).await);
        assert!(is_trusted(&webhook, &[other.0.pem(), webhook.0.pem()].concat(), HOST).await);

        assert!(!is_trusted(&webhook, &webhook.0.pem(), "other.default.svc").await);
        assert!(!is_trusted(&webhook, &other.0.pem(), HOST).await);
        assert!(!is_trusted(&webhook, "no certificate", HOST).await);
        assert!(!is_trusted(&expired, &expired.0.pem(), HOST).await);
    }
}
