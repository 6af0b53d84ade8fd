//! The state machine: etcd's data model over an [`Engine`].
//!
//! One applier calls [`Mvcc::apply`]; any number of readers call the rest and
//! never wait for it: they work on the last published view, a
//! persistent copy of the in-memory state with an engine snapshot beside it.
//! A third thread compacts.
//!
//! An apply is one engine batch: rows of the changes, leases, small tables and
//! the log's own position go in together, so that the state on disk is always
//! that of a whole number of entries. Nothing is published if it fails.
//!
//! Rows (frozen; see `keys` and `proto/skiff/v1/command.proto`): `kv` holds
//! every kept version, `ev` every kept change, `lease` the leases, `meta` the
//! rest. The index of live keys is in memory only, rebuilt when opening.
//!
//! Not here: validation that needs no state (the API layer does it), and
//! time: whoever drives the state machine keeps the leases' clock.

mod adopt;
mod apply;
mod audit;
mod compaction;
pub mod compare;
mod digest;
mod encoded;
mod evaluate;
mod evaluate_auth;
mod export;
mod export_view;
mod fill;
mod format;
mod hash;
mod history;
mod index_file;
mod keys;
mod light;
mod pair;
mod prepared;
mod range;
mod read;
mod rebase;
mod row_cache;
mod sorter;
mod state;
mod unreadable;
mod view;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};

use crate::api::{EncodedRange, Read, ReadReply, SnapshotSpec, SnapshotStream};
use crate::auth::{Access, Caller, Permit};
use crate::engine::Engine;
use crate::error::{Error, Result};
use crate::etcd_snapshot;
use crate::failpoint::{Point, reach};
use crate::mvcc::compaction::Compaction;
use crate::mvcc::encoded::Encoded;
use crate::mvcc::read::Chunks;
use crate::mvcc::state::{FORMAT_ROW, State};
use crate::mvcc::view::View;
use crate::pb::etcdserverpb as pb;
use crate::pb::skiff::v1::{StoredLease, StoredState};
use crate::watch::{Hub, WatchSpec, Watcher};

pub use apply::{Entry, EntryOutcome, LeaseChange};
pub use audit::{Audit, IndexFile, audit};
pub use digest::Digest;
pub use evaluate::MAX_LEASE_TTL;
pub use export::{Export, Version, each_live};
pub use export_view::ExportView;
#[doc(hidden)]
pub use export_view::ExportView as Chronicle;
pub use fill::Filler;
use format::check_format;
pub use format::{FORMAT, stored_format};
pub(crate) use pair::StoredPair;
pub use prepared::{Change, Prepared, SmallRow};
pub use range::KeyRange;
pub use rebase::{Rebase, rebase};
pub(crate) use sorter::Sorted;
pub use unreadable::Unreadable;

/// Settings of the state machine. None of them changes what a command does.
#[derive(Debug, Clone)]
pub struct MvccConfig {
    /// Events kept in memory for watchers, in bytes. The row cache takes half as much, up to 8 MiB.
    pub watch_history_bytes: usize,
    /// Bytes a watcher may hold before it falls back to reading history.
    pub watcher_queue_bytes: usize,
    /// Revisions visited by one step of compaction.
    pub compaction_batch: usize,
    /// Where [`Mvcc::save_index`] keeps a copy of the index that makes the
    /// next start faster; none is kept without.
    pub index_file: Option<PathBuf>,
    /// Whether threads serve the watchers. Off, it is [`Mvcc::step_watches`]: for
    /// simulations.
    pub watch_threads: bool,
}

impl MvccConfig {
    fn hub(&self) -> crate::watch::HubConfig {
        crate::watch::HubConfig {
            ring_bytes: self.watch_history_bytes,
            watcher_queue_bytes: self.watcher_queue_bytes,
            ..Default::default()
        }
    }
}

impl Default for MvccConfig {
    fn default() -> Self {
        Self {
            watch_history_bytes: 16 << 20,
            watcher_queue_bytes: 1 << 20,
            compaction_batch: 1000,
            index_file: None,
            watch_threads: true,
        }
    }
}

/// What readers, the watch hub and the applier share.
pub(crate) struct Shared {
    /// The engine and the state read from it; replaced together.
    current: RwLock<(Arc<dyn Engine>, Arc<View>)>,
    /// Bytes that compaction has removed.
    bytes_removed: AtomicI64,
    /// How far it has got, for whoever must not wait for a step.
    compacted_through: AtomicI64,
}

impl Shared {
    fn note(&self, compaction: &Compaction) {
        self.bytes_removed.store(compaction.stored.bytes_removed, Ordering::Relaxed);
        self.compacted_through.store(compaction.stored.done_through, Ordering::Release);
    }

    fn view(&self) -> Arc<View> {
        self.current.read().1.clone()
    }

    fn engine(&self) -> Arc<dyn Engine> {
        self.current.read().0.clone()
    }
}

/// The state machine.
pub struct Mvcc {
    shared: Arc<Shared>,
    hub: Hub,
    config: MvccConfig,
    /// Held while entries are applied or the state is replaced.
    applier: Mutex<()>,
    compaction: Mutex<Compaction>,
    /// The state that the index file was last written for.
    saved_index: Mutex<StoredState>,
    snapshots: etcd_snapshot::Turns,
}

impl Mvcc {
    /// Opens the state kept in an engine: checks its format, loads the index.
    ///
    /// # Errors
    /// [`Error::Corruption`] where the state contradicts itself;
    /// [`Error::Storage`] where a newer version wrote it.
    pub fn open(engine: Arc<dyn Engine>, config: MvccConfig) -> Result<Arc<Self>> {
        let (view, compaction) = load(engine.as_ref(), &config)?;
        let shared = Arc::new(Shared {
            current: RwLock::new((engine, Arc::new(view))),
            bytes_removed: compaction.stored.bytes_removed.into(),
            compacted_through: compaction.stored.done_through.into(),
        });
        let history: Weak<Shared> = Arc::downgrade(&shared);
        let revision = shared.view().state.stored.revision;
        let hub = match config.watch_threads {
            true => Hub::new(config.hub(), revision, history)?,
            false => Hub::without_threads(config.hub(), revision, history),
        };
        Ok(Arc::new(Self {
            shared,
            hub,
            config,
            applier: Mutex::new(()),
            compaction: Mutex::new(compaction),
            saved_index: Mutex::default(),
            snapshots: etcd_snapshot::Turns::default(),
        }))
    }

    /// Replaces the whole state by the one in `engine`, as after receiving a
    /// snapshot. Watchers go on from where they are.
    pub fn install(&self, engine: Arc<dyn Engine>) -> Result<()> {
        let (view, loaded) = load(engine.as_ref(), &self.config)?;
        let (old_engine, old_view) = {
            let _applier = self.applier.lock();
            let mut compaction = self.compaction.lock();
            *compaction = loaded;
            self.shared.note(&compaction);
            let old = std::mem::replace(&mut *self.shared.current.write(), (engine, Arc::new(view)));
            self.hub.reset();
            old
        };
        // Closing an engine flushes it: outside of the locks, and not by a reader on an async worker.
        if Arc::strong_count(&old_view) > 1
            && let Err(error) = old_engine.flush()
        {
            tracing::debug!(%error, "failed to flush a replaced state");
        }
        Ok(())
    }

    /// The log's record of the last applied entry; empty before the first.
    pub fn position(&self) -> Bytes {
        self.shared.view().state.stored.position.clone()
    }

    /// Index of the last applied entry.
    pub fn applied_index(&self) -> u64 {
        self.shared.view().state.stored.applied_index
    }

    /// Makes everything applied durable; returns the applied index that is
    /// durable now. Blocks; not for an async worker.
    pub fn flush(&self) -> Result<u64> {
        let (engine, view) = self.shared.current.read().clone();
        engine.flush()?;
        Ok(view.state.stored.applied_index)
    }

    /// As [`Engine::check_writable`]. Blocks.
    ///
    /// # Errors
    /// Those that a write would meet.
    pub fn check_writable(&self) -> Result<()> {
        self.shared.engine().check_writable()
    }

    /// As a HashKV, of the kept history too: what members compare among themselves. Hashes are comparable at the
    /// same compacted revision, between all releases. Blocks.
    ///
    /// # Errors
    /// The revision is compacted or in the future; faults of the engine.
    pub fn hash_history(&self, revision: i64) -> Result<pb::HashKvResponse> {
        hash::hash_history(&self.shared.view(), revision)
    }

    /// Rewrites the index file, if there is to be one and much has changed
    /// since it was last written. Blocks for as long as writing all keys
    /// takes; applies and reads go on.
    pub fn save_index(&self) -> Result<()> {
        let Some(path) = &self.config.index_file else { return Ok(()) };
        let mut saved = self.saved_index.lock();
        let view = self.shared.view();
        let State { stored, index, .. } = &view.state;
        if index_file::worth_saving(&saved, stored, index.len(), self.bytes_in_use()) {
            index_file::save(path, index, stored.revision, view.snapshot.as_ref())?;
            saved.clone_from(stored);
        }
        Ok(())
    }

    /// Answers a read from the current state. Blocks on the engine.
    /// `LeaseTimeToLive` answers the stored time: whoever keeps time replaces it.
    ///
    /// # Errors
    /// Those of the read; and that the caller, if there is one, may not do it.
    pub fn read(&self, caller: Option<&Caller>, read: &Read) -> Result<ReadReply> {
        let view = self.shared.view();
        if let Some(permit) = Permit::new(&view.state.auth, caller, &view.state) {
            permit.read(read)?;
        }
        Ok(match read {
            Read::Range(request) => ReadReply::Range(read::range(&view, request)?),
            Read::Txn(request) => ReadReply::Txn(evaluate::read_txn((*view).clone(), request)?),
            Read::LeaseTimeToLive(request) => {
                ReadReply::LeaseTimeToLive(read::lease_time_to_live(&view, request))
            }
            Read::LeaseLeases(_) => ReadReply::LeaseLeases(read::lease_leases(&view)),
            Read::Hash(_) => ReadReply::Hash(hash::hash(&view)?),
            Read::HashKv(request) => ReadReply::HashKv(hash::hash_kv(&view, request)?),
            Read::Alarms => ReadReply::Alarms(read::alarms(&view)),
            Read::AuthStatus => ReadReply::AuthStatus(read::auth_status(&view)),
            Read::UserGet(request) => ReadReply::UserGet(read::user_get(&view, request)?),
            Read::UserList => ReadReply::UserList(read::user_list(&view)),
            Read::RoleGet(request) => ReadReply::RoleGet(read::role_get(&view, request)?),
            Read::RoleList => ReadReply::RoleList(read::role_list(&view)),
            Read::Credentials(user) => ReadReply::Credentials(view.state.auth.credentials(user)?),
            _ => return Err(crate::ApiError::NotCapable.into()),
        })
    }

    /// Whether a caller may do something in the current state.
    ///
    /// # Errors
    /// etcd's, as for the request itself.
    pub fn authorize(&self, caller: &Caller, access: Access<'_>) -> Result<()> {
        Ok(self.shared.view().state.auth.permit(caller, access)?)
    }

    /// Whether a caller may renew a lease in the current state.
    ///
    /// # Errors
    /// etcd's.
    pub fn authorize_renewal(&self, caller: Option<&Caller>, lease: i64) -> Result<()> {
        let state = &self.shared.view().state;
        match Permit::new(&state.auth, caller, state) {
            Some(permit) => Ok(permit.renew(lease)?),
            None => Ok(()),
        }
    }

    /// Answers a range in pieces of about `chunk_bytes`, from one state.
    ///
    /// # Errors
    /// As for a range.
    pub fn read_chunks(
        &self,
        caller: Option<&Caller>,
        request: &pb::RangeRequest,
        chunk_bytes: usize,
    ) -> Result<Box<dyn Iterator<Item = Result<pb::RangeResponse>> + Send>> {
        let view = self.shared.view();
        if let Some(caller) = caller {
            view.state.auth.permit(caller, Access::Read(&request.key, &request.range_end))?;
        }
        Ok(Box::new(Chunks::new((*view).clone(), request, chunk_bytes)?))
    }

    /// Answers a range that [`EncodedRange::serves`] as it is stored, in pieces of about `piece_bytes`. Blocks
    /// until the first is made; must be called within a tokio runtime, in which the others are.
    ///
    /// # Errors
    /// As for a range.
    pub fn read_encoded(
        &self,
        caller: Option<&Caller>,
        request: &pb::RangeRequest,
        piece_bytes: usize,
    ) -> Result<EncodedRange> {
        let view = self.shared.view();
        if let Some(caller) = caller {
            view.state.auth.permit(caller, Access::Read(&request.key, &request.range_end))?;
        }
        let revision = view.state.stored.revision;
        let mut pieces = Encoded::new((*view).clone(), request, piece_bytes)?;
        let first = pieces.next().transpose()?.unwrap_or_default();
        let others = (!pieces.done).then_some(pieces);
        Ok(EncodedRange::new(
            others.as_ref().map_or(first.len() as u64, |pieces| pieces.size),
            revision,
            first,
            others,
        ))
    }

    /// The revision and sub-revision of the version that a key has at `revision`;
    /// `None` where it does not exist then.
    ///
    /// # Errors
    /// The revision is compacted or in the future; faults of the engine.
    pub fn version_at(&self, key: &[u8], revision: i64) -> Result<Option<(i64, u32)>> {
        let view = self.shared.view();
        let revision = view.resolve_revision(revision)?;
        let picked = view.pick(&KeyRange::One(Bytes::copy_from_slice(key)), revision, 1)?;
        Ok(picked.keys.first().map(|(_, meta)| (meta.mod_revision, meta.sub)))
    }

    /// Starts a watch.
    pub fn watch(&self, spec: WatchSpec) -> Watcher {
        self.hub.watch(spec)
    }

    /// Does a piece of work for the watchers; false if there was none. Only where
    /// no threads do it.
    pub fn step_watches(&self) -> bool {
        self.hub.step()
    }

    /// Ends all watches, as when the store closes.
    pub fn close_watches(&self, reason: Error) {
        self.hub.close(reason);
    }

    /// Current revision.
    pub fn revision(&self) -> i64 {
        self.shared.view().state.stored.revision
    }

    /// Whether auth is on, the auth revision, and the current revision: what
    /// every request needs.
    pub fn vitals(&self) -> (bool, u64, i64) {
        let view = &self.shared.current.read().1;
        (view.state.auth.enabled(), view.state.auth.revision(), view.state.stored.revision)
    }

    /// Revision compacted at; -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.shared.view().state.stored.compact_revision
    }

    /// Bytes of keys, values and kept history. Members differ by how far their
    /// physical compaction has got.
    pub fn bytes_in_use(&self) -> i64 {
        self.shared.view().state.stored.bytes_written - self.shared.bytes_removed.load(Ordering::Relaxed)
    }

    /// etcd's `dbSizeInUse`: [`Mvcc::bytes_in_use`] and the row that names the format. Never 0: tools divide by it.
    pub fn db_size_in_use(&self) -> i64 {
        self.bytes_in_use() + (FORMAT_ROW.len() + size_of_val(&FORMAT)) as i64
    }

    /// Bytes the engine occupies.
    pub fn bytes_total(&self) -> i64 {
        self.shared.engine().size().total as i64
    }

    /// How many keys there are now.
    pub fn key_count(&self) -> usize {
        self.shared.view().state.index.len()
    }

    /// All leases, for a new keeper of time.
    pub fn leases(&self) -> Vec<StoredLease> {
        self.shared.view().state.leases.iter().map(|(_, lease)| lease.stored).collect()
    }

    /// A lease.
    pub fn lease(&self, id: i64) -> Option<StoredLease> {
        self.shared.view().state.leases.get(&id).map(|lease| lease.stored)
    }

    /// Alarms raised.
    pub fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.shared.view().state.stored.alarms.clone()
    }

    /// Attributes (name, client URLs) published by members.
    pub fn member_attributes(&self) -> BTreeMap<u64, pb::Member> {
        (*self.shared.view().state.members).clone()
    }

    /// Cluster version; empty until it is known.
    pub fn cluster_version(&self) -> String {
        self.shared.view().state.stored.cluster_version.clone()
    }

    /// A downgrade in progress.
    pub fn downgrade(&self) -> Option<pb::DowngradeInfo> {
        self.shared.view().state.stored.downgrade.clone()
    }

    /// Copies the state into `dir` (hard links); returns the position it holds.
    /// Waits for an apply under way, and holds the next one up for as long as
    /// the engine takes to link its files.
    pub fn checkpoint(&self, dir: &Path) -> Result<Bytes> {
        Ok(self.copy_to(dir)?.position)
    }

    /// A snapshot of the state as of now, as a stream; writers go on. Where others are under
    /// way it waits for its turn. Within a tokio runtime.
    ///
    /// # Errors
    /// As [`crate::Store::snapshot`]; [`Error::Storage`] where the disk has no room;
    /// [`TooManyRequests`](crate::NodeError::TooManyRequests) where others take too long.
    pub async fn save(self: &Arc<Self>, spec: SnapshotSpec) -> Result<SnapshotStream> {
        etcd_snapshot::stream(self.clone(), &self.snapshots, spec).await
    }

    fn copy_to(&self, dir: &Path) -> Result<StoredState> {
        let _applier = self.applier.lock();
        let (engine, view) = self.shared.current.read().clone();
        engine.checkpoint(dir)?;
        Ok(view.state.stored.clone())
    }

    /// Does one bounded step of the compaction in progress; true while more is
    /// to do. Call it from a background thread.
    pub fn compact_step(&self) -> Result<bool> {
        let mut compaction = self.compaction.lock();
        let (engine, view) = self.shared.current.read().clone();
        let target = view.state.stored.compact_revision;
        if compaction.stored.done_through >= target {
            return Ok(false);
        }
        // A snapshot of its own: the view's may be older than the last step.
        let more = compaction.step(
            engine.as_ref(),
            engine.snapshot().as_ref(),
            target,
            self.config.compaction_batch,
        )?;
        reach(Point::CompactionStep);
        self.shared.note(&compaction);
        drop(compaction);
        if !more {
            self.renew_view();
        }
        Ok(more)
    }

    /// Publishes the state again with a new engine snapshot, so that a store
    /// without writes does not keep what has been removed.
    fn renew_view(&self) {
        let _applier = self.applier.lock();
        let (engine, view) = self.shared.current.read().clone();
        let renewed = Arc::new(view.later(view.state.clone(), engine.snapshot()));
        self.shared.current.write().1 = renewed;
    }

    /// True once everything up to `revision` has been compacted physically.
    pub fn compacted_physically(&self, revision: i64) -> bool {
        self.shared.compacted_through.load(Ordering::Acquire) >= revision
    }

    /// Gives unused space back; blocks, others go on.
    pub fn reclaim(&self) -> Result<()> {
        self.shared.engine().reclaim()
    }
}

/// Reads the state of an engine, after checking that this version knows its
/// format; marks an empty one.
fn load(engine: &dyn Engine, config: &MvccConfig) -> Result<(View, Compaction)> {
    check_format(engine)?;
    let snapshot = engine.snapshot();
    let compaction = Compaction::load(snapshot.as_ref())?;
    let state = State::load(snapshot.as_ref(), &compaction.stored, config.index_file.as_deref())?;
    Ok((View::new(state, snapshot, config.watch_history_bytes / 2), compaction))
}

#[cfg(test)]
mod tests;
