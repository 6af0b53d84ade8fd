//! TLS of a listening port.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::ServerConfig;

use super::front_proxy::UnionVerifier;
use super::options::TlsOptions;
use super::sni::{Resolver, SniCertificate};
use super::{load, reload::Reload};

/// TLS of a listening port; its files are reloaded when they change.
pub struct ServerTls {
    pub(super) loaded: Reload<Loaded>,
    /// A client's address must match the SANs of its certificate.
    pub(super) check_address: bool,
}

/// One version of the files.
pub(super) struct Loaded {
    pub(super) config: Arc<ServerConfig>,
    /// The verifier of `config`, if that accepts front proxies.
    pub(super) union: Option<Arc<UnionVerifier>>,
}

impl ServerTls {
    /// Loads the files; `None` if TLS is not configured.
    ///
    /// # Errors
    /// The message names the file.
    pub fn new(options: &TlsOptions) -> Result<Option<Arc<ServerTls>>, String> {
        ServerTls::with_sni(options, &[])
    }

    /// The same, with further certificates for the names that clients ask for.
    ///
    /// # Errors
    /// As [`ServerTls::new`].
    pub fn with_sni(options: &TlsOptions, sni: &[SniCertificate]) -> Result<Option<Arc<ServerTls>>, String> {
        ServerTls::with_front_proxies(options, sni, None)
    }

    /// The same, with the CA of [front proxies](super::FrontProxyCertificate) beside that of clients. With it, an
    /// [untrusted certificate](super::UntrustedCertificate) passes too: use [`accept`](super::accept()), which drops both.
    ///
    /// # Errors
    /// As [`ServerTls::new`].
    pub fn with_front_proxies(
        options: &TlsOptions,
        sni: &[SniCertificate],
        front_proxy_ca: Option<PathBuf>,
    ) -> Result<Option<Arc<ServerTls>>, String> {
        let Some(server) = &options.server else { return Ok(None) };
        let mut files = vec![server.cert.clone(), server.key.clone()];
        files.extend(options.ca.clone());
        files.extend(front_proxy_ca.clone());
        files.extend(options.crl.clone());
        files.extend(sni.iter().flat_map(|named| [named.files.cert.clone(), named.files.key.clone()]));
        let (owned, sni) = (options.clone(), sni.to_vec());
        Ok(Some(Arc::new(ServerTls {
            loaded: Reload::new(files, move || build(&owned, &sni, front_proxy_ca.as_deref()))?,
            check_address: options.check_address,
        })))
    }

    /// The settings for the next connection.
    pub fn config(&self) -> Arc<ServerConfig> {
        self.loaded.get().config.clone()
    }
}

fn build(
    options: &TlsOptions,
    sni: &[SniCertificate],
    front_proxy_ca: Option<&Path>,
) -> Result<Loaded, String> {
    let files = options.server.as_ref().ok_or("no certificate is configured")?;
    let provider = super::provider(&options.suites);
    let resolver = Arc::new(Resolver::new(load::resolver(files, &provider)?, sni)?);
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&options.versions)
        .map_err(|e| e.to_string())?;
    let clients = load::client_verifier(options)?;
    let front_proxies =
        load::client_verifier(&TlsOptions { ca: front_proxy_ca.map(Path::to_owned), ..options.clone() })?;
    let union = clients
        .clone()
        .zip(front_proxies)
        .map(|(clients, proxies)| Arc::new(UnionVerifier::new(clients, proxies)));
    let builder = match (union.clone(), clients) {
        (Some(union), _) => builder.with_client_cert_verifier(union),
        (None, Some(clients)) => builder.with_client_cert_verifier(clients),
        (None, None) => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Loaded { config: Arc::new(config), union })
}
