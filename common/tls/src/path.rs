//! Certification path validation (RFC 5280, section 6; Go's `Certificate.Verify`) for what webpki does not take.

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::extensions::ParsedExtension;
use x509_parser::prelude::{FromDer, X509Certificate, X509Version};

use crate::crl::Crls;
use crate::roots::Roots;
use crate::signature::{Algorithms, verify_signed};

/// The most intermediate CAs in a path; webpki's limit.
const MAX_INTERMEDIATES: usize = 6;
/// The most issuers that are tried for one peer; the limit of Go and webpki.
const MAX_CANDIDATES: usize = 100;

/// What the end-entity certificate is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    ServerAuth,
    ClientAuth,
}

/// Parses a certificate of any version.
pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

/// Whether webpki's refusal of an end-entity certificate may be for its kind alone.
pub(crate) fn is_beyond_webpki(leaf: &[u8], roots: &Roots) -> bool {
    roots.contains(leaf) || parse(leaf).is_ok_and(|leaf| leaf.version() == X509Version::V1 || leaf.is_ca())
}

/// The inputs of a validation.
pub(crate) struct Validation<'a> {
    pub(crate) roots: &'a Roots,
    pub(crate) intermediates: &'a [CertificateDer<'a>],
    pub(crate) crls: Option<&'a Crls>,
    pub(crate) purpose: Purpose,
    pub(crate) now: UnixTime,
    pub(crate) algorithms: Algorithms,
    /// Name constraints are not evaluated here. Unless webpki has done so, a CA that has any is refused.
    pub(crate) names_are_checked: bool,
}

impl Validation<'_> {
    /// Finds a valid path from `leaf` to a trust anchor.
    pub(crate) fn verify(&self, leaf: &[u8]) -> Result<(), CertificateError> {
        let certificate = parse(leaf)?;
        self.check_common(&certificate)?;
        let usage = certificate.key_usage().map_err(malformed)?.map(|usage| usage.value);
        if usage.is_some_and(|it| !(it.digital_signature() || it.key_encipherment() || it.key_agreement())) {
            return Err(CertificateError::InvalidPurpose);
        }
        if self.roots.contains(leaf) {
            return self.crls.map_or(Ok(()), |crls| crls.check_anchor(&certificate));
        }
        self.extend(&certificate, 0, &mut { MAX_CANDIDATES })
    }

    /// Finds the rest of the path above `subject`, which has `depth` intermediate CAs so far.
    fn extend(
        &self,
        subject: &X509Certificate<'_>,
        depth: usize,
        budget: &mut usize,
    ) -> Result<(), CertificateError> {
        let anchors = self.roots.certificates.iter().map(|der| (der.as_ref(), true));
        let others = self.intermediates.iter().filter(|_| depth < MAX_INTERMEDIATES);
        let mut refusal = CertificateError::UnknownIssuer;
        for (der, is_anchor) in anchors.chain(others.map(|der| (der.as_ref(), false))) {
            let Ok(issuer) = parse(der) else { continue };
            if issuer.subject().as_raw() != subject.issuer().as_raw() || der == subject.as_raw() {
                continue;
            }
            *budget = budget.checked_sub(1).ok_or(CertificateError::UnknownIssuer)?;
            let linked = self.check_link(subject, &issuer, is_anchor, depth).and_then(|()| match is_anchor {
                true => self.crls.map_or(Ok(()), |crls| crls.check_anchor(&issuer)),
                false => self.extend(&issuer, depth + 1, budget),
            });
            match linked {
                Ok(()) => return Ok(()),
                Err(error) if refusal == CertificateError::UnknownIssuer => refusal = error,
                Err(_) => {}
            }
        }
        Err(refusal)
    }

    /// Checks that `issuer` has signed `subject`, may do so, and has not revoked it.
    fn check_link(
        &self,
        subject: &X509Certificate<'_>,
        issuer: &X509Certificate<'_>,
        is_anchor: bool,
        depth: usize,
    ) -> Result<(), CertificateError> {
        verify_signed(subject.as_raw(), issuer.public_key().raw, self.algorithms)?;
        self.check_common(issuer)?;
        let is_ca = match issuer.basic_constraints().map_err(malformed)? {
            Some(basic) => {
                basic.value.ca && basic.value.path_len_constraint.is_none_or(|limit| depth <= limit as usize)
            }
            // Version 1 cannot say that it is a CA. A self-issued trust anchor is one; an issued certificate is not.
            None => {
                is_anchor
                    && issuer.version() == X509Version::V1
                    && issuer.subject().as_raw() == issuer.issuer().as_raw()
            }
        };
        let signs = issuer.key_usage().map_err(malformed)?.is_none_or(|usage| usage.value.key_cert_sign());
        if !is_ca || !signs {
            return Err(CertificateError::InvalidPurpose);
        }
        if !self.names_are_checked && issuer.name_constraints().map_err(malformed)?.is_some() {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        self.crls.map_or(Ok(()), |crls| crls.check(subject, issuer, self.now, self.algorithms))
    }

    /// What holds for every certificate of a path.
    fn check_common(&self, certificate: &X509Certificate<'_>) -> Result<(), CertificateError> {
        let has_valid_version = match certificate.version() {
            X509Version::V3 => true,
            X509Version::V1 => certificate.extensions().is_empty(),
            _ => false,
        };
        if !has_valid_version || certificate.signature_algorithm != certificate.tbs_certificate.signature {
            return Err(CertificateError::BadEncoding);
        }
        let now = seconds(self.now);
        if now < certificate.validity().not_before.timestamp() {
            return Err(CertificateError::NotValidYet);
        }
        if now > certificate.validity().not_after.timestamp() {
            return Err(CertificateError::Expired);
        }
        if certificate.extensions().iter().any(|it| it.critical && !is_handled(it.parsed_extension())) {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
        let fits = certificate.extended_key_usage().map_err(malformed)?.is_none_or(|usage| {
            usage.value.any
                || match self.purpose {
                    Purpose::ServerAuth => usage.value.server_auth,
                    Purpose::ClientAuth => usage.value.client_auth,
                }
        });
        if fits { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
    }
}

fn is_handled(extension: &ParsedExtension<'_>) -> bool {
    matches!(
        extension,
        ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::NameConstraints(_)
    )
}

/// A time as X.509's timestamps count it.
pub(crate) fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

pub(crate) fn malformed<E>(_: E) -> CertificateError {
    CertificateError::BadEncoding
}
