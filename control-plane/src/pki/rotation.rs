//! Builds the files of a CA rotation. K3s: `contrib/util/rotate-default-ca-certs.sh`.
//!
//! The new CA comes first in its file and signs from then on. It is followed by its cross-signed certificate
//! and by the old CA. The order in which nodes install the files is therefore irrelevant: a node that has
//! them trusts both CAs, and presents a chain that also leads to the old CA, the only one that the others
//! know.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::KeyPair;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use skiff_token::CaBundle;

use super::install::Files;
use super::subjects::{Request, Use};
use super::{Ca, CertificateAuthority, Pki, SERVICE_KEY, ca, keys};
use crate::files;

/// The shared files after a rotation.
#[derive(Debug)]
pub struct CaRotation {
    /// All shared files.
    pub files: Files,
    /// For each file with an old CA, how many certificates remain once that is dropped.
    pub own: BTreeMap<String, usize>,
}

impl Pki {
    /// Plans a rotation to the provided CAs, keeping the others; if none is provided, all are generated.
    /// Changes nothing.
    ///
    /// # Errors
    /// A certificate lacks its key or the reverse, or a CA is unusable. Without `force`, also if clients that
    /// trust the current CA would reject the new one.
    pub fn plan_rotation(&self, placed: &Files, force: bool, now: SystemTime) -> Result<CaRotation, String> {
        let mut rotation = CaRotation { files: self.shared()?, own: BTreeMap::new() };
        for ca in Ca::ALL {
            let (cert, key) = (format!("{}.crt", ca.path()), format!("{}.key", ca.path()));
            let (new, new_key) = match (placed.get(&cert), placed.get(&key)) {
                _ if placed.is_empty() => {
                    let (new, key) = ca::make(ca.title(), now)?;
                    (new, key.into_bytes())
                }
                (None, None) => continue,
                (Some(new), Some(key)) => (keys::first_certificates(new, usize::MAX), key.clone()),
                (Some(_), None) => return Err(format!("{cert} exists but {key} does not: both are needed")),
                (None, Some(_)) => return Err(format!("{key} exists but {cert} does not: both are needed")),
            };
            if let Some(both) = self.with_old_ca(ca, &new, &new_key, force, now)? {
                rotation.own.insert(cert.clone(), new.matches("-----BEGIN").count());
                rotation.files.extend([(cert, both), (key, new_key)]);
            }
        }
        let in_use = rotation.files.get(SERVICE_KEY).cloned().unwrap_or_default();
        let service = match placed.get(SERVICE_KEY) {
            Some(key) => Some(key.clone()),
            None if placed.is_empty() => Some(service_key()?),
            None => None,
        };
        if let Some(key) = service {
            let key = keys::rotate_service_key(&key, &in_use).map_err(|e| format!("{SERVICE_KEY}: {e}"))?;
            rotation.files.insert(SERVICE_KEY.to_owned(), key);
        }
        Ok(rotation)
    }

    /// The new CA's certificates, followed by the current CA; `None` if they are the same CA.
    fn with_old_ca(
        &self,
        ca: Ca,
        new: &str,
        key: &[u8],
        force: bool,
        now: SystemTime,
    ) -> Result<Option<Vec<u8>>, String> {
        let (cert_path, key_path) = (format!("{}.crt", ca.path()), format!("{}.key", ca.path()));
        let read =
            |pem: Vec<u8>| CertificateAuthority::read(pem, key, Path::new(&cert_path), Path::new(&key_path));
        let (in_use, old) = (self.authority(ca)?, self.bundle(ca)?);
        let successor = read(new.as_bytes().to_vec())?;
        if successor.is(&in_use) {
            return Ok(None);
        }
        let crossed = in_use.cross_sign(&successor, now);
        let shown = crossed.as_deref().unwrap_or_default();
        let both = [new.as_bytes(), shown.as_bytes(), old.as_slice()].concat();
        let verify_trust = read(both.clone()).and_then(|successor| verify_trust(&old, &successor, now));
        if let Err(problem) = crossed.and(verify_trust)
            && !force
        {
            return Err(format!(
                "{cert_path}: clients that trust the current CA would not trust the new one ({problem}); --force \
                 replaces it anyway, and every other server and agent must then rejoin"
            ));
        }
        let hash = |pem: &[u8]| CaBundle::from_pem(pem.to_vec()).map(|bundle| bundle.hash());
        match hash(new.as_bytes()) == hash(&both) {
            true => Ok(Some(both)),
            false => Err(format!("{cert_path}: the CA chain up to the root is missing")),
        }
    }

    /// These files without the old CAs; `own` is [`CaRotation::own`].
    #[must_use]
    pub fn without_old(files: &Files, own: &BTreeMap<String, usize>) -> Files {
        let cut = |(name, pem): (&String, &Vec<u8>)| match own.get(name) {
            Some(own) => (name.clone(), keys::first_certificates(pem, *own).into_bytes()),
            None => (name.clone(), pem.clone()),
        };
        files.iter().map(cut).collect()
    }

    /// Every file that servers share.
    ///
    /// # Errors
    /// One is missing or cannot be read.
    pub fn shared(&self) -> Result<Files, String> {
        let _writing = self.writing.lock();
        let read = |name: String| {
            let path = self.dir().join(&name);
            let bytes = files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))?;
            Ok((name, bytes))
        };
        super::shared_files().map(read).collect()
    }
}

/// A new key for service accounts.
pub(super) fn service_key() -> Result<Vec<u8>, String> {
    let key = KeyPair::generate().map_err(|e| format!("failed to generate a key: {e}"))?;
    Ok(key.serialize_pem().into_bytes())
}

/// Checks that a client that trusts only `trusted` accepts certificates from this CA.
fn verify_trust(trusted: &[u8], authority: &CertificateAuthority, now: SystemTime) -> Result<(), String> {
    let request = Request {
        common_name: "trial".to_owned(),
        organization: None,
        usage: Use::Client,
        names: Vec::new(),
    };
    let key = KeyPair::generate().map_err(|e| e.to_string())?;
    let shown = authority.issue(&request, &key, now, Duration::from_secs(60 * 60))?;
    let read = |pem: &[u8]| -> Result<Vec<CertificateDer<'static>>, String> {
        CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map_err(|e| e.to_string())
    };
    let chain = read(shown.as_bytes())?;
    let mut roots = RootCertStore::empty();
    for certificate in read(trusted)? {
        roots.add(certificate).map_err(|e| e.to_string())?;
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider).build();
    let (leaf, intermediates) = chain.split_first().ok_or("no certificate was issued")?;
    let since = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let verified = verifier.map_err(|e| e.to_string())?.verify_client_cert(
        leaf,
        intermediates,
        UnixTime::since_unix_epoch(since),
    );
    verified.map(drop).map_err(|e| e.to_string())
}
