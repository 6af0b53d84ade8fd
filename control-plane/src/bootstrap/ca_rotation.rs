//! CA rotation in a running cluster. K3s: `pkg/server/handlers/cert.go`, which needs restarts.
//!
//! One transaction puts the new files into the bundle, re-encrypts the cluster secrets with the key derived
//! from them, and records the files' digest. Every server compares that digest with its disk, at startup and
//! periodically, and installs the files; the order does not matter (see `pki/rotation.rs`). A server that was
//! offline finds the new key encrypted with the old one.
//!
//! Each node's progress is recorded. Once all have rotated, the old CAs can be dropped by the same
//! transaction with shorter files.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;

use super::seal::{SealKey, open_with, seal_with};
use super::state::{self, BootstrapState, CaState, unavailable};
use super::{BootstrapConfig, Bundle, key_of, reconcile};
use crate::pki::{Ca, Files, Pki};
use crate::records::{Change, Records};
use crate::token::{Secrets, SharedSecrets, secrets};

// Former names.
#[doc(hidden)]
pub use self::NodeKind as Mover;
#[doc(hidden)]
pub use self::SyncStatus as Followed;
#[doc(hidden)]
pub use self::has_rotated as has_moved;
#[doc(hidden)]
pub use self::record_rotated as note_moved;
#[doc(hidden)]
pub use self::sync as follow;

/// The new key for the cluster secrets, encrypted with the old one.
const FORWARD: &str = "/skiff/authorities/forward";
/// Records which servers and nodes have rotated, by kind and name.
const ROTATED_PREFIX: &str = "/skiff/authorities/moved/";

/// The kind of node whose rotation progress is recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeKind {
    /// A server.
    Server,
    /// A node with an agent.
    Node,
}

impl NodeKind {
    fn key(self, name: &str) -> String {
        let kind = if self == NodeKind::Server { "server" } else { "node" };
        format!("{ROTATED_PREFIX}{kind}/{name}")
    }
}

fn key_from(files: &Files) -> Result<SealKey, String> {
    let name = format!("{}.key", Ca::Server.path());
    files.get(&name).map(|bytes| SealKey::derived(bytes)).ok_or_else(|| format!("{name} is missing"))
}

/// Atomically publishes new files to all servers.
async fn commit(
    records: &Records,
    state: &BootstrapState,
    files: &Files,
    own: BTreeMap<String, usize>,
    forward: Change,
) -> Result<(), String> {
    let secrets = &state.secrets;
    let current = serde_json::to_vec(&CaState::new(files, own)).map_err(|e| e.to_string())?;
    let sealed = Bundle::new(files, secrets).seal(&secrets.server).await?;
    let bundle = key_of(&secrets.server);
    let mut changes = state.expected();
    changes.extend([
        Change::Put(state::CURRENT.to_owned(), current.into()),
        Change::Put(secrets::KEY.to_owned(), secrets.sealed(&key_from(files)?)?),
        Change::Put(bundle.clone(), sealed.clone()),
        forward,
    ]);
    state::commit_result(records.change_surely(&changes, &bundle, &sealed).await)
}

/// Rotates to the provided CAs, or to generated ones if none is provided. The old CAs stay trusted. Returns
/// the new files, which this server too must still [`sync`].
///
/// # Errors
/// The new CAs are unusable, or those of the previous rotation are not dropped yet. Nothing was changed.
pub async fn replace(
    records: &Records,
    pki: &Pki,
    shared: &SharedSecrets,
    provided: &Files,
    force: bool,
) -> Result<Files, String> {
    let state = BootstrapState::read(records, pki, shared).await?;
    if state.current.as_ref().is_some_and(|current| !current.own.is_empty()) {
        return Err("CAs from a previous rotation are still trusted: drop them first with skiff certificate rotate-ca \
             --drop-old; nothing was changed"
            .to_owned());
    }
    let rotation = pki.plan_rotation(provided, force, SystemTime::now())?;
    if rotation.files == state.files {
        return Err("these CAs are already in use; nothing was changed".to_owned());
    }
    let new_key = rotation.files.get(&format!("{}.key", Ca::Server.path())).cloned().unwrap_or_default();
    let forward = Change::Put(FORWARD.to_owned(), seal_with(&shared.key(), FORWARD, &new_key)?.into());
    commit(records, &state, &rotation.files, rotation.own, forward).await?;
    Ok(rotation.files)
}

/// Stops trusting the old CAs. The caller checks that every node has rotated; see [`has_rotated`].
///
/// # Errors
/// There are no old CAs, or as [`replace`].
pub async fn drop_old(records: &Records, pki: &Pki, shared: &SharedSecrets) -> Result<Files, String> {
    let state = BootstrapState::read(records, pki, shared).await?;
    let own = state.current.as_ref().map(|current| current.own.clone()).unwrap_or_default();
    if own.is_empty() {
        return Err("there are no old CAs to drop; nothing was changed".to_owned());
    }
    let files = Pki::without_old(&state.files, &own);
    let forward = Change::Delete(FORWARD.to_owned());
    commit(records, &state, &files, BTreeMap::new(), forward).await?;
    Ok(files)
}

/// The result of a [`sync`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncStatus {
    /// This server's files were just replaced; certificates from the old CAs must still be reissued.
    pub news: bool,
    /// Old CAs remain to be dropped, once all nodes have [rotated](record_rotated).
    pub has_old: bool,
}

/// Installs the CAs that any server has published.
///
/// # Errors
/// The datastore or a file operation failed. Retrying is safe.
pub async fn sync(records: &Records, pki: &Pki, shared: &SharedSecrets) -> Result<SyncStatus, String> {
    let (is_synced, has_old) = match CaState::read(records).await? {
        Some((current, _)) => {
            let is_same = pki.shared().is_ok_and(|files| current.is_of(&files));
            (is_same && Secrets::stored(records, &shared.key()).await.is_ok(), !current.own.is_empty())
        }
        // There was no rotation, or the database has lost the first one, whose key this server still has.
        None => {
            let sealed = records.get(secrets::KEY).await.map_err(unavailable)?;
            (sealed.is_none_or(|sealed| Secrets::open(&shared.key(), &sealed.value).is_ok()), false)
        }
    };
    if is_synced {
        return Ok(SyncStatus { news: false, has_old });
    }
    let config =
        BootstrapConfig { passwords: vec![shared.current().server.clone()], ..BootstrapConfig::default() };
    let established = reconcile(records, pki, &config).await.map_err(|error| error.to_string())?;
    shared.replace(established.key, established.secrets);
    Ok(SyncStatus { news: true, has_old })
}

/// The key for the cluster secrets that replaced `key`.
pub(super) async fn key_after(records: &Records, key: &SealKey) -> Option<SealKey> {
    let record = records.get(FORWARD).await.ok()??;
    open_with(key, FORWARD, &record.value).ok().map(|secret| SealKey::derived(&secret))
}

/// Records that a node has the current CAs. It is a no-op unless this server has them on disk and there are
/// old CAs to drop.
///
/// # Errors
/// The datastore or a file operation failed.
pub async fn record_rotated(records: &Records, pki: &Pki, who: NodeKind, name: &str) -> Result<(), String> {
    let Some((current, _)) = CaState::read(records).await? else { return Ok(()) };
    if current.own.is_empty()
        || !current.is_of(&pki.shared()?)
        || is_recorded(records, &current, who, name).await?
    {
        return Ok(());
    }
    let note = Change::Put(who.key(name), Bytes::from(current.digest));
    records
        .change(&[note])
        .await
        .map(drop)
        .map_err(|error| format!("failed to record CA rotation progress: {error}"))
}

/// Whether a node has the current CAs; otherwise dropping the old ones locks it out. Always true if there are
/// no old CAs.
///
/// # Errors
/// The datastore request failed.
pub async fn has_rotated(records: &Records, who: NodeKind, name: &str) -> Result<bool, String> {
    match CaState::read(records).await? {
        Some((current, _)) if !current.own.is_empty() => is_recorded(records, &current, who, name).await,
        _ => Ok(true),
    }
}

async fn is_recorded(
    records: &Records,
    current: &CaState,
    who: NodeKind,
    name: &str,
) -> Result<bool, String> {
    let noted = records.get(&who.key(name)).await.map_err(unavailable)?;
    Ok(noted.is_some_and(|noted| noted.value == current.digest.as_bytes()))
}
