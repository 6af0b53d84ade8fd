//! CAs and certificates, in K3s's files under `server/tls`. K3s: `pkg/daemons/control/deps`.
//!
//! Files that exist before the first start are used, so an operator can provide custom root or intermediate
//! CAs; missing ones are generated. Certificates are renewed at runtime, well before expiry, and listeners
//! reload changed files. A CA is rotated online by cross-signing; see `rotation.rs`.

mod ca;
mod certificate_info;
pub mod clock;
mod csr;
mod expiry;
mod install;
mod issuer;
mod keys;
mod node_credential;
mod rotation;
mod service;
mod subjects;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rcgen::KeyPair;

pub use ca::CertificateAuthority;
pub use certificate_info::CertificateInfo;
pub use expiry::ExpiryMonitor;
pub use install::Files;
pub use issuer::PemKeyPair;
pub(crate) use node_credential::NodeCredential;
pub use rotation::CaRotation;
pub use service::ServiceKeys;
pub use subjects::{Ca, LEAVES, Leaf};

use crate::files;

// Former names.
#[doc(hidden)]
pub use self::CaRotation as Succession;
#[doc(hidden)]
pub use self::CertificateAuthority as Authority;
#[doc(hidden)]
pub use self::CertificateFile as Checked;
#[doc(hidden)]
pub use self::CertificateInfo as Facts;
#[doc(hidden)]
pub use self::ExpiryMonitor as Expiry;

/// A day.
pub const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// The default certificate lifetime.
pub const LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The minimum certificate lifetime.
pub const MIN_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum certificate lifetime: a century.
pub const MAX_LIFETIME: Duration = Duration::from_secs(36_500 * 24 * 60 * 60);
/// The key that signs service accounts' tokens.
pub const SERVICE_KEY: &str = "service.key";

/// How many checks fall within the renewal window of a short-lived certificate.
const CHECKS_PER_RENEWAL_WINDOW: u32 = 10;
/// The bounds of the check interval.
const CHECK_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60 * 60));

/// The files that servers share, below `server/tls`.
pub fn shared_files() -> impl Iterator<Item = String> {
    let pairs = Ca::ALL.iter().flat_map(|ca| [format!("{}.crt", ca.path()), format!("{}.key", ca.path())]);
    pairs.chain([SERVICE_KEY.to_owned()])
}

/// The SANs of this server's certificates.
#[derive(Debug, Clone, Default)]
pub struct Names {
    /// Its own names and addresses.
    pub own: Vec<String>,
    /// Additional SANs of the supervisor port: load balancers and the API server's in-cluster names.
    pub public: Vec<String>,
}

/// The kind of certificate a node asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeCertificate {
    /// The kubelet's port.
    ServingKubelet,
    /// The kubelet, as a client.
    ClientKubelet,
    /// kube-proxy.
    ClientKubeProxy,
    /// The agent's own controllers.
    ClientController,
}

/// A parsed certificate file.
#[derive(Debug, Clone)]
pub struct CertificateFile {
    /// Its file, below `server/tls`.
    pub file: String,
    /// The certificate, followed by its chain.
    pub facts: Vec<CertificateInfo>,
}

/// The certificates of a server.
#[derive(Debug)]
pub struct Pki {
    dir: PathBuf,
    names: Mutex<Names>,
    lifetime: Duration,
    /// One writer at a time.
    writing: Mutex<()>,
}

impl Pki {
    /// The PKI in this directory, for a server with these SANs.
    #[must_use]
    pub fn new(dir: PathBuf, names: Names) -> Pki {
        Pki { dir, names: Mutex::new(names), lifetime: LIFETIME, writing: Mutex::new(()) }
    }

    /// Sets the certificate lifetime, clamped to [`MIN_LIFETIME`] and [`MAX_LIFETIME`].
    #[must_use]
    pub fn with_lifetime(self, lifetime: Duration) -> Pki {
        Pki { lifetime: lifetime.clamp(MIN_LIFETIME, MAX_LIFETIME), ..self }
    }

    /// How often to check the certificates, so that several checks fall within the renewal window.
    #[must_use]
    pub fn check_interval(&self) -> Duration {
        (certificate_info::renewal_time(self.lifetime) / CHECKS_PER_RENEWAL_WINDOW)
            .clamp(CHECK_INTERVAL_RANGE.0, CHECK_INTERVAL_RANGE.1)
    }

    /// The directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The path of a file; `ending` is `crt` or `key`.
    #[must_use]
    pub fn file(&self, path: &str, ending: &str) -> PathBuf {
        self.dir.join(format!("{path}.{ending}"))
    }

    /// Whether all CA files exist.
    #[must_use]
    pub fn has_cas(&self) -> bool {
        Ca::ALL.iter().all(|ca| self.file(ca.path(), "crt").exists() && self.file(ca.path(), "key").exists())
    }

    /// Generates missing CAs and the service account key, and validates existing ones.
    ///
    /// # Errors
    /// A certificate lacks its key or the reverse, or a CA is unusable.
    pub fn ensure_cas(&self) -> Result<(), String> {
        let _writing = self.writing.lock();
        install::finish(&self.dir)?;
        for ca in Ca::ALL {
            let (cert, key) = (self.file(ca.path(), "crt"), self.file(ca.path(), "key"));
            match (cert.exists(), key.exists()) {
                (true, true) => {
                    CertificateAuthority::load(&cert, &key)?;
                }
                (false, false) => {
                    let (cert_pem, key_pem) = ca::make(ca.title(), SystemTime::now())?;
                    // Write the certificate last, so that its presence implies the key's.
                    files::write(&key, key_pem.as_bytes())?;
                    files::write(&cert, cert_pem.as_bytes())?;
                }
                // A key without a certificate is either unused or half of a custom CA, so the operator
                // decides.
                (true, false) => return Err(half(&cert, &key)),
                (false, true) => return Err(half(&key, &cert)),
            }
        }
        let service = self.dir.join(SERVICE_KEY);
        match files::read(&service)? {
            Some(pem) => keys::check_service_key(&pem).map_err(|e| format!("{}: {e}", service.display())),
            None => files::write(&service, &rotation::service_key()?),
        }
    }

    /// Installs the shared files; after a crash the next start finishes that. Files that differ are moved
    /// aside, and their names are returned.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn install(&self, files: &Files) -> Result<Vec<String>, String> {
        let _writing = self.writing.lock();
        install::install(&self.dir, files)
    }

    /// Issues every certificate that is missing, [due](CertificateInfo::is_due) for renewal, signed
    /// by another CA, or lacks a SAN; returns which.
    ///
    /// # Errors
    /// A CA or a file cannot be used.
    pub fn ensure_leaves(&self, now: SystemTime) -> Result<Vec<&'static str>, String> {
        self.renew(now, |_| false)
    }

    /// Reissues the certificates of these services regardless of age; all if `only` is empty.
    ///
    /// # Errors
    /// As [`Pki::ensure_leaves`].
    pub fn rotate(&self, now: SystemTime, only: &[String]) -> Result<Vec<&'static str>, String> {
        self.renew(now, |leaf| only.is_empty() || only.iter().any(|name| name == leaf.service))
    }

    /// Like [`Pki::rotate`], but each certificate keeps its SANs, and missing certificates are not created.
    ///
    /// # Errors
    /// As [`Pki::ensure_leaves`].
    pub fn rotate_keeping_names(
        &self,
        now: SystemTime,
        only: &[String],
    ) -> Result<Vec<&'static str>, String> {
        let _writing = self.writing.lock();
        let mut renewed = Vec::new();
        for leaf in
            LEAVES.iter().filter(|leaf| only.is_empty() || only.iter().any(|name| name == leaf.service))
        {
            let path = self.file(leaf.path, "crt");
            let Some(pem) = files::read(&path)? else { continue };
            let facts = CertificateInfo::all(&pem).map_err(|e| format!("{}: {e}", path.display()))?;
            let names = facts.into_iter().next().map(|facts| facts.names).unwrap_or_default();
            self.make(leaf, &self.authority(leaf.ca)?, &names, now)?;
            renewed.push(leaf.path);
        }
        Ok(renewed)
    }

    fn renew(&self, now: SystemTime, asked: impl Fn(&Leaf) -> bool) -> Result<Vec<&'static str>, String> {
        let _writing = self.writing.lock();
        let names = self.names.lock().clone();
        let mut renewed = Vec::new();
        for leaf in LEAVES {
            let authority = self.authority(leaf.ca)?;
            let wanted = leaf.names(&names);
            if asked(leaf) || !self.is_good(leaf, &authority, &wanted, now) {
                self.make(leaf, &authority, &wanted, now)?;
                renewed.push(leaf.path);
            }
        }
        Ok(renewed)
    }

    fn make(
        &self,
        leaf: &Leaf,
        authority: &CertificateAuthority,
        names: &[String],
        now: SystemTime,
    ) -> Result<(), String> {
        let key = KeyPair::generate().map_err(|e| format!("failed to generate a key: {e}"))?;
        // With the clock set back, the new certificate must still be valid once it is right again.
        let old = files::read(&self.file(leaf.path, "crt"))
            .ok()
            .flatten()
            .and_then(|pem| CertificateInfo::all(&pem).ok()?.into_iter().next());
        let left =
            old.filter(|old| old.not_before > now).and_then(|old| old.not_after.duration_since(now).ok());
        let pem =
            authority.issue(&leaf.request(names), &key, now, self.lifetime.max(left.unwrap_or_default()))?;
        // A reader that sees the new key with the old certificate keeps its current pair and retries.
        let (key_file, certificate) = (self.file(leaf.path, "key"), self.file(leaf.path, "crt"));
        files::write_together(&[(&key_file, key.serialize_pem().as_bytes()), (&certificate, pem.as_bytes())])
    }

    fn is_good(
        &self,
        leaf: &Leaf,
        authority: &CertificateAuthority,
        wanted: &[String],
        now: SystemTime,
    ) -> bool {
        let (cert, key) = (self.file(leaf.path, "crt"), self.file(leaf.path, "key"));
        let (Ok(Some(pem)), Ok(Some(key))) = (files::read(&cert), files::read(&key)) else { return false };
        let Ok(facts) = CertificateInfo::all(&pem) else { return false };
        let Some(own) = facts.first() else { return false };
        let names: BTreeSet<&str> = own.names.iter().map(String::as_str).collect();
        let fits = keys::read(&key).is_ok_and(|key| own.public_key == key.public_key_raw());
        // Renewing is pointless if the CA expires as early as the certificate.
        let ends_early = own.is_due(now) && authority.not_after > own.not_after + DAY;
        fits && authority.issued(&pem)
            && !ends_early
            && own.not_before <= now
            && wanted.iter().all(|name| names.contains(name.as_str()))
    }

    /// A CA, with its key.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn authority(&self, ca: Ca) -> Result<CertificateAuthority, String> {
        CertificateAuthority::load(&self.file(ca.path(), "crt"), &self.file(ca.path(), "key"))
    }

    /// The PEM bundle of a CA.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn bundle(&self, ca: Ca) -> Result<Vec<u8>, String> {
        let path = self.file(ca.path(), "crt");
        files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))
    }

    /// The SANs of this server's certificates.
    pub(crate) fn names(&self) -> Names {
        self.names.lock().clone()
    }

    /// Signs a node's CSR. Only the key is taken from it: the server decides the subject, usages and expiry.
    ///
    /// # Errors
    /// The request is malformed or not signed by its own key.
    pub fn sign(
        &self,
        kind: NodeCertificate,
        csr: &[u8],
        node: &str,
        addresses: &[IpAddr],
        now: SystemTime,
    ) -> Result<String, String> {
        let key = keys::requested(csr)?;
        let (ca, request) = subjects::for_node(kind, node, addresses);
        let _writing = self.writing.lock();
        self.authority(ca)?.issue(&request, &key, now, self.lifetime)
    }

    /// Parses every certificate file.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn check(&self) -> Result<Vec<CertificateFile>, String> {
        let paths = LEAVES.iter().map(|leaf| leaf.path).chain(Ca::ALL.iter().map(|ca| ca.path()));
        let mut checked = Vec::new();
        for file in paths.map(|path| format!("{path}.crt")) {
            let path = self.dir.join(&file);
            if let Some(pem) = files::read(&path)? {
                let facts = CertificateInfo::all(&pem).map_err(|e| format!("{}: {e}", path.display()))?;
                checked.push(CertificateFile { file, facts });
            }
        }
        Ok(checked)
    }
}

fn half(there: &Path, missing: &Path) -> String {
    format!(
        "{} exists but {} does not: provide both to use a custom CA, or remove the one to generate a new CA (which \
         nothing trusts yet)",
        there.display(),
        missing.display()
    )
}

#[cfg(test)]
mod tests;
