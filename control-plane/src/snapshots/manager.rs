//! The snapshot manager: takes snapshots one at a time, verifies them and records them. K3s: `Snapshot` of
//! `pkg/etcd/snapshot.go`.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skiff_backup::envelope::Compression;
use skiff_backup::place::Backend;
use skiff_backup::{Entry, Error, Info, Kind, Moment, Notes, Origin, Progress, Repository, Result, Save};
use skiff_store::Store;
use tokio::sync::{MutexGuard, watch};

use super::config_secret::ConfigSecrets;
use super::file::{SnapshotFile, chain_ends};
use super::index::{self, MAX_ENTRIES, SnapshotIndex};
use super::name::stem;
use super::ownership::Ownership;
use super::retention::{Prunable, is_full, remove};
use super::s3_queue::S3Queue;
use super::share::ShareMonitor;
use super::storage::Backends;
use super::{Settings, archive, disk_space, metrics, now};
use crate::layout::Layout;
use crate::records::Records;
use crate::supervisor::announced;
use crate::token::SharedSecrets;

/// The maximum number of queued snapshots; more are refused.
const MAX_WAITING: usize = 4;
/// The timeout for listing a bucket while a client waits.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Takes, lists and deletes snapshots.
pub struct SnapshotManager {
    pub(super) store: Arc<dyn Store>,
    pub(super) records: Records,
    pub(super) secrets: Arc<SharedSecrets>,
    pub(super) node: String,
    pub(super) settings: Settings,
    /// Without the bucket of a config Secret; see [`SnapshotManager::backends`].
    pub(super) own: Backends,
    pub(super) config_secrets: ConfigSecrets,
    turn: tokio::sync::Mutex<()>,
    waiting: AtomicUsize,
    /// The timestamp in the latest snapshot's name.
    last_second: Mutex<i64>,
    /// The latest local scheduled snapshot that this process took.
    pub(super) newest: watch::Sender<Option<Entry>>,
    pub(super) s3_queue: S3Queue,
    /// Set if S3 will never receive a snapshot that the archive builds on.
    pub(super) gap: AtomicBool,
    /// The full snapshot of the latest chain that was found incomplete in S3.
    pub(super) broken_chain: Mutex<Option<String>>,
    pub(super) ownership: Ownership,
    pub(super) share: ShareMonitor,
}

/// A snapshot to take.
pub(super) struct SaveOptions<'a> {
    /// Its name prefix.
    pub(super) name: &'a str,
    pub(super) kind: Kind,
    pub(super) places: &'a Backends,
    pub(super) compression: Compression,
}

/// The outcome of a snapshot.
#[derive(Debug, Default)]
pub(super) struct SaveResult {
    /// Each copy; at least one.
    pub(super) copies: Vec<Info>,
    /// Why a backend has no copy.
    pub(super) problems: Vec<String>,
    pub(super) origin: Option<Origin>,
    /// The locations of the copies that were read back. Only they displace older snapshots that were.
    pub(super) verified: Vec<String>,
    /// Why the bucket denied reading back its copy of a verified file, as it does for a key that may only write.
    pub(super) denied: Option<String>,
    /// The bucket has another file of this name: another cluster may have the same node name and schedule.
    pub(super) is_name_taken: bool,
}

/// What a reconcile found.
pub(super) struct Reconciled {
    /// The errors of backends that could not be listed.
    pub(super) problems: Vec<String>,
    /// See [`chain_ends`].
    ends: BTreeMap<String, i64>,
}

/// Decrements the queue length on drop.
struct Waiter<'a>(&'a AtomicUsize);

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl SnapshotManager {
    /// A manager for snapshots of this store, taken as this node.
    ///
    /// # Errors
    /// The configuration is invalid, or a key file is unreadable.
    pub fn new(
        store: Arc<dyn Store>,
        records: Records,
        secrets: Arc<SharedSecrets>,
        node: &str,
        settings: Settings,
    ) -> std::result::Result<Arc<SnapshotManager>, String> {
        Self::with_layout(store, records, secrets, node, settings, None)
    }

    /// As [`SnapshotManager::new`]. With a server directory to record its mount in, a vanished share is detected.
    ///
    /// # Errors
    /// The same.
    pub fn with_layout(
        store: Arc<dyn Store>,
        records: Records,
        secrets: Arc<SharedSecrets>,
        node: &str,
        settings: Settings,
        layout: Option<&Layout>,
    ) -> std::result::Result<Arc<SnapshotManager>, String> {
        let mut own = settings.places.open().map_err(|problem| format!("snapshots: {problem}"))?;
        let share = layout.and_then(|layout| settings.places.share(layout));
        if let Some(share) = &share {
            own.folder = Arc::new(share.clone());
        }
        metrics::begin();
        Ok(Arc::new(SnapshotManager {
            store,
            records,
            secrets,
            node: node.to_owned(),
            settings,
            own,
            config_secrets: ConfigSecrets::default(),
            turn: tokio::sync::Mutex::new(()),
            waiting: AtomicUsize::new(0),
            last_second: Mutex::new(0),
            newest: watch::Sender::new(None),
            s3_queue: S3Queue::default(),
            gap: AtomicBool::new(false),
            broken_chain: Mutex::default(),
            ownership: Ownership::default(),
            share: ShareMonitor::new(share),
        }))
    }

    /// This server's backends, with the current contents of its config Secret.
    pub(super) async fn backends(&self) -> Backends {
        self.own.clone().with_config_secret(self.settings.places.s3.as_ref(), &self.config_secrets).await
    }

    /// This server's snapshots, and why the bucket of its config Secret is not among their backends.
    pub async fn repository(&self) -> (Repository, Option<String>) {
        let backends = self.backends().await;
        match self.cluster().await {
            Ok(cluster) => (backends.all().with_cluster(cluster.as_deref()), backends.bucket_error),
            Err(error) => {
                (Repository::new(Vec::new()), Some(format!("failed to read the cluster ID: {error}")))
            }
        }
    }

    /// How many snapshots to retain in this server's bucket; 0 for all.
    pub(super) fn s3_retention(&self, backends: &Backends) -> usize {
        backends.secret_retention.or(self.settings.places.s3.as_ref().map(|s3| s3.retention)).unwrap_or(0)
    }

    /// Takes a snapshot, verifies it and adds it to the index.
    ///
    /// # Errors
    /// [`Error::Refused`] if it cannot be taken now; the store's error; or the first backend's if all failed.
    pub(super) async fn save(
        &self,
        options: &SaveOptions<'_>,
        progress: &dyn Progress,
    ) -> Result<SaveResult> {
        self.check_member()?;
        let _turn = self.turn(progress).await?;
        let (now, second) = self.stamp();
        let name = format!("{}-{}-{second}", options.name, self.node);
        let started = Instant::now();
        let taken = self.take(options, &name, now, progress).await;
        let good = taken.as_ref().is_ok_and(|taken| taken.problems.is_empty());
        metrics::saved(started.elapsed(), good);
        self.record(options, &name, now, &taken).await;
        taken
    }

    /// Refuses on a learner, which may be far behind.
    pub(super) fn check_member(&self) -> Result<()> {
        match self.store.vitals().is_learner {
            false => Ok(()),
            true => Err(Error::Refused(
                "this server is still joining and may lack data: take the snapshot on another server, or wait until \
                 this one is a voting member (skiff status)"
                    .to_owned(),
            )),
        }
    }

    async fn turn(&self, progress: &dyn Progress) -> Result<MutexGuard<'_, ()>> {
        if let Ok(turn) = self.turn.try_lock() {
            return Ok(turn);
        }
        let before = self.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiter = Waiter(&self.waiting);
        if before >= MAX_WAITING {
            return Err(Error::Refused(format!(
                "a snapshot is in progress and {MAX_WAITING} more are queued: try again later"
            )));
        }
        progress.at("wait", 0, 0);
        Ok(self.turn.lock().await)
    }

    /// The time in milliseconds, and a timestamp in seconds that is unique within this process.
    pub(super) fn stamp(&self) -> (i64, i64) {
        let now = now();
        let mut last = self.last_second.lock();
        *last = (*last + 1).max(now / 1000);
        (now, *last)
    }

    async fn take(
        &self,
        options: &SaveOptions<'_>,
        name: &str,
        now: i64,
        progress: &dyn Progress,
    ) -> Result<SaveResult> {
        let mut taken = SaveResult { origin: self.origin().await?, ..SaveResult::default() };
        taken.problems.extend(options.places.bucket_error.clone());
        let mut repository = options.places.all();
        if let Err(problem) = self.check_disk_space(options).await {
            let Some(bucket) = &options.places.bucket else { return Err(problem) };
            repository = options.places.only(bucket);
            taken.problems.push(problem.to_string());
        }
        let save = Save {
            name: name.to_owned(),
            kind: options.kind,
            notes: self.notes(now, taken.origin.clone()),
            since: None,
            compression: options.compression,
        };
        let saved = repository.save(self.store.as_ref(), &save, progress).await?;
        let mut damaged = None;
        for failure in saved.failed {
            taken.is_name_taken |=
                matches!(failure.error, Error::Refused(_)) && !failure.location.starts_with("file:");
            taken.problems.push(format!("{}: {}", failure.location, failure.error));
        }
        for copy in saved.kept {
            let read = self.verify(options.places, &copy, progress).await;
            match &read {
                Ok(()) => taken.verified.push(copy.location.clone()),
                Err(error) if error.is_denied() && !taken.verified.is_empty() => {
                    let warning = format!("{} was uploaded, but cannot be read back: {error}", copy.location);
                    tracing::warn!("{warning}");
                    taken.denied = Some(warning);
                }
                Err(error) => taken.problems.push(format!("failed to verify {}: {error}", copy.location)),
            }
            match read {
                Err(error @ Error::Damaged { .. }) => damaged = damaged.or(Some(error)),
                _ => taken.copies.push(copy),
            }
        }
        match damaged {
            Some(error) if taken.copies.is_empty() => Err(error),
            _ => Ok(taken),
        }
    }

    /// The metadata of a snapshot that starts now.
    fn notes(&self, now: i64, origin: Option<Origin>) -> Notes {
        let mut notes = Notes::new(&self.node, now);
        notes.origin = origin;
        notes.moments = vec![Moment { revision: self.store.vitals().revision, at: now }];
        notes
    }

    /// Verifies a copy by reading all of it. A corrupt copy is deleted, or retention would prune a good one
    /// instead.
    pub(super) async fn verify(&self, places: &Backends, copy: &Info, progress: &dyn Progress) -> Result<()> {
        let Some(place) = places.place_of(copy) else { return Ok(()) };
        let read = places.only(place).verify(&copy.name, progress).await;
        if let Err(Error::Damaged { .. }) = &read
            && let Err(error) = place.delete(&copy.name).await
        {
            tracing::warn!(%error, location = copy.location, "failed to delete a corrupt snapshot");
        }
        read.map(drop)
    }

    /// Estimates the size from the last snapshot, or from the data in use.
    async fn check_disk_space(&self, options: &SaveOptions<'_>) -> Result<()> {
        let listed = options.places.folder.list().await.unwrap_or_default();
        let like = |info: &&Info| is_full(info) && info.compression == options.compression;
        let last = listed.iter().rev().find(like).map_or(0, |info| info.size);
        let used = match options.compression {
            Compression::None => u64::try_from(self.store.status().db_size_in_use).unwrap_or(0),
            _ => 0,
        };
        disk_space::check(&options.places.dir, last.max(used))
    }

    /// Updates the index, the log and the metrics. A failure here does not fail the snapshot.
    async fn record(&self, options: &SaveOptions<'_>, name: &str, now: i64, taken: &Result<SaveResult>) {
        let failed = |why: &str| SnapshotFile::failed(&self.node, name, options.kind, now, why);
        let told = match taken {
            Ok(taken) => {
                for copy in &taken.copies {
                    tracing::info!(
                        location = copy.location,
                        revision = copy.revision,
                        size = copy.size,
                        "saved a snapshot"
                    );
                    metrics::newest(copy.created, copy.size);
                }
                let kept =
                    taken.copies.iter().find(|copy| self.own.folder.location(&copy.name) == copy.location);
                if let Some(kept) = kept.filter(|_| options.kind == Kind::Scheduled) {
                    let mut entry = Entry::from(kept.clone());
                    entry.origin.clone_from(&taken.origin);
                    self.newest.send_replace(Some(entry));
                }
                let mut files: Vec<SnapshotFile> = taken
                    .copies
                    .iter()
                    .map(|copy| {
                        SnapshotFile::of(copy, &self.node)
                            .with_origin(taken.origin.as_ref(), None)
                            .with_unverified(!taken.verified.contains(&copy.location))
                            .with_s3(options.places.s3.as_ref())
                    })
                    .collect();
                match taken.problems.is_empty() {
                    true => self.clear_failure().await,
                    false => files.push(failed(&taken.problems.join("; "))),
                }
                index::add(&self.records, &files).await
            }
            // A refusal is not a failure.
            Err(Error::Refused(_)) if options.kind == Kind::OnDemand => Ok(()),
            Err(error) => index::add(&self.records, &[failed(&error.to_string())]).await,
        };
        if let Err(error) = told {
            tracing::warn!(%error, "failed to record the snapshot's status");
        }
    }

    /// Deletes the entry of the last failure, if there is one.
    async fn clear_failure(&self) {
        let entry = SnapshotFile::failed(&self.node, "", Kind::Scheduled, 0, "");
        let there = match SnapshotIndex::read(&self.records).await {
            Ok(index) => index.files().any(|file| file.metadata.name == entry.metadata.name),
            Err(_) => false,
        };
        if there && let Err(error) = index::forget(&self.records, &entry).await {
            tracing::debug!(%error, "failed to delete the record of a failed snapshot");
        }
    }

    /// Deletes the oldest snapshots with this name prefix in each backend, down to its retention; 0 keeps
    /// all. Returns the deleted names.
    ///
    /// # Errors
    /// The first backend's error; the other backends were still pruned.
    pub(super) async fn prune(
        &self,
        places: &Backends,
        name: &str,
        keep: usize,
        keep_in_bucket: usize,
    ) -> Result<Vec<String>> {
        let mut gone = Vec::new();
        let mut problem = places.check_bucket().err();
        for place in places.places() {
            let keep = if Arc::ptr_eq(place, &places.folder) { keep } else { keep_in_bucket };
            match self.prune_place(places, place, name, keep, |_| true).await {
                Ok(names) => gone.extend(names),
                Err(error) => {
                    problem.get_or_insert(error);
                }
            }
        }
        gone.sort();
        gone.dedup();
        problem.map_or(Ok(gone), Err)
    }

    /// As [`SnapshotManager::prune`], among the `chosen` snapshots of one backend.
    pub(super) async fn prune_place(
        &self,
        places: &Backends,
        place: &Arc<dyn Backend>,
        name: &str,
        keep: usize,
        chosen: impl Fn(&Info) -> bool,
    ) -> Result<Vec<String>> {
        let Some(own) = self.origin().await?.filter(|_| keep > 0) else { return Ok(Vec::new()) };
        let begins = format!("{name}-{}", self.node);
        let chosen = |info: &Info| self.is_called(info, &begins) && chosen(info);
        let listed = self.identified(places, place, chosen).await?;
        let prunable = Prunable::new(&listed, &own, now());
        let surplus = prunable.surplus(keep, chosen);
        prunable.delete(place.as_ref(), &surplus).await?;
        if !surplus.is_empty() {
            tracing::info!(
                snapshots = surplus.join(","),
                location = place.location(""),
                "pruned old snapshots"
            );
        }
        Ok(surplus)
    }

    /// Whether a snapshot is this node's and is named by this prefix and a timestamp. Another node's name may
    /// start with this node's, and a file with another extension is the user's, such as a checksum or a copy.
    fn is_called(&self, info: &Info, begins: &str) -> bool {
        // K3s's snapshots do not record the node.
        stem(&info.name) == Some(begins) && (info.node.is_empty() || info.node == self.node)
    }

    /// Deletes snapshots and their increments in all backends. Returns the names of those that existed.
    ///
    /// # Errors
    /// A backend failed; some may have been deleted.
    pub(super) async fn delete(&self, places: &Backends, names: &[String]) -> Result<Vec<String>> {
        // Or the snapshot would seem deleted while the bucket still has it.
        places.check_bucket()?;
        let mut seen: Vec<(String, Option<String>)> = Vec::new();
        let mut gone = Vec::new();
        for place in places.places() {
            let mut entries = place.entries().await?;
            // Another cluster's file that only shares its name with a deleted one is no copy of it.
            entries.retain(|entry| {
                let is_namesake = |(name, of): &(String, Option<String>)| {
                    *name == entry.info.name && entry.is_foreign(of.as_deref())
                };
                !seen.iter().any(is_namesake)
            });
            let named = entries.iter().filter(|entry| names.contains(&entry.info.name));
            seen.extend(named.map(|entry| (entry.info.name.clone(), entry.cluster().map(str::to_owned))));
            let listed: Vec<Info> = entries.into_iter().map(|entry| entry.info).collect();
            let here: Vec<String> =
                names.iter().filter(|name| listed.iter().any(|info| info.name == **name)).cloned().collect();
            remove(place.as_ref(), &listed, &here).await?;
            gone.extend(here);
        }
        gone.sort();
        gone.dedup();
        if !gone.is_empty() {
            tracing::info!(snapshots = gone.join(","), "deleted snapshots on request");
        }
        Ok(gone)
    }

    /// Drops the entries of snapshots that were deleted from a request's bucket, which no reconcile may list.
    pub(super) async fn forget_deleted(&self, places: &Backends, names: &[String]) -> Result<()> {
        let Some(bucket) = &places.bucket else { return Ok(()) };
        let mut locations = Vec::new();
        for name in names {
            // A prune may have deleted only the local copy.
            if bucket.find(name).await?.is_none() {
                locations.push(bucket.location(name));
            }
        }
        let index = SnapshotIndex::read(&self.records).await?;
        index.settle(Vec::new(), |file| locations.contains(&file.spec.location)).await?;
        Ok(())
    }

    /// Reconciles the index with this server's backends.
    ///
    /// # Errors
    /// The datastore request failed.
    pub(super) async fn reconcile(
        &self,
        timeout: Option<Duration>,
    ) -> std::result::Result<Reconciled, skiff_store::Error> {
        let started = Instant::now();
        let settled = self.settle(timeout).await;
        metrics::reconciled(started.elapsed(), settled.as_ref().is_ok_and(|found| found.problems.is_empty()));
        settled
    }

    async fn settle(&self, timeout: Option<Duration>) -> std::result::Result<Reconciled, skiff_store::Error> {
        let backends = self.backends().await;
        let mut problems = Vec::from_iter(backends.bucket_error.clone());
        let (mut newest, mut ends) = (0, BTreeMap::new());
        let cluster = self.cluster().await?;
        let cluster = cluster.as_deref();
        // Read the index first, so that concurrent additions are kept.
        let index = SnapshotIndex::read(&self.records).await?;
        let servers = announced(&self.records).await?;
        // No other server would delete the entries of a removed server.
        let is_removed = |file: &SnapshotFile| {
            !file.is_in_bucket() && servers.contains(&self.node) && !servers.contains(file.storage())
        };
        for place in backends.places() {
            let listing = self.entries(place.as_ref());
            let listed = match timeout {
                Some(timeout) => tokio::time::timeout(timeout, listing).await.unwrap_or_else(|_| {
                    Err(Error::Place {
                        place: place.location(""),
                        what: format!("no answer within {} s", timeout.as_secs()),
                    })
                }),
                None => listing.await,
            };
            let listed = match listed {
                Ok(listed) => listed,
                Err(error) => {
                    problems.push(error.to_string());
                    continue;
                }
            };
            let here = place.location("");
            self.report_foreign(&here, &listed, cluster);
            ends.extend(chain_ends(&listed));
            let own = listed
                .iter()
                .filter(|entry| !entry.is_foreign(cluster))
                .map(|entry| &entry.info)
                .rfind(|info| is_full(info) && info.node == self.node);
            if let Some(own) = own.filter(|own| own.created > newest) {
                newest = own.created;
                metrics::newest(own.created, own.size);
            }
            let mut whole: Vec<_> =
                listed.iter().rev().filter(|entry| !archive::may_be_increment(entry)).collect();
            // Other clusters' snapshots must not displace this one's.
            whole.sort_by_key(|entry| entry.is_foreign(cluster));
            let found = whole.into_iter().take(MAX_ENTRIES).map(|entry| {
                SnapshotFile::of(&entry.info, &self.node)
                    .with_origin(entry.origin.as_ref(), cluster)
                    .with_s3(backends.s3.as_ref())
            });
            let is_shared =
                |file: &SnapshotFile| index.files().any(|other| other.supersedes(file) && !is_removed(other));
            let found = found.filter(|file| !is_shared(file)).collect();
            index.settle(found, |file| self.is_of(file, &here) || is_removed(file)).await?;
        }
        Ok(Reconciled { problems, ends })
    }

    /// Whether an entry belongs to the backend at this URL, or to a file of this node in another directory
    /// that no longer exists.
    fn is_of(&self, file: &SnapshotFile, here: &str) -> bool {
        let location = &file.spec.location;
        if location.is_empty() {
            return false;
        }
        let gone = || {
            file.storage() == self.node
                && location.strip_prefix("file://").is_some_and(|path| !Path::new(path).exists())
        };
        let same_storage = file.is_in_bucket() || file.storage() == self.node;
        let is_here = location.strip_prefix(here).is_some_and(|name| !name.contains('/'));
        same_storage && is_here || here.starts_with("file:") && gone()
    }

    /// The snapshots of all servers, oldest first, and the errors of backends that could not be listed.
    ///
    /// # Errors
    /// The datastore request failed.
    pub(super) async fn list(
        &self,
    ) -> std::result::Result<(Vec<SnapshotFile>, Vec<String>), skiff_store::Error> {
        let Reconciled { problems, ends } = self.reconcile(Some(LIST_TIMEOUT)).await?;
        let index = SnapshotIndex::read(&self.records).await?;
        let mut files: Vec<SnapshotFile> = index.files().cloned().map(|file| file.shown(&ends)).collect();
        files.sort_by(|a, b| {
            let key =
                |file: &SnapshotFile| (file.status.creation_time.clone(), file.spec.snapshot_name.clone());
            key(a).cmp(&key(b))
        });
        Ok((files, problems))
    }
}
