//! The bootstrap bundle: the shared TLS files and the cluster secrets, as JSON. K3s:
//! `ControlRuntimeBootstrap`.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::seal::OpenError;
use crate::pki::{Files, Pki, shared_files};
use crate::token::Secrets;

/// The version that is written.
const VERSION: u32 = 1;

/// The CAs, keys and secrets that all servers share.
#[derive(Clone, Serialize, Deserialize)]
pub struct Bundle {
    version: u32,
    /// The secrets at the time it was sealed.
    pub secrets: Secrets,
    /// Files below `server/tls`, base64.
    files: BTreeMap<String, String>,
}

impl Bundle {
    /// The bundle of this server's files.
    ///
    /// # Errors
    /// A file is missing or cannot be read.
    pub fn of(pki: &Pki, secrets: &Secrets) -> Result<Bundle, String> {
        Ok(Bundle::new(&pki.shared()?, secrets))
    }

    /// A bundle of these files and secrets.
    #[must_use]
    pub fn new(files: &Files, secrets: &Secrets) -> Bundle {
        let files = files.iter().map(|(name, bytes)| (name.clone(), STANDARD.encode(bytes))).collect();
        Bundle { version: VERSION, secrets: secrets.clone(), files }
    }

    /// Serializes it, secrets included, in plain text.
    ///
    /// # Errors
    /// Serialization failed.
    pub fn text(&self) -> Result<Vec<u8>, String> {
        serde_json::to_vec(self).map_err(|e| e.to_string())
    }

    /// Parses the output of [`Bundle::text`].
    ///
    /// # Errors
    /// Its version is unsupported, or it is corrupt.
    pub fn read(text: &[u8]) -> Result<Bundle, OpenError> {
        #[derive(Deserialize)]
        struct Version {
            version: u32,
        }
        let damaged = |_| OpenError::Damaged("malformed bootstrap bundle");
        let Version { version } = serde_json::from_slice(text).map_err(damaged)?;
        if version != VERSION {
            return Err(OpenError::Version(version.to_string()));
        }
        let bundle: Bundle = serde_json::from_slice(text).map_err(damaged)?;
        match shared_files().all(|name| bundle.file(&name).is_some()) {
            true => Ok(bundle),
            false => Err(OpenError::Damaged("a file is missing from the bootstrap bundle")),
        }
    }

    fn file(&self, name: &str) -> Option<Vec<u8>> {
        STANDARD.decode(self.files.get(name)?).ok()
    }

    /// Writes the files that differ on disk, moving the old ones aside, and returns their names. Only the
    /// known shared files are written, whatever else the bundle contains.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn write(&self, pki: &Pki) -> Result<Vec<String>, String> {
        pki.install(&self.files()?)
    }

    /// The shared files, by their paths under `server/tls`.
    ///
    /// # Errors
    /// One is missing.
    pub fn files(&self) -> Result<Files, String> {
        let files: Option<Files> =
            shared_files().map(|name| Some((name.clone(), self.file(&name)?))).collect();
        files.ok_or_else(|| "a file is missing from the bootstrap bundle".to_owned())
    }
}
