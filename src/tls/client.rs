//! TLS of connections to peers, and to an external etcd.

use std::sync::Arc;

use rustls::ClientConfig;
use skiff_tls::{HostCheck, ServerVerifier};

use super::options::TlsOptions;
use super::verify::{Conditions, Restricted};
use super::{load, reload::Reload};

/// TLS of connections to peers; its files are read again when they change.
pub(crate) struct PeerClientTls {
    config: Reload<Arc<ClientConfig>>,
}

impl PeerClientTls {
    /// Loads the files; `None` if TLS between peers is not configured.
    ///
    /// # Errors
    /// A sentence with the path or the missing flag.
    pub(crate) fn new(options: &TlsOptions) -> Result<Option<Arc<PeerClientTls>>, String> {
        if !options.enabled() {
            return Ok(None);
        }
        if options.ca.is_none() && !options.auto {
            return Err("TLS between peers needs --peer-trusted-ca-file: the authorities to trust".to_owned());
        }
        Self::load(options).map(Some)
    }

    /// Loads the files of connections to an external etcd.
    ///
    /// # Errors
    /// A sentence with the path.
    pub(crate) fn load(options: &TlsOptions) -> Result<Arc<PeerClientTls>, String> {
        let mut files = Vec::new();
        if let Some(own) = options.client.as_ref().or(options.server.as_ref()) {
            files.extend([own.cert.clone(), own.key.clone()]);
        }
        files.extend(options.ca.clone());
        files.extend(options.crl.clone());
        let owned = options.clone();
        Ok(Arc::new(PeerClientTls { config: Reload::new(files, move || build(&owned))? }))
    }

    /// The settings for the next connection.
    pub(crate) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config.get())
    }
}

fn build(options: &TlsOptions) -> Result<Arc<ClientConfig>, String> {
    let provider = super::provider(&options.suites);
    let builder = ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&options.versions)
        .map_err(|e| e.to_string())?;
    let builder = match &options.ca {
        Some(ca) => {
            let inner = Arc::new(ServerVerifier::new(load::roots(ca)?, HostCheck::SubjectAltName, &provider));
            let verifier = Restricted { conditions: Conditions::new(options)?, inner };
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
