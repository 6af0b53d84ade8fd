//! Which credentials an image was pulled with, so that a pod without them cannot run it just because it is on
//! the node. Images that the kubelet did not pull are everybody's.
//!
//! Upstream: `pkg/kubelet/images/pullmanager`, with the policy NeverVerifyPreloadedImages.

use std::collections::BTreeSet;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

use parking_lot::Mutex;

use crate::files;
use crate::registry::credentials::Credential;

/// The entry of a pull that needed no pull secret.
const EVERYBODY: &str = "*";
/// The entry of a pull whose credentials are not known.
const NOBODY: &str = "-";
/// Entries of one image; beyond, a pod with other credentials pulls each time.
const MAX_ENTRIES: usize = 200;

/// Held from reading a record until it is written.
static WRITING: Mutex<()> = Mutex::new(());

/// The record of one image: a line for each credential's owner and digest. All methods block.
pub(super) struct Record(PathBuf);

fn entries_of(credential: &Credential) -> Vec<String> {
    credential.owner.clone().map(|owner| vec![owner, credential.digest()]).unwrap_or_default()
}

impl Record {
    pub(super) fn of(root_dir: &Path, image_id: &str) -> Record {
        Record(
            root_dir.join("pulled-images").join(image_id.replace(|c: char| !c.is_ascii_alphanumeric(), "-")),
        )
    }

    /// `None` where there is no record; one that cannot be read allows nobody. Earlier releases did not sync
    /// them, and what a power cut has left empty is no record.
    fn read(&self) -> Option<BTreeSet<String>> {
        match fs::read_to_string(&self.0) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Ok(text) if text.trim_matches('\0').is_empty() => None,
            text => Some(text.unwrap_or_default().lines().map(str::to_owned).collect()),
        }
    }

    /// Whether a pod with these credentials and this service account may use the image without a pull.
    pub(super) fn allows(&self, credentials: &[Credential], account: Option<&str>) -> bool {
        self.read().is_none_or(|known| {
            known.contains(EVERYBODY)
                || account.is_some_and(|account| known.contains(account))
                || credentials.iter().flat_map(entries_of).any(|entry| known.contains(&entry))
        })
    }

    /// Notes a pull. An image that was there before it, without a record, stays everybody's.
    pub(super) fn add(&self, credential: Option<&Credential>, was_present: bool) -> io::Result<()> {
        let _writing = WRITING.lock();
        let before = match self.read() {
            None if was_present => return Ok(()),
            known => known.unwrap_or_default(),
        };
        let mut known = before.clone();
        match credential.map(entries_of).filter(|entries| !entries.is_empty()) {
            Some(entries) if known.len() < MAX_ENTRIES => known.extend(entries),
            Some(_) => {}
            None => known = [EVERYBODY.to_owned()].into(),
        }
        if known == before { Ok(()) } else { self.write(&Vec::from_iter(known).join("\n")) }
    }

    /// Allows nobody, unless there is a record.
    pub(super) fn restrict(&self) -> io::Result<()> {
        let _writing = WRITING.lock();
        if self.read().is_some() { Ok(()) } else { self.write(NOBODY) }
    }

    fn write(&self, text: &str) -> io::Result<()> {
        self.0
            .parent()
            .map_or(Ok(()), |dir| fs::DirBuilder::new().recursive(true).mode(0o700).create(dir))?;
        files::replace(&self.0, text.as_bytes())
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
            owner: Some(uid.to_owned()),
        };
        let (private, preloaded) = (Record::of(dir.path(), "sha256:1"), Record::of(dir.path(), "sha256:2"));
        private.add(Some(&credential("a", "one")), false).unwrap();
        preloaded.add(Some(&credential("a", "one")), true).unwrap();
        assert!(preloaded.allows(&[], None));
        assert!(!private.allows(&[], None) && !private.allows(&[credential("b", "two")], None));
        assert!(
            private.allows(&[credential("a", "rotated")], None)
                && private.allows(&[credential("copy", "one")], None)
        );
        private.add(None, true).unwrap();
        assert!(private.allows(&[], None));
    }

    #[test]
    fn a_power_cut_neither_locks_a_public_image_nor_opens_an_interrupted_pull() {
        let dir = tempfile::tempdir().unwrap();
        let record = Record::of(dir.path(), "sha256:1");
        record.add(None, false).and(record.restrict()).unwrap();
        assert!(record.allows(&[], None));
        for torn in ["", "\0"] {
            fs::write(&record.0, torn).unwrap();
            assert!(record.allows(&[], None));
        }
        record.restrict().unwrap();
        assert!(!record.allows(&[], Some("account")));
        record
            .add(Some(&Credential { auth: AuthConfig::default(), owner: Some("account".to_owned()) }), true)
            .unwrap();
        assert!(record.allows(&[], Some("account")) && !record.allows(&[], Some("other")));
    }
}
