//! Service account token keys: one signs, and older ones still verify.

use super::{Pki, SERVICE_KEY, keys};
use crate::files;

/// The keys of service accounts' tokens, as PEM.
pub struct ServiceKeys {
    /// The private key that signs, as PKCS #8.
    pub signing: String,
    /// The public keys that signatures are checked with; the first one is of the private key.
    pub checking: Vec<String>,
}

impl Pki {
    /// The keys of service accounts' tokens.
    ///
    /// # Errors
    /// A file operation failed; the message names the path.
    pub fn service_keys(&self) -> Result<ServiceKeys, String> {
        let path = self.dir().join(SERVICE_KEY);
        let pem = files::read(&path)?.ok_or_else(|| format!("{} is missing", path.display()))?;
        let read = || {
            Ok(ServiceKeys {
                signing: keys::read(&pem)?.serialize_pem(),
                checking: keys::public_parts(&pem)?,
            })
        };
        read().map_err(|e: String| format!("{}: {e}", path.display()))
    }
}
