//! Which snapshots a running server can show to be its cluster's: by their sidecar, by the index, or by their
//! content. K3s goes by the file name alone.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use parking_lot::Mutex;
use skiff_backup::place::Backend;
use skiff_backup::{Entry, Error, Info, Origin, Result};
use skiff_store::failpoint::{Bug, is_planted};

use super::origin::{BOOTSTRAP, inherit, inspect, samples};
use super::retention::is_full;
use super::storage::Backends;
use super::{SnapshotManager, disk_space, index};
use crate::bootstrap::token_hash;
use crate::identity::ClusterIdentity;

/// The most files whose content is remembered; beyond it, they are read again.
const MAX_INSPECTED: usize = 10_000;

/// What this process has found out.
#[derive(Default)]
pub(super) struct Ownership {
    /// Files that were read, by location and size.
    inspected: Mutex<HashMap<(String, u64), Entry>>,
    /// The backends and other clusters that were logged.
    reported: Mutex<BTreeSet<(String, String)>>,
}

impl SnapshotManager {
    /// The origin of a snapshot that is taken now. It needs no quorum.
    pub(super) async fn origin(&self) -> std::result::Result<Option<Origin>, skiff_store::Error> {
        let records = self.records.list_here(crate::identity::KEY).await?;
        let record = records.iter().find(|(rest, _)| rest.is_empty()).map(|(_, record)| &record.value[..]);
        let Some(identity) = record.and_then(ClusterIdentity::of_record) else { return Ok(None) };
        // Another server may just have rotated the token.
        let hash = match &self.records.list_here(BOOTSTRAP).await?[..] {
            [(hash, _)] => hash.clone(),
            _ => token_hash(&self.secrets.current().server),
        };
        Ok(Some(Origin::new(&identity.id, identity.epoch, &hash)))
    }

    /// This cluster's ID.
    pub(super) async fn cluster(&self) -> std::result::Result<Option<String>, skiff_store::Error> {
        Ok(self.origin().await?.map(|origin| origin.cluster))
    }

    /// Lists a backend, with the origins that are known without reading a snapshot.
    pub(super) async fn entries(&self, place: &dyn Backend) -> Result<Vec<Entry>> {
        let mut entries = place.entries().await?;
        let records = index::all_here(&self.records).await?;
        let records: HashMap<_, _> = records.iter().map(|file| (&file.spec.location, file)).collect();
        let inspected = self.ownership.inspected.lock();
        for entry in entries.iter_mut().filter(|entry| entry.origin.is_none()) {
            if let Some(known) = inspected.get(&(entry.info.location.clone(), entry.info.size)) {
                entry.clone_from(known);
            } else if let Some(record) = records.get(&entry.info.location) {
                record.complete(entry);
            }
        }
        inherit(&mut entries);
        Ok(entries)
    }

    /// As [`SnapshotManager::entries`], and reads the `wanted` full snapshots whose origin is still unknown.
    pub(super) async fn identified(
        &self,
        places: &Backends,
        place: &Arc<dyn Backend>,
        wanted: impl Fn(&Info) -> bool,
    ) -> Result<Vec<Entry>> {
        let mut entries = self.entries(place.as_ref()).await?;
        for entry in &mut entries {
            if entry.origin.is_none() && is_full(&entry.info) && wanted(&entry.info) {
                self.identify(places, place, entry).await;
            }
            if is_planted(Bug::PrunesForeignSnapshots) {
                entry.origin = self.origin().await?;
            }
        }
        inherit(&mut entries);
        Ok(entries)
    }

    async fn identify(&self, places: &Backends, place: &Arc<dyn Backend>, entry: &mut Entry) {
        let key = (entry.info.location.clone(), entry.info.size);
        let is_known = self.ownership.inspected.lock().contains_key(&key);
        if is_known || entry.unreadable.is_some() || disk_space::check(&places.dir, entry.info.size).is_err()
        {
            return;
        }
        match inspect(&places.only(place), entry).await {
            Ok(inspected) if inspected.origin.is_some() => *entry = inspected,
            // Servers that have not read it must arrive at the same record, or each rewrites the index.
            Ok(_) => {}
            Err(error) => {
                tracing::info!(%error, location = key.0, "failed to read which cluster a file belongs to; it is not pruned");
                // It may be transient.
                if matches!(error, Error::Place { .. }) {
                    return;
                }
            }
        }
        let mut inspected = self.ownership.inspected.lock();
        if inspected.len() >= MAX_INSPECTED {
            inspected.clear();
        }
        inspected.insert(key, entry.clone());
    }

    /// Reads a few files of unknown origin in each backend, so that a reconcile notices other clusters among them.
    /// Returns whether there were any.
    pub(super) async fn sample_origins(&self) -> bool {
        let (places, mut any) = (self.backends().await, false);
        for place in places.places() {
            // The reconcile reports a backend that cannot be listed.
            let mut entries = self.entries(place.as_ref()).await.unwrap_or_default();
            let names = samples(&entries);
            for entry in &mut entries {
                if names.contains(&entry.info.name) {
                    self.identify(&places, place, entry).await;
                    any = true;
                }
            }
        }
        any
    }

    /// Logs each other cluster in a backend once.
    pub(super) fn report_foreign(&self, location: &str, entries: &[Entry], own: Option<&str>) {
        for other in entries.iter().filter(|entry| entry.is_foreign(own)).filter_map(Entry::cluster) {
            if self.ownership.reported.lock().insert((location.to_owned(), other.to_owned())) {
                tracing::warn!(
                    "{location} has snapshots of another cluster, {other}; they are never pruned. If this server \
                     should run that cluster, stop it and run skiff etcd-snapshot restore newest:{other}"
                );
            }
        }
    }
}
