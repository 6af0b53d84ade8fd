//! Which credentials an image was pulled with, so that a pod without them cannot run it just because it is on
//! the node. Images that the kubelet did not pull are everybody's.
//!
//! Upstream: `pkg/kubelet/images/pullmanager`, with the policy NeverVerifyPreloadedImages.

use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::credentials::Credential;

/// The entry of a pull that needed no pull secret.
const EVERYBODY: &str = "*";
/// Entries of one image; beyond, a pod with other credentials pulls each time.
const MAX_ENTRIES: usize = 200;

/// The record of one image: a line for each Secret's UID and each credential's digest. All methods block.
pub(super) struct Record(PathBuf);

fn entries_of(credential: &Credential) -> Vec<String> {
    credential.secret.clone().map(|uid| vec![uid, credential.digest()]).unwrap_or_default()
}

impl Record {
    pub(super) fn of(root_dir: &Path, image_id: &str) -> Record {
        Record(
            root_dir.join("pulled-images").join(image_id.replace(|c: char| !c.is_ascii_alphanumeric(), "-")),
        )
    }

    /// `None` where there is no record; one that cannot be read allows nobody.
    fn read(&self) -> Option<BTreeSet<String>> {
        match fs::read_to_string(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            text => Some(text.unwrap_or_default().lines().map(str::to_owned).collect()),
        }
    }

    /// Whether a pod with these credentials may use the image without a pull.
    pub(super) fn allows(&self, credentials: &[Credential]) -> bool {
        self.read().is_none_or(|known| {
            known.contains(EVERYBODY)
                || credentials.iter().flat_map(entries_of).any(|entry| known.contains(&entry))
        })
    }

    /// Notes a pull. An image that was there before it, without a record, stays everybody's.
    pub(super) fn add(&self, credential: Option<&Credential>, was_present: bool) -> io::Result<()> {
        let mut known = match self.read() {
            None if was_present => return Ok(()),
            known => known.unwrap_or_default(),
        };
        match credential.map(entries_of).filter(|entries| !entries.is_empty()) {
            Some(entries) if known.len() < MAX_ENTRIES => known.extend(entries),
            Some(_) => {}
            None => known = [EVERYBODY.to_owned()].into(),
        }
        self.0
            .parent()
            .map_or(Ok(()), |dir| fs::DirBuilder::new().recursive(true).mode(0o700).create(dir))?;
        fs::write(&self.0, known.into_iter().collect::<Vec<_>>().join("\n"))
    }

    pub(super) fn remove(&self) {
        let _ = fs::remove_file(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use skiff_cri::pb::AuthConfig;

    use super::*;

    #[test]
    fn an_image_pulled_with_a_secret_is_for_those_who_have_it() {
        let dir = tempfile::tempdir().unwrap();
        let credential = |uid: &str, password: &str| Credential {
            auth: AuthConfig { password: password.to_owned(), ..Default::default() },
            secret: Some(uid.to_owned()),
        };
        let (private, preloaded) = (Record::of(dir.path(), "sha256:1"), Record::of(dir.path(), "sha256:2"));
        private.add(Some(&credential("a", "one")), false).unwrap();
        preloaded.add(Some(&credential("a", "one")), true).unwrap();
        assert!(preloaded.allows(&[]));
        assert!(!private.allows(&[]) && !private.allows(&[credential("b", "two")]));
        assert!(
            private.allows(&[credential("a", "rotated")]) && private.allows(&[credential("copy", "one")])
        );
        private.add(None, true).unwrap();
        assert!(private.allows(&[]));
    }
}
