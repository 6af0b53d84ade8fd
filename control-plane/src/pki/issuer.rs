//! CAs that live in memory, as a nested cluster's do in its controller. K3s: `pkg/daemons/control/deps`.

use std::path::Path;
use std::time::{Duration, SystemTime};

use rcgen::{DnType, KeyPair};

use super::ca::{self, CertificateAuthority};
use super::subjects::{Ca, Request, Use};

/// The OID of the attribute O. rcgen keeps one value for each attribute type, and has two names for this one.
const ORGANIZATION: [u64; 4] = [2, 5, 4, 10];

/// A certificate, followed by its chain, and its private key.
#[derive(Clone)]
pub struct PemKeyPair {
    /// The certificates.
    pub certificate: String,
    /// The key.
    pub key: String,
}

impl Ca {
    /// Generates a self-signed CA for this purpose.
    ///
    /// # Errors
    /// The system provides no random bytes.
    pub fn generate(self) -> Result<PemKeyPair, String> {
        ca::make(self.title(), SystemTime::now()).map(|(certificate, key)| PemKeyPair { certificate, key })
    }
}

impl CertificateAuthority {
    /// As [`CertificateAuthority::load`], from memory. Errors name the files of `ca`.
    ///
    /// # Errors
    /// As there.
    pub fn from_pem(ca: Ca, certificate: &[u8], key: &[u8]) -> Result<CertificateAuthority, String> {
        let file = |ending| Path::new(ca.path()).with_extension(ending);
        CertificateAuthority::read(certificate.to_vec(), key, &file("crt"), &file("key"))
    }

    /// Issues a client certificate for a user in at most two groups.
    ///
    /// # Errors
    /// There are more groups.
    pub fn issue_client(
        &self,
        user: &str,
        groups: &[String],
        lifetime: Duration,
    ) -> Result<PemKeyPair, String> {
        if groups.len() > 2 {
            return Err("a client certificate can name at most two organizations".to_owned());
        }
        let organization = groups.first().cloned();
        let request =
            Request { common_name: user.to_owned(), organization, usage: Use::Client, names: vec![] };
        let second = groups.get(1).map(|group| (DnType::CustomDnType(ORGANIZATION.to_vec()), group.as_str()));
        self.issue_with_new_key(&request, second, lifetime)
    }

    /// Issues a serving certificate for these SANs.
    ///
    /// # Errors
    /// A name is invalid.
    pub fn issue_serving(&self, names: Vec<String>, lifetime: Duration) -> Result<PemKeyPair, String> {
        let common_name = names.first().cloned().unwrap_or_default();
        let request = Request { common_name, organization: None, usage: Use::Server, names };
        self.issue_with_new_key(&request, None, lifetime)
    }

    fn issue_with_new_key(
        &self,
        request: &Request,
        attribute: Option<(DnType, &str)>,
        lifetime: Duration,
    ) -> Result<PemKeyPair, String> {
        let key = KeyPair::generate().map_err(|error| format!("failed to generate a key: {error}"))?;
        let lifetime = lifetime.min(super::MAX_LIFETIME);
        let certificate = self.issue_with(request, attribute, &key, SystemTime::now(), lifetime)?;
        Ok(PemKeyPair { certificate, key: key.serialize_pem() })
    }
}
