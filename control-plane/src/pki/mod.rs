//! CAs and certificates: K3s's files below `server/tls`.
//!
//! Whatever is there before the first start is used: an operator may place own CAs, alone or below a root.
//! What is missing is made. Certificates are regenerated well before they end, while the server runs; whoever
//! serves by them reads changed files again. A CA is replaced while it is in use by one that it vouches for;
//! see `rotation.rs`.

mod ca;
mod certificate_info;
mod csr;
mod expiry;
mod install;
mod keys;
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
/// How long certificates are made for, unless told otherwise.
pub const LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// The shortest time to make them for.
pub const MIN_LIFETIME: Duration = Duration::from_secs(60);
/// The longest: a century.
pub const MAX_LIFETIME: Duration = Duration::from_secs(36_500 * 24 * 60 * 60);
/// The key that signs service accounts' tokens.
pub const SERVICE_KEY: &str = "service.key";

/// Looks at the certificates while one is due for renewal, if they live that short.
const CHECKS_PER_RENEWAL_WINDOW: u32 = 10;
/// The pauses between two looks.
const CHECK_INTERVAL_RANGE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60 * 60));

/// The files that servers share, below `server/tls`.
pub fn shared_files() -> impl Iterator<Item = String> {
    let pairs = Ca::ALL.iter().flat_map(|ca| [format!("{}.crt", ca.path()), format!("{}.key", ca.path())]);
    pairs.chain([SERVICE_KEY.to_owned()])
}

/// Who this server is, in its certificates.
#[derive(Debug, Clone, Default)]
pub struct Names {
    /// Its own names and addresses.
    pub own: Vec<String>,
    /// More names of the port that clients and nodes use: load balancers, the
    /// cluster's own names for its API.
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

/// The state of a certificate, for who looks after it.
#[derive(Debug, Clone)]
pub struct CertificateFile {
    /// Its file, below `server/tls`.
    pub file: String,
    /// What is in it: the certificate itself, then the CAs above it.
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
    /// Those in this directory, for a server of these names.
    #[must_use]
    pub fn new(dir: PathBuf, names: Names) -> Pki {
        Pki { dir, names: Mutex::new(names), lifetime: LIFETIME, writing: Mutex::new(()) }
    }

    /// Makes certificates for this long, between [`MIN_LIFETIME`] and [`MAX_LIFETIME`].
    #[must_use]
    pub fn with_lifetime(self, lifetime: Duration) -> Pki {
        Pki { lifetime: lifetime.clamp(MIN_LIFETIME, MAX_LIFETIME), ..self }
    }

    /// The pause between two looks at the certificates: several fall into the time in which
    /// one is due for renewal.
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

    /// A file in it: `path` without its ending, which is `.crt` or `.key`.
    #[must_use]
    pub fn file(&self, path: &str, ending: &str) -> PathBuf {
        self.dir.join(format!("{path}.{ending}"))
    }

    /// True if the CAs are all there.
    #[must_use]
    pub fn has_cas(&self) -> bool {
        Ca::ALL.iter().all(|ca| self.file(ca.path(), "crt").exists() && self.file(ca.path(), "key").exists())
    }

    /// Makes the CAs that are missing, and the key for service accounts; checks those that are there.
    ///
    /// # Errors
    /// Half of a pair is missing, or one cannot be used.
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
                    // The certificate last: both are there, or the pair is regenerated.
                    files::write(&key, key_pem.as_bytes())?;
                    files::write(&cert, cert_pem.as_bytes())?;
                }
                // Ours write the key first: one without a certificate was not used yet,
                // unless it was placed by hand, and then its other half is missed too.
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

    /// Puts what servers share in place, all of it or, after a crash, at the next start. What was there and
    /// different is moved into a directory beside; returns which files these are.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn install(&self, files: &Files) -> Result<Vec<String>, String> {
        let _writing = self.writing.lock();
        install::install(&self.dir, files)
    }

    /// Makes every certificate that is missing, [due](CertificateInfo::is_due) for renewal, by another CA, or
    /// lacks a name; returns which.
    ///
    /// # Errors
    /// A CA or a file cannot be used.
    pub fn ensure_leaves(&self, now: SystemTime) -> Result<Vec<&'static str>, String> {
        self.renew(now, |_| false)
    }

    /// Makes these certificates again, whatever their age; all if `only` is empty.
    ///
    /// # Errors
    /// As [`Pki::ensure_leaves`].
    pub fn rotate(&self, now: SystemTime, only: &[String]) -> Result<Vec<&'static str>, String> {
        self.renew(now, |leaf| only.is_empty() || only.iter().any(|name| name == leaf.service))
    }

    /// The same by one who does not know the server's names: each certificate keeps
    /// those that it has. One that is not there is not made.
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
        let pem = authority.issue(&leaf.request(names), &key, now, self.lifetime)?;
        // A reader that meets the new key with the old certificate keeps what it has,
        // and looks again.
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
        // One that an ending CA makes would not last longer than this one.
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

    /// The CAs of the port that clients and nodes use, as PEM.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn bundle(&self, ca: Ca) -> Result<Vec<u8>, String> {
        let path = self.file(ca.path(), "crt");
        files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))
    }

    /// The names that this server's certificates are made for.
    pub(crate) fn names(&self) -> Names {
        self.names.lock().clone()
    }

    /// Signs what a node asks for. Only the key is taken from its request: name, rights and end are the
    /// server's to say.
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

    /// What is in every file of certificates.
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
