//! TLS on rustls (with ring). Certificate files are reloaded when they change, so a renewed certificate needs
//! no restart. Upstream: `TLSInfo` in etcd's `client/pkg/transport`.
//!
//! As in etcd, there is no OCSP, and session tickets are not shared between processes.

mod accept;
mod address;
mod client;
mod front_proxy;
mod load;
mod names;
mod options;
mod reload;
mod self_signed;
mod server;
mod sni;
mod verify;

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

pub(crate) use accept::accept_with_signer;
pub use accept::{Accepted, accept};
pub use client::PeerClientTls;
pub(crate) use front_proxy::Signer;
pub use front_proxy::{FrontProxyCertificate, UntrustedCertificate};
pub use load::{Identity, identity as load_identity};
pub use options::{KeyFiles, TlsOptions};
pub use server::ServerTls;
pub use sni::SniCertificate;

/// The crypto provider, restricted to `suites` unless that is empty.
fn provider(suites: &[rustls::CipherSuite]) -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    if !suites.is_empty() {
        // As in Go, the list applies to TLS 1.2 only.
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || suites.contains(&suite.suite()));
    }
    Arc::new(provider)
}

#[cfg(test)]
mod tests;
