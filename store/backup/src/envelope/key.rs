//! Snapshot encryption keys.

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use sha2::{Digest, Sha256};

use crate::{Error, Result};

/// Bytes of a key.
const LEN: usize = 32;
/// Size limit of a key file.
const MOST: u64 = 1 << 10;
/// Hashed with a key for its id.
const ID: &[u8] = b"skiff snapshot key id";

/// A key, which exposes only its id.
#[derive(Clone)]
pub struct Key {
    secret: [u8; LEN],
}

impl Key {
    /// Bytes of an id.
    pub(super) const ID_LEN: usize = 8;

    /// Reads an owner-only file of 32 random bytes, raw or in base64, as `openssl rand -base64 32`
    /// generates.
    ///
    /// # Errors
    /// [`Error::Refused`] if it is invalid; [`Error::Place`] if it is unreadable.
    pub fn from_file(path: &Path) -> Result<Self> {
        let failed = |error| Error::place(path.display(), error);
        let refused = |what: &str| Error::Refused(format!("{}: {what}", path.display()));
        let file = File::open(path).map_err(failed)?;
        let found = file.metadata().map_err(failed)?;
        if !found.is_file() {
            return Err(refused("the key must be a regular file"));
        }
        if found.permissions().mode() & 0o077 != 0 {
            return Err(refused(
                "the key file is readable by other users; run \"chmod 600\" on it or, better, generate a \
                 new key",
            ));
        }
        let mut content = Vec::new();
        file.take(MOST).read_to_end(&mut content).map_err(failed)?;
        Self::parse(&content).ok_or_else(|| {
            refused(
                "the key must be 32 random bytes, raw or in base64; generate one with \"openssl rand \
                 -base64 32\"",
            )
        })
    }

    fn parse(content: &[u8]) -> Option<Self> {
        let decoded = BASE64_STANDARD.decode(content.trim_ascii());
        let secret = content.try_into().ok().or_else(|| decoded.ok()?.try_into().ok());
        secret.map(|secret| Self { secret })
    }

    pub(super) fn secret(&self) -> &[u8] {
        &self.secret
    }

    /// A hex id that reveals nothing of the key.
    #[must_use]
    pub fn id(&self) -> String {
        crate::sums::hex(&self.id_bytes())
    }

    pub(super) fn id_bytes(&self) -> [u8; Self::ID_LEN] {
        let hash = Sha256::new().chain_update(ID).chain_update(self.secret).finalize();
        std::array::from_fn(|at| hash[at])
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id())
    }
}
