//! The stored bootstrap state, with the revisions that a compare-and-swap of it must match.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use skiff_store::Error;

use super::key_of;
use crate::pki::{Files, Pki};
use crate::records::{Change, Records};
use crate::token::{Secrets, SharedSecrets, secrets};

/// The key of [`CaState`]; absent until the first CA rotation.
pub(super) const CURRENT: &str = "/skiff/authorities/current";

const VERSION: u32 = 1;

/// Identifies the current shared files.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CaState {
    version: u32,
    /// Their hash.
    pub(super) digest: String,
    /// See [`CaRotation::own`](crate::pki::CaRotation::own); empty when old ones were dropped.
    pub(super) own: BTreeMap<String, usize>,
}

impl CaState {
    pub(super) fn new(files: &Files, own: BTreeMap<String, usize>) -> CaState {
        CaState { version: VERSION, digest: digest(files), own }
    }

    /// Reads it, with its revision.
    pub(super) async fn read(records: &Records) -> Result<Option<(CaState, i64)>, String> {
        let Some(record) = records.get(CURRENT).await.map_err(unavailable)? else { return Ok(None) };
        let damaged = |e| format!("the CA state record is corrupt: {e}");
        let current: CaState = serde_json::from_slice(&record.value).map_err(damaged)?;
        match current.version {
            VERSION => Ok(Some((current, record.revision))),
            other => Err(format!("the CA state record has unsupported version {other}")),
        }
    }

    /// Whether it describes these files.
    pub(super) fn is_of(&self, files: &Files) -> bool {
        self.digest == digest(files)
    }
}

fn digest(files: &Files) -> String {
    let mut hash = Sha256::new();
    for (name, bytes) in files {
        hash.update(format!("{name} {}\n", bytes.len()));
        hash.update(bytes);
    }
    hash.finalize().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// The error for a failed read.
pub(super) fn unavailable(error: Error) -> String {
    format!("the datastore is unavailable ({error}); nothing was changed")
}

/// The bootstrap state, verified to be the same in the datastore and on this server's disk.
pub(super) struct BootstrapState {
    pub(super) secrets: Secrets,
    pub(super) files: Files,
    pub(super) current: Option<CaState>,
    /// The revisions of the CA state, the secrets and the bundle.
    revisions: [i64; 3],
}

impl BootstrapState {
    pub(super) async fn read(
        records: &Records,
        pki: &Pki,
        shared: &SharedSecrets,
    ) -> Result<BootstrapState, String> {
        let behind = "a token or CA rotation is in progress; nothing was changed, retry in a few seconds";
        // Read the revisions before the data that a change is based on.
        let (current, at) =
            CaState::read(records).await?.map_or((None, 0), |(current, at)| (Some(current), at));
        let sealed = records.get(secrets::KEY).await.map_err(unavailable)?.ok_or(behind)?;
        let secrets = Secrets::open(&shared.key(), &sealed.value).map_err(|_| behind)?;
        let bundle = records.get(&key_of(&secrets.server)).await.map_err(unavailable)?.ok_or(behind)?;
        let files = pki.shared()?;
        if current.as_ref().is_some_and(|current| !current.is_of(&files)) {
            return Err(behind.to_owned());
        }
        Ok(BootstrapState { secrets, files, current, revisions: [at, sealed.revision, bundle.revision] })
    }

    /// The comparisons that nothing has changed since.
    pub(super) fn expected(&self) -> Vec<Change> {
        let keys = [CURRENT.to_owned(), secrets::KEY.to_owned(), key_of(&self.secrets.server)];
        keys.into_iter().zip(self.revisions).map(|(key, revision)| Change::Expect(key, revision)).collect()
    }
}

/// Translates the outcome of a transaction.
pub(super) fn commit_result(made: Result<bool, Error>) -> Result<(), String> {
    match made {
        Ok(true) => Ok(()),
        Ok(false) => Err(
            "another server just rotated the token or the CAs; nothing was changed by this request, retry"
                .to_owned(),
        ),
        Err(error) => Err(format!(
            "the datastore is unavailable ({error}): the change was applied completely or not at all; check \
             server/token a few seconds after the datastore recovers"
        )),
    }
}
