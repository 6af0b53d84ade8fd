//! The TLS handshake with a database.

use std::path::PathBuf;
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, SupportedProtocolVersion};
use skiff_tls::{Crls, HostCheck, Roots, ServerVerifier};
use sqlx::Error;
use sqlx::error::BoxDynError;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Stream;
use crate::endpoint::TlsFiles;

/// What a handshake is configured from. The files are read for each connection, so renewed ones take effect.
#[derive(Clone)]
pub(super) struct TlsSettings {
    pub(super) files: TlsFiles,
    /// `None` accepts any certificate.
    pub(super) verify: Option<HostCheck>,
    pub(super) crl: Option<PathBuf>,
    pub(super) crl_directory: Option<PathBuf>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) sni: bool,
    pub(super) alpn: Option<&'static [u8]>,
}

impl TlsSettings {
    pub(super) fn new(files: &TlsFiles, verify: Option<HostCheck>) -> Self {
        let versions = rustls::DEFAULT_VERSIONS.to_vec();
        Self { files: files.clone(), verify, crl: None, crl_directory: None, versions, sni: true, alpn: None }
    }

    pub(super) async fn handshake(&self, host: &str, stream: Stream) -> Result<TlsStream<Stream>, Error> {
        let settings = self.clone();
        let config =
            tokio::task::spawn_blocking(move || settings.config()).await.map_err(std::io::Error::other)?;
        let name = ServerName::try_from(host.to_owned()).map_err(|error| Error::Tls(error.into()))?;
        Ok(TlsConnector::from(Arc::new(config.map_err(Error::Tls)?)).connect(name, stream).await?)
    }

    fn config(&self) -> Result<ClientConfig, BoxDynError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut verifier = match (self.verify, &self.files.ca_file) {
            (None, _) => ServerVerifier::insecure(&provider),
            (Some(check), Some(file)) => ServerVerifier::new(Roots::read(file)?, check, &provider),
            // Anybody can have a certificate of a public CA: only its alternative names say whose it is.
            (Some(_), None) => ServerVerifier::new(Roots::system(), HostCheck::SubjectAltName, &provider),
        };
        if self.crl.is_some() || self.crl_directory.is_some() {
            let mut crls = Crls::default();
            self.crl.iter().try_for_each(|file| crls.add_file(file))?;
            self.crl_directory.iter().try_for_each(|directory| crls.add_directory(directory))?;
            verifier = verifier.with_crls(crls);
        }
        let builder = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&self.versions)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match (&self.files.cert_file, &self.files.key_file) {
            (Some(cert), Some(key)) => {
                let identity = skiff_tls::read_identity(cert, key, &provider)?;
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity)))
            }
            _ => builder.with_no_client_auth(),
        };
        config.enable_sni = self.sni;
        config.alpn_protocols.extend(self.alpn.map(<[u8]>::to_vec));
        Ok(config)
    }
}
