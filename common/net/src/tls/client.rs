//! TLS of connections to peers, and to an external etcd.

use std::sync::Arc;

use rustls::ClientConfig;
use skiff_tls::{HostCheck, Roots, ServerVerifier};

use super::options::TlsOptions;
use super::verify::{Restricted, Restrictions};
use super::{load, reload::Reload};

/// TLS of connections to peers; its files are reloaded when they change.
pub struct PeerClientTls {
    config: Reload<Arc<ClientConfig>>,
}

impl PeerClientTls {
    /// Loads the files; `None` if TLS between peers is not configured.
    ///
    /// # Errors
    /// The message names the file.
    pub fn new(options: &TlsOptions) -> Result<Option<Arc<PeerClientTls>>, String> {
        if !options.enabled() {
            return Ok(None);
        }
        // As in etcd: without a CA file the system's CAs count, but not for --peer-auto-tls.
        Self::trusting(options, (options.ca.is_none() && !options.auto).then(Roots::system)).map(Some)
    }

    /// Loads the files of connections to an external etcd.
    ///
    /// # Errors
    /// The message names the file.
    pub fn load(options: &TlsOptions) -> Result<Arc<PeerClientTls>, String> {
        Self::trusting(options, None)
    }

    /// `fallback` is trusted where the options name no CA file; without either, any certificate is.
    fn trusting(options: &TlsOptions, fallback: Option<Roots>) -> Result<Arc<PeerClientTls>, String> {
        let mut files = Vec::new();
        if let Some(own) = options.client.as_ref().or(options.server.as_ref()) {
            files.extend([own.cert.clone(), own.key.clone()]);
        }
        files.extend(options.ca.clone());
        files.extend(options.crl.clone());
        let owned = options.clone();
        Ok(Arc::new(PeerClientTls { config: Reload::new(files, move || build(&owned, fallback.clone()))? }))
    }

    /// The settings for the next connection.
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config.get())
    }
}

fn build(options: &TlsOptions, fallback: Option<Roots>) -> Result<Arc<ClientConfig>, String> {
    let provider = super::provider(&options.suites);
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.versions)
        .map_err(|e| e.to_string())?;
    let builder = match options.ca.as_deref().map(load::roots).transpose()?.or(fallback) {
        Some(roots) => {
            let inner = Arc::new(ServerVerifier::new(roots, HostCheck::SubjectAltName, &provider));
            let verifier = Restricted { restrictions: Restrictions::new(options)?, inner };
            builder.dangerous().with_custom_certificate_verifier(Arc::new(verifier))
        }
        None => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerVerifier::insecure(&provider))),
    };
    match options.client.as_ref().or(options.server.as_ref()) {
        Some(files) => Ok(Arc::new(builder.with_client_cert_resolver(load::resolver(files, &provider)?))),
        None => Ok(Arc::new(builder.with_no_client_auth())),
    }
}
