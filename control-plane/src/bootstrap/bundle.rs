//! The bundle itself: files and secrets, as JSON.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::seal::OpenError;
use crate::pki::{Files, Pki, shared_files};
use crate::token::Secrets;

/// The version that is written.
const VERSION: u32 = 1;

/// What servers share.
#[derive(Clone, Serialize, Deserialize)]
pub struct Bundle {
    version: u32,
    /// The secrets at the time it was sealed.
    pub secrets: Secrets,
    /// Files below `server/tls`, base64.
    files: BTreeMap<String, String>,
}

impl Bundle {
    /// What this server has.
    ///
    /// # Errors
    /// A file is missing or cannot be read.
    pub fn of(pki: &Pki, secrets: &Secrets) -> Result<Bundle, String> {
        Ok(Bundle::new(&pki.shared()?, secrets))
    }

    /// What servers shall have.
    #[must_use]
    pub fn new(files: &Files, secrets: &Secrets) -> Bundle {
        let files = files.iter().map(|(name, bytes)| (name.clone(), STANDARD.encode(bytes))).collect();
        Bundle { version: VERSION, secrets: secrets.clone(), files }
    }

    /// As text; holds every secret.
    ///
    /// # Errors
    /// A sentence.
    pub fn text(&self) -> Result<Vec<u8>, String> {
        serde_json::to_vec(self).map_err(|e| e.to_string())
    }

    /// Reads what [`Bundle::text`] wrote.
    ///
    /// # Errors
    /// It is of another version, or corrupt.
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

    /// Writes the files that are not the same on the disk; moves what was there into a directory beside.
    /// Returns which were there and different. No other files are written than those that servers share,
    /// whatever the bundle holds.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn write(&self, pki: &Pki) -> Result<Vec<String>, String> {
        pki.install(&self.files()?)
    }

    /// The files that servers share, by their names below `server/tls`.
    ///
    /// # Errors
    /// One is missing.
    pub fn files(&self) -> Result<Files, String> {
        let files: Option<Files> =
            shared_files().map(|name| Some((name.clone(), self.file(&name)?))).collect();
        files.ok_or_else(|| "a file is missing from the bootstrap bundle".to_owned())
    }
}
