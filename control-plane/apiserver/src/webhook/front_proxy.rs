//! The front-proxy identity that this server presents to aggregated API servers.
//!
//! Upstream: `--proxy-client-cert-file` and the `--requestheader-*` flags.

/// The client certificate with which this server authenticates to aggregated API servers, and the CAs that they
/// need.
#[derive(Clone, PartialEq, Eq)]
pub struct FrontProxy {
    /// The certificate, as PEM.
    pub certificate: String,
    /// Its key, as PEM.
    pub key: String,
    /// The certificate's common name.
    pub name: String,
    /// The request-header CA bundle (PEM), which signed the certificate.
    pub authorities: String,
    /// The client CA bundle (PEM), so that aggregated API servers accept the same client certificates.
    pub clients: String,
}

/// Omits the key.
impl std::fmt::Debug for FrontProxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FrontProxy").field("name", &self.name).finish_non_exhaustive()
    }
}
