//! A certificate authority: its certificate, chain and key.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

use super::subjects::{self, Request, Use};
use super::{CertificateInfo, DAY, clock, keys};
use crate::files;

/// The validity period of a generated CA.
const CA_VALIDITY_DAYS: u32 = 3650;
/// Certificates are backdated to tolerate clock skew: by this much, or by this fraction of a short lifetime.
const BACKDATE: Duration = Duration::from_secs(60 * 60);
const BACKDATE_DIVISOR: u32 = 20;
/// The key usages of a CA.
const CA_KEY_USAGES: [KeyUsagePurpose; 3] =
    [KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];

/// A CA, with its key.
pub struct CertificateAuthority {
    /// The PEM chain to append to the certificates that it issues.
    pub(super) chain: String,
    pub(super) der: CertificateDer<'static>,
    pub(super) key: KeyPair,
    /// When it expires.
    pub(super) not_after: SystemTime,
}

impl CertificateAuthority {
    /// Loads and validates a CA.
    ///
    /// # Errors
    /// It is unreadable, not a CA or expired, or the key does not match.
    pub fn load(cert: &Path, key: &Path) -> Result<CertificateAuthority, String> {
        let missing = |path: &Path| format!("{} is missing", path.display());
        let pem = files::read(cert)?.ok_or_else(|| missing(cert))?;
        let key_pem = files::read(key)?.ok_or_else(|| missing(key))?;
        CertificateAuthority::read(pem, &key_pem, cert, key)
    }

    /// Validates a CA from its files' contents; the paths are for errors.
    pub(super) fn read(
        pem: Vec<u8>,
        key_pem: &[u8],
        cert: &Path,
        key: &Path,
    ) -> Result<CertificateAuthority, String> {
        let at = |path: &Path, problem: &dyn std::fmt::Display| format!("{}: {problem}", path.display());
        let pair = keys::read(key_pem).map_err(|e| at(key, &e))?;
        let facts = CertificateInfo::all(&pem).map_err(|e| at(cert, &e))?;
        let own = facts.first().ok_or_else(|| at(cert, &"contains no certificate"))?;
        if !own.is_authority {
            return Err(at(cert, &"the first certificate is not a CA certificate"));
        }
        if own.public_key != pair.public_key_raw() {
            return Err(format!("{} is not the key of {}", key.display(), cert.display()));
        }
        if own.not_after <= SystemTime::now() {
            return Err(at(
                cert,
                &"the CA has expired; provide a new certificate and key, or correct the system clock",
            ));
        }
        let der = CertificateDer::from_pem_slice(&pem).map_err(|e| at(cert, &e))?;
        Ok(CertificateAuthority { chain: chain(&pem, &facts), der, key: pair, not_after: own.not_after })
    }

    /// Issues a certificate for a key; returns it with its chain, as PEM.
    pub(super) fn issue(
        &self,
        request: &Request,
        key: &impl PublicKeyData,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<String, String> {
        self.issue_with(request, None, key, now, lifetime)
    }

    /// The same, with more attributes in the subject.
    pub(super) fn issue_with<'a>(
        &self,
        request: &Request,
        attributes: impl IntoIterator<Item = (DnType, &'a str)>,
        key: &impl PublicKeyData,
        now: SystemTime,
        lifetime: Duration,
    ) -> Result<String, String> {
        let failed =
            |e: rcgen::Error| format!("failed to issue a certificate for {}: {e}", request.common_name);
        let mut params = CertificateParams::new(request.names.clone()).map_err(failed)?;
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, request.common_name.as_str());
        if let Some(organization) = &request.organization {
            name.push(DnType::OrganizationName, organization.as_str());
        }
        for (kind, value) in attributes {
            name.push(kind, value);
        }
        params.distinguished_name = name;
        (params.not_before, params.not_after) = self.term(now, lifetime);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature, KeyUsagePurpose::KeyEncipherment];
        params.extended_key_usages = match request.usage {
            Use::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
            Use::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
            Use::Both => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
        };
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.der, &self.key).map_err(failed)?;
        let certificate = params.signed_by(key, &issuer).map_err(failed)?;
        Ok(format!("{}{}", certificate.pem(), self.chain))
    }

    /// NotBefore and NotAfter for this lifetime.
    pub(super) fn term(&self, now: SystemTime, lifetime: Duration) -> (OffsetDateTime, OffsetDateTime) {
        let begin = now - BACKDATE.min(lifetime / BACKDATE_DIVISOR);
        (keys::calendar(begin), keys::calendar((now + lifetime).min(self.not_after)))
    }

    /// Cross-signs another CA, so that clients that trust only this one accept its certificates.
    pub(super) fn cross_sign(&self, other: &CertificateAuthority, now: SystemTime) -> Result<String, String> {
        let failed = |e: rcgen::Error| format!("failed to cross-sign the new CA with the current one: {e}");
        let (_, parsed) = X509Certificate::from_der(&other.der).map_err(|e| e.to_string())?;
        let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
        params.distinguished_name = subjects::of(&parsed)?;
        let identifier = parsed.iter_extensions().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::SubjectKeyIdentifier(identifier) => Some(identifier.0.to_vec()),
            _ => None,
        });
        if let Some(identifier) = identifier {
            params.key_identifier_method = KeyIdMethod::PreSpecified(identifier);
        }
        params.not_before = keys::calendar(now - BACKDATE);
        params.not_after = keys::calendar(self.not_after.min(other.not_after));
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = CA_KEY_USAGES.to_vec();
        params.use_authority_key_identifier_extension = true;
        let issuer = Issuer::from_ca_cert_der(&self.der, &self.key).map_err(failed)?;
        params.signed_by(&other.key, &issuer).map(|certificate| certificate.pem()).map_err(failed)
    }

    /// Whether both have the same certificate.
    pub(super) fn is(&self, other: &CertificateAuthority) -> bool {
        self.der == other.der
    }

    /// Whether this CA issued the first of these certificates.
    pub(super) fn issued(&self, pem: &[u8]) -> bool {
        let Ok(leaf) = CertificateDer::from_pem_slice(pem) else { return false };
        let Ok((_, leaf)) = X509Certificate::from_der(&leaf) else { return false };
        let Ok((_, own)) = X509Certificate::from_der(&self.der) else { return false };
        leaf.issuer() == own.subject() && leaf.verify_signature(Some(own.public_key())).is_ok()
    }
}

/// A CA file's certificates in the order to send them: a cross-signed certificate before the self-signed one.
/// OpenSSL follows only the first certificate with the issuer's name; clients that already trust the new CA
/// stop before either.
fn chain(pem: &[u8], facts: &[CertificateInfo]) -> String {
    let by_others = |at: usize| at > 0 && facts[at].public_key == facts[0].public_key;
    let (mut first, mut then) = (String::new(), String::new());
    for (at, certificate) in keys::certificates(pem).into_iter().enumerate().take(facts.len()) {
        match by_others(at) {
            true => first.push_str(&certificate),
            false => then.push_str(&certificate),
        }
    }
    first + &then
}

/// Generates a self-signed CA; returns the certificate and key as PEM.
pub(super) fn make(title: &str, now: SystemTime) -> Result<(String, String), String> {
    let failed = |e: rcgen::Error| format!("failed to generate a CA: {e}");
    let mut params = CertificateParams::new(Vec::new()).map_err(failed)?;
    let mut name = DistinguishedName::new();
    // The timestamp distinguishes CAs with the same title.
    let made = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
    name.push(DnType::CommonName, format!("{title}@{made}"));
    params.distinguished_name = name;
    // Unlike other certificates, it cannot be replaced if this clock turns out to be ahead.
    params.not_before = keys::calendar(clock::earliest().min(now - BACKDATE));
    params.not_after = keys::calendar(now + DAY * CA_VALIDITY_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = CA_KEY_USAGES.to_vec();
    let key = KeyPair::generate().map_err(failed)?;
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok((certificate.pem(), key.serialize_pem()))
}
