//! Which pods have which volumes. Upstream: the caches of `pkg/kubelet/volumemanager`, and
//! `nestedpendingoperations`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::Context;
use crate::layout::{self, Record};
use crate::mount::Shared;

#[derive(Default)]
pub(crate) struct State {
    /// Those whose task runs.
    pub(crate) mounts: Vec<Arc<Shared>>,
    /// What is on disk, by target path.
    pub(crate) records: BTreeMap<PathBuf, Record>,
    /// The staging paths for which NodeStageVolume has succeeded in this run. Any other is uncertain.
    pub(crate) staged: BTreeSet<PathBuf>,
    locks: HashMap<String, Weak<Mutex<()>>>,
}

/// The right to call the driver about a volume, and to change its files.
pub(crate) type Lock = OwnedMutexGuard<()>;

impl State {
    /// Blocks.
    pub(crate) fn reconstruct(root: &Path) -> State {
        let mut state = State::default();
        let pods = layout::names(&root.join("pods")).unwrap_or_default();
        for record in pods.iter().flat_map(|uid| layout::records(root, uid)) {
            match record {
                Ok(record) => drop(state.records.insert(record.target(), record)),
                Err(error) => tracing::warn!(%error, "cannot reconstruct a CSI volume"),
            }
        }
        state
    }

    pub(crate) fn mounts_of(&self, pod_uid: &str) -> impl Iterator<Item = &Arc<Shared>> {
        self.mounts.iter().filter(move |mount| mount.pod_uid == pod_uid)
    }

    pub(crate) fn volumes_in_use(&self) -> Vec<String> {
        let actual = self.records.values().filter(|record| record.is_attachable()).map(Record::unique_name);
        let desired = self.mounts.iter().filter_map(|mount| mount.in_use.lock().clone());
        actual.chain(desired).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Whether some pod has set up this volume as an attached one. A record of upstream's does not say.
    pub(crate) fn was_attached(&self, record: &Record) -> bool {
        self.records.values().any(|other| {
            other.data.attachable == "true"
                && other.data.volume_handle == record.data.volume_handle
                && other.data.driver_name == record.data.driver_name
        })
    }

    /// Whether no other target is published from the same staging path.
    pub(crate) fn is_last(&self, record: &Record) -> bool {
        let (target, staging) = (record.target(), record.staging());
        // Comparing names first saves a hash for every other volume of the node.
        let is_alike = |other: &Record| {
            other.data.volume_handle == record.data.volume_handle
                || (other.block && other.data.spec_vol_id == record.data.spec_vol_id)
        };
        !self
            .records
            .iter()
            .any(|(path, other)| is_alike(other) && *path != target && other.staging() == staging)
    }
}

impl Context {
    /// Changes the state, and has the Node's status written if that changes too.
    pub(crate) fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(|state| {
            let before = state.volumes_in_use();
            change(state);
            if state.volumes_in_use() != before {
                self.config.node_changed.notify_one();
            }
        });
    }

    pub(crate) async fn lock(&self, record: &Record) -> Lock {
        let mut lock = Arc::default();
        self.state.send_if_modified(|state| {
            state.locks.retain(|_, lock| lock.strong_count() > 0);
            let entry = state.locks.entry(record.unique_name()).or_default();
            match entry.upgrade() {
                Some(existing) => lock = existing,
                None => *entry = Arc::downgrade(&lock),
            }
            false
        });
        lock.lock_owned().await
    }
}
