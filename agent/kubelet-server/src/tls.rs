//! The TLS settings of the listener.
//!
//! As with upstream's `tls.RequestClientCert`, the handshake proves only that a client holds the key of its
//! certificate. Whether that certificate is trusted is decided at each request, in `auth::x509`, so that
//! expiry and a rotated CA apply to open connections too.

use std::sync::Arc;

use rustls::server::{NoServerSessionStorage, ResolvesServerCert};
use rustls::{ServerConfig, crypto};
use skiff_tls::RequestClientCert;

use crate::Transport;

pub(crate) fn config(certificate: Arc<dyn ResolvesServerCert>, transport: &Transport) -> Arc<ServerConfig> {
    let mut provider = crypto::ring::default_provider();
    let named = &transport.tls12_cipher_suites;
    provider
        .cipher_suites
        .retain(|suite| named.is_empty() || suite.tls13().is_some() || named.contains(&suite.suite()));
    let provider = Arc::new(provider);
    let verifier = Arc::new(RequestClientCert::new(&provider));
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&transport.tls_versions)
        .expect("ring supports TLS 1.2 and 1.3")
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(certificate);
    // Streams are upgrades, which HTTP/2 does not have.
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Arc::new(config)
}
