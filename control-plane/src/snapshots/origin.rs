//! Finds the cluster of a snapshot whose sidecar does not name it: one of an earlier release or of K3s, or a file
//! that was copied alone. K3s has no counterpart.

use std::collections::{BTreeSet, HashMap};

use skiff_backup::{Entry, Error, Notes, Origin, Repository, Result, Silent};
use skiff_store::etcd_snapshot::EtcdSnapshot;

use super::name::stem;
use super::retention::is_full;
use crate::identity::{ClusterIdentity, KEY, NAMESPACE_KEY};

/// The key prefix of bootstrap data; the token's hash follows it.
pub(super) const BOOTSTRAP: &str = "/bootstrap/";
/// The most files that are read for an overview of a storage.
const MAX_SAMPLES: usize = 8;
/// Epochs from here on are Unix milliseconds. A cluster has a lower one from its upgrade until its next reset.
const FIRST_DATED_EPOCH: i64 = 1_000_000_000_000;

/// When an epoch began, in Unix milliseconds.
pub(super) fn epoch_start(epoch: u64) -> Option<i64> {
    i64::try_from(epoch).ok().filter(|start| *start >= FIRST_DATED_EPOCH)
}

/// The files to read for an overview, newest first: of those without an origin, each node's newest full snapshot,
/// and those without a sidecar.
pub(super) fn samples(entries: &[Entry]) -> Vec<String> {
    let mut nodes = BTreeSet::new();
    let unknown = entries.iter().rev().filter(|entry| entry.origin.is_none() && is_full(&entry.info));
    let infos = unknown.map(|entry| &entry.info).filter(|info| match info.node.is_empty() {
        true => stem(&info.name).is_some() || info.name.ends_with(".db") || !info.name.contains('.'),
        false => nodes.insert(&info.node),
    });
    infos.take(MAX_SAMPLES).map(|info| info.name.clone()).collect()
}

/// Reads a file, and completes its entry from the content. The origin stays unknown if that names no cluster.
///
/// # Errors
/// The file is unreadable or corrupt.
pub(super) async fn inspect(repository: &Repository, entry: &Entry) -> Result<Entry> {
    let Some(snapshot) = repository.unpack(&entry.info.name, &Silent).await? else {
        return Ok(entry.clone());
    };
    let mut entry = entry.clone();
    (entry.info.revision, entry.info.since) = (snapshot.revision(), snapshot.since());
    if let Some(notes) = Notes::decode(&entry.info.name, &snapshot.notes())? {
        (entry.info.node, entry.info.created, entry.info.parent) = (notes.node, notes.created, notes.parent);
        entry.origin = notes.origin;
    }
    if entry.origin.is_none() && is_full(&entry.info) {
        let scanned = tokio::task::spawn_blocking(move || scan(&snapshot)).await;
        entry.origin = scanned.map_err(|error| Error::Place {
            place: entry.info.location.clone(),
            what: error.to_string(),
        })??;
    }
    Ok(entry)
}

/// The origin according to the data. Blocks.
fn scan(snapshot: &EtcdSnapshot) -> Result<Option<Origin>> {
    let (mut record, mut namespace, mut hashes) = (None, None, BTreeSet::new());
    for version in snapshot.key_versions()? {
        let (kv, is_deleted) = version?;
        let key = String::from_utf8_lossy(&kv.key);
        match (key.as_ref(), key.strip_prefix(BOOTSTRAP)) {
            (KEY, _) => record = (!is_deleted).then_some(kv.value),
            (NAMESPACE_KEY, _) => namespace = (!is_deleted).then_some(kv.value),
            (_, Some(hash)) if is_deleted => _ = hashes.remove(hash),
            (_, Some(hash)) => _ = hashes.insert(hash.to_owned()),
            _ => {}
        }
    }
    let identity = match record {
        Some(record) => ClusterIdentity::of_record(&record),
        // Its resets are not known, so it precedes every recorded epoch.
        None => namespace
            .as_deref()
            .and_then(ClusterIdentity::of_namespace)
            .map(|found| ClusterIdentity { epoch: 0, ..found }),
    };
    let hash = hashes.pop_first().unwrap_or_default();
    Ok(identity.map(|identity| Origin::new(&identity.id, identity.epoch, &hash)))
}

/// Gives increments without an origin that of their parents. The entries are oldest first.
pub(super) fn inherit(entries: &mut [Entry]) {
    let mut origins: HashMap<String, Origin> = HashMap::new();
    for entry in entries {
        if entry.origin.is_none() {
            entry.origin = entry.info.parent.as_ref().and_then(|parent| origins.get(parent)).cloned();
        }
        origins.extend(entry.origin.clone().map(|origin| (entry.info.name.clone(), origin)));
    }
}
