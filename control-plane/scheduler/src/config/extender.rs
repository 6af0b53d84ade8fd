//! An entry of `extenders`. Upstream: `NewHTTPExtender`.

use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde::Deserialize;
use skiff_apimachinery::{duration, text};
use skiff_kube::ByteString;
use skiff_tls::{HostCheck, Roots, ServerVerifier, https};

use super::{ConfigError, MAX_BYTES, Section};
use crate::extender::Extender;

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// A verb that is empty is not called.
pub(crate) struct ExtenderSpec {
    pub(crate) url_prefix: String,
    pub(crate) filter_verb: String,
    pub(crate) prioritize_verb: String,
    pub(crate) bind_verb: String,
    pub(crate) weight: i64,
    pub(crate) node_cache_capable: bool,
    pub(crate) ignorable: bool,
    pub(crate) managed_resources: Vec<ManagedResource>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub(crate) struct ManagedResource {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) ignored_by_scheduler: bool,
}

pub(super) fn read(mut section: Section, ignored: &mut Vec<String>) -> Result<Extender, ConfigError> {
    let spec = ExtenderSpec {
        url_prefix: section.take("urlPrefix")?,
        filter_verb: section.take("filterVerb")?,
        prioritize_verb: section.take("prioritizeVerb")?,
        bind_verb: section.take("bindVerb")?,
        weight: section.take("weight")?,
        node_cache_capable: section.take("nodeCacheCapable")?,
        ignorable: section.take("ignorable")?,
        managed_resources: section.take("managedResources")?,
    };
    let is_url =
        reqwest::Url::parse(&spec.url_prefix).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    section.require(is_url, "urlPrefix", "must be an http or https URL")?;
    section.require(
        spec.prioritize_verb.is_empty() || spec.weight > 0,
        "weight",
        "must be positive with a prioritizeVerb",
    )?;
    let timeout =
        section.take::<Option<String>>("httpTimeout")?.map(|text| duration::parse(&text)).transpose();
    let timeout = timeout.map_err(|error| section.invalid("httpTimeout", error))?.filter(|nanos| *nanos > 0);
    let timeout = timeout.map_or(DEFAULT_TIMEOUT, |nanos| Duration::from_nanos(nanos.unsigned_abs()));
    let mut settings = section.section("tlsConfig")?;
    let tls = tls(&mut settings, section.take("enableHTTPS")?)?;
    let client =
        https::direct(tls).timeout(timeout).build().map_err(|error| section.invalid("tlsConfig", error))?;
    settings.finish(ignored);
    section.finish(ignored);
    Ok(Extender { spec, client })
}

/// `<name>Data`, or else the content of `<name>File`; empty without both.
fn pem(section: &mut Section, name: &str) -> Result<Vec<u8>, ConfigError> {
    let (data_field, file_field) = (format!("{name}Data"), format!("{name}File"));
    // serde's message would quote a key.
    let data: ByteString =
        section.take(&data_field).map_err(|_| section.invalid(&data_field, "must be base64"))?;
    let file: String = section.take(&file_field)?;
    if file.is_empty() || !data.0.is_empty() {
        return Ok(data.0);
    }
    text::read(file, MAX_BYTES).map(String::into_bytes).map_err(|error| section.invalid(&file_field, error))
}

fn tls(section: &mut Section, enable_https: bool) -> Result<ClientConfig, ConfigError> {
    let (ca, cert, key) = (pem(section, "ca")?, pem(section, "cert")?, pem(section, "key")?);
    // As upstream, enableHTTPS without a CA verifies nothing.
    let is_insecure = section.take::<bool>("insecure")? || (enable_https && ca.is_empty());
    let certificates = |pem: &[u8], name: &str| {
        let all: Vec<CertificateDer<'static>> =
            CertificateDer::pem_slice_iter(pem).map_while(Result::ok).collect();
        section.require(!all.is_empty(), name, "has no PEM certificate").map(|()| all)
    };
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = if is_insecure {
        ServerVerifier::insecure(&provider)
    } else if ca.is_empty() {
        ServerVerifier::new(Roots::system(), HostCheck::SubjectAltName, &provider)
    } else {
        let roots =
            Roots::new(certificates(&ca, "caFile")?).map_err(|error| section.invalid("caFile", error))?;
        ServerVerifier::new(roots, HostCheck::SubjectAltName, &provider)
    };
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let builder = builder
        .map_err(|error| section.invalid("", error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    if cert.is_empty() && key.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    let key = PrivateKeyDer::from_pem_slice(&key)
        .map_err(|_| section.invalid("keyFile", "has no PEM private key"))?;
    builder
        .with_client_auth_cert(certificates(&cert, "certFile")?, key)
        .map_err(|error| section.invalid("keyFile", error))
}
