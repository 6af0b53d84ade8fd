//! Replaces the CAs of a running cluster.
//!
//! One transaction puts the new files into the bundle, seals the servers' secrets with the key that follows
//! from them, and notes what the files are. Every server compares that with its disk, all the time and at its
//! start, and takes the files over; in what order does not matter, see `pki/rotation.rs`. One that was away
//! finds the new key sealed with the old.
//!
//! Who has moved is noted too. When all have, the old CAs may be dropped: the same transaction with shorter
//! files.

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

/// The new key for the servers' secrets, sealed with the old one.
const FORWARD: &str = "/skiff/authorities/forward";
/// Who has taken the files over, by kind and name.
const ROTATED_PREFIX: &str = "/skiff/authorities/moved/";

/// Who takes files over.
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

/// Writes new files for all servers, or changes nothing.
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

/// Replaces CAs by those that were placed, or all by new ones where none was. The old ones stay trusted.
/// Returns the files; this server too has yet to [`sync`].
///
/// # Errors
/// The new ones cannot be used, or those of the last time are not dropped yet. Nothing was changed then.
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

/// Drops the CAs that were replaced: what they have certified is believed no more. Whether everybody has
/// moved is for the caller to ask, see [`has_rotated`].
///
/// # Errors
/// There are none, and whatever [`replace`] says.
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

/// Where a server stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SyncStatus {
    /// Its files were replaced just now. What the old CAs have certified has yet to be regenerated.
    pub news: bool,
    /// Old CAs are there to be dropped, once everybody has [moved](record_rotated).
    pub has_old: bool,
}

/// Takes over what other servers have changed, or this one.
///
/// # Errors
/// A sentence. It can be retried at any time.
pub async fn sync(records: &Records, pki: &Pki, shared: &SharedSecrets) -> Result<SyncStatus, String> {
    let Some((current, _)) = CaState::read(records).await? else {
        return Ok(SyncStatus { news: false, has_old: false });
    };
    let has_old = !current.own.is_empty();
    let is_same = pki.shared().is_ok_and(|files| current.is_of(&files));
    if is_same && Secrets::stored(records, &shared.key()).await.is_ok() {
        return Ok(SyncStatus { news: false, has_old });
    }
    let config =
        BootstrapConfig { passwords: vec![shared.current().server.clone()], ..BootstrapConfig::default() };
    let established = reconcile(records, pki, &config).await.map_err(|error| error.to_string())?;
    shared.replace(established.key, established.secrets);
    Ok(SyncStatus { news: true, has_old })
}

/// The key for the servers' secrets that came after this one.
pub(super) async fn key_after(records: &Records, key: &SealKey) -> Option<SealKey> {
    let record = records.get(FORWARD).await.ok()??;
    open_with(key, FORWARD, &record.value).ok().map(|secret| SealKey::derived(&secret))
}

/// Notes that somebody has the current files, on the word of the server that has them on its disk. Does
/// nothing while no old CAs are there to be dropped.
///
/// # Errors
/// A sentence.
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

/// Whether somebody has the current files; who does not is cut off when old CAs are dropped. True for all
/// where there are none.
///
/// # Errors
/// A sentence.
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
