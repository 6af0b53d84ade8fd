//! The fields of an X.509 certificate.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate};

/// The maximum number of certificates in a file.
const MAX_CERTIFICATES: usize = 32;

/// How long before expiry a certificate is renewed.
const RENEW_BEFORE: Duration = Duration::from_secs(120 * 24 * 60 * 60);

/// The renewal window for this lifetime.
pub(super) fn renewal_time(life: Duration) -> Duration {
    RENEW_BEFORE.min(life / 3)
}

/// The fields of an X.509 certificate.
#[derive(Debug, Clone)]
pub struct CertificateInfo {
    /// Its subject, in full.
    pub subject: String,
    /// The common name of its subject.
    pub common_name: Option<String>,
    /// The organizations of its subject: Kubernetes' groups.
    pub organizations: Vec<String>,
    /// Its subject alternative names.
    pub names: Vec<String>,
    /// The start of its validity.
    pub not_before: SystemTime,
    /// When it expires.
    pub not_after: SystemTime,
    /// Whether it is a CA certificate.
    pub is_authority: bool,
    /// Its extended key usages: `ServerAuth`, `ClientAuth`.
    pub usages: Vec<&'static str>,
    /// The raw public key.
    pub(super) public_key: Vec<u8>,
}

impl CertificateInfo {
    /// Parses every certificate in a PEM file.
    ///
    /// # Errors
    /// The PEM or a certificate is malformed.
    pub fn all(pem: &[u8]) -> Result<Vec<CertificateInfo>, String> {
        let mut facts = Vec::new();
        for der in CertificateDer::pem_slice_iter(pem) {
            if facts.len() == MAX_CERTIFICATES {
                return Err(format!("more than {MAX_CERTIFICATES} certificates"));
            }
            facts.push(CertificateInfo::of(&der.map_err(|e| e.to_string())?)?);
        }
        Ok(facts)
    }

    /// Parses one certificate.
    ///
    /// # Errors
    /// It is malformed.
    pub fn of(der: &CertificateDer<'_>) -> Result<CertificateInfo, String> {
        let (_, parsed) = X509Certificate::from_der(der).map_err(|e| format!("invalid certificate: {e}"))?;
        let text =
            |value: &x509_parser::x509::AttributeTypeAndValue<'_>| value.as_str().ok().map(str::to_owned);
        let subject = parsed.subject();
        let extended = parsed.extended_key_usage().ok().flatten();
        let may = |usage: fn(&x509_parser::extensions::ExtendedKeyUsage<'_>) -> bool| {
            extended.as_ref().is_some_and(|extension| usage(extension.value))
        };
        let usages = [("ServerAuth", may(|u| u.server_auth)), ("ClientAuth", may(|u| u.client_auth))];
        Ok(CertificateInfo {
            subject: subject.to_string(),
            common_name: subject.iter_common_name().next().and_then(text),
            organizations: subject.iter_organization().filter_map(text).collect(),
            names: names(&parsed),
            not_before: time(parsed.validity().not_before),
            not_after: time(parsed.validity().not_after),
            is_authority: parsed.is_ca(),
            usages: usages.into_iter().filter(|(_, may)| *may).map(|(name, _)| name).collect(),
            public_key: parsed.public_key().subject_public_key.data.to_vec(),
        })
    }

    /// Whether it is due for renewal: 120 days before expiry, or in the last third of a shorter lifetime.
    #[must_use]
    pub fn is_due(&self, now: SystemTime) -> bool {
        let life = self.not_after.duration_since(self.not_before).unwrap_or_default();
        self.ends_within(now, renewal_time(life))
    }

    /// Its usages, comma-separated.
    #[must_use]
    pub fn usage_text(&self) -> String {
        match self.is_authority {
            true => "CertSign".to_owned(),
            false => self.usages.join(","),
        }
    }

    /// Whether it expires within this time.
    #[must_use]
    pub fn ends_within(&self, now: SystemTime, time: Duration) -> bool {
        self.not_after <= now + time
    }
}

fn names(parsed: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = parsed.subject_alternative_name() else { return Vec::new() };
    let shown = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(host) => Some((*host).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok().map(|ip| ip.to_string())
        }
        _ => None,
    };
    extension.value.general_names.iter().filter_map(shown).collect()
}

fn time(at: ASN1Time) -> SystemTime {
    let seconds = u64::try_from(at.timestamp()).unwrap_or(0);
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)
}
