//! Whether a server's certificate is for the host (libpq's `pq_verify_peer_name_matches_certificate`).

use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, Error};

use crate::path::{malformed, parse};

/// Where a server's certificate must name the host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum HostCheck {
    /// Nowhere: `sslmode=verify-ca`.
    Skip,
    /// In a subject alternative name, as Go requires.
    SubjectAltName,
    /// There, or in the common name of a certificate without alternative names, as libpq and MySQL's client allow.
    SubjectAltNameOrCommonName,
}

/// The common name of a certificate that has no subject alternative names.
pub(crate) fn only_name(leaf: &CertificateDer<'_>) -> Result<Option<String>, CertificateError> {
    let leaf = parse(leaf)?;
    if leaf.subject_alternative_name().map_err(malformed)?.is_some() {
        return Ok(None);
    }
    let name = leaf.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    Ok(name.map(str::to_owned))
}

/// Checks the subject alternative names.
pub(crate) fn verify_alt_name(leaf: &CertificateDer<'_>, host: &ServerName<'_>) -> Result<(), Error> {
    match ParsedCertificate::try_from(leaf) {
        Ok(parsed) => rustls::client::verify_server_name(&parsed, host),
        // Version 1 has no extensions.
        Err(_) => Err(mismatch(host, Vec::new())),
    }
}

/// Checks a common name, in which `*.` stands for one label.
pub(crate) fn verify_common_name(name: String, host: &ServerName<'_>) -> Result<(), Error> {
    let text = host.to_str();
    let matches = match (name.strip_prefix("*."), host) {
        (Some(domain), ServerName::DnsName(_)) => {
            text.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain))
        }
        _ => name.eq_ignore_ascii_case(&text),
    };
    if matches { Ok(()) } else { Err(mismatch(host, vec![format!("CN={}", name.escape_debug())])) }
}

fn mismatch(host: &ServerName<'_>, presented: Vec<String>) -> Error {
    CertificateError::NotValidForNameContext { expected: host.to_owned(), presented }.into()
}
