//! Service account token keys: one signs, and older ones still verify.

use std::path::{Path, PathBuf};

use super::{Pki, SERVICE_KEY, keys};
use crate::files;

/// The keys of service accounts' tokens, as PEM.
pub struct ServiceKeys {
    /// The private key that signs, as PKCS #8.
    pub signing: String,
    /// The public keys that signatures are checked with; the first one is of the private key.
    pub checking: Vec<String>,
}

impl ServiceKeys {
    /// Signs with the key of a file instead, if one is given, and verifies with the keys of further files. The present
    /// public keys stay if `keep` is set; that of the signing key always does.
    ///
    /// # Errors
    /// A file is missing or has no usable key; the message names it.
    pub fn with_files(
        mut self,
        signing: Option<&Path>,
        checking: &[PathBuf],
        keep: bool,
    ) -> Result<ServiceKeys, String> {
        let failed = |path: &Path, why: String| format!("{}: {why}", path.display());
        let read = |path: &Path| std::fs::read(path).map_err(|error| failed(path, error.to_string()));
        if let Some(path) = signing {
            let key = keys::read(&read(path)?).map_err(|why| failed(path, why))?;
            self.signing = key.serialize_pem();
            self.checking.insert(0, key.public_key_pem());
        }
        if !keep {
            self.checking.truncate(1);
        }
        for path in checking {
            let found = keys::public_parts(&read(path)?).map_err(|why| failed(path, why))?;
            if found.is_empty() {
                return Err(failed(path, "expected private keys or PUBLIC KEY blocks in PEM".to_owned()));
            }
            self.checking.extend(found);
        }
        let mut seen = std::collections::HashSet::new();
        self.checking.retain(|key| seen.insert(key.clone()));
        Ok(self)
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_replace_or_extend_the_keys_of_the_cluster() {
        let dir = tempfile::tempdir().unwrap();
        let [cluster, own] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap());
        let files = [dir.path().join("key")];
        std::fs::write(&files[0], own.serialize_pem()).unwrap();
        let checking = |signing: Option<&Path>, keep: bool| {
            let keys =
                ServiceKeys { signing: cluster.serialize_pem(), checking: vec![cluster.public_key_pem()] };
            keys.with_files(signing, &files, keep).unwrap().checking
        };
        assert_eq!(
            checking(Some(files[0].as_path()), true),
            [own.public_key_pem(), cluster.public_key_pem()]
        );
        assert_eq!(checking(Some(files[0].as_path()), false), [own.public_key_pem()]);
        assert_eq!(checking(None, false), [cluster.public_key_pem(), own.public_key_pem()]);
    }
}
