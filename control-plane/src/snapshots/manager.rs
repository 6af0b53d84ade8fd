//! The snapshot manager: takes snapshots one at a time, verifies them and records them. K3s: `Snapshot` of
//! `pkg/etcd/snapshot.go`.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use skiff_backup::envelope::Compression;
use skiff_backup::{Error, Info, Kind, Moment, Notes, Progress, Repository, Result, Save};
use skiff_store::Store;
use tokio::sync::{MutexGuard, watch};

use super::config_secret::ConfigSecrets;
use super::file::SnapshotFile;
use super::index::{self, MAX_ENTRIES, SnapshotIndex};
use super::name::stem;
use super::retention::{is_full, prune_oldest, remove};
use super::s3_queue::S3Queue;
use super::storage::Backends;
use super::{Settings, disk_space, metrics, now};
use crate::bootstrap::token_hash;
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
    secrets: Arc<SharedSecrets>,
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
    pub(super) newest: watch::Sender<Option<Info>>,
    pub(super) s3_queue: S3Queue,
    /// Set if S3 will never receive a snapshot that the archive builds on.
    pub(super) gap: AtomicBool,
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
    /// A copy could not be verified, so older snapshots must not be pruned.
    pub(super) unread: bool,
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
        let own = settings.places.open().map_err(|problem| format!("snapshots: {problem}"))?;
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
        }))
    }

    /// This server's backends, with the current contents of its config Secret.
    pub(super) async fn backends(&self) -> Backends {
        self.own.clone().with_config_secret(self.settings.places.s3.as_ref(), &self.config_secrets).await
    }

    /// This server's snapshots, and why the bucket of its config Secret is not among their backends.
    pub async fn repository(&self) -> (Repository, Option<String>) {
        let backends = self.backends().await;
        (backends.all(), backends.bucket_error)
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
        let mut taken = SaveResult::default();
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
            notes: self.notes(now),
            since: None,
            compression: options.compression,
        };
        let saved = repository.save(self.store.as_ref(), &save, progress).await?;
        let mut damaged = None;
        for failure in saved.failed {
            taken.problems.push(format!("{}: {}", failure.location, failure.error));
        }
        for copy in saved.kept {
            let read = self.verify(options.places, &copy, progress).await;
            if let Err(error) = &read {
                taken.problems.push(format!("failed to verify {}: {error}", copy.location));
            }
            match read {
                Err(error @ Error::Damaged { .. }) => damaged = damaged.or(Some(error)),
                read => {
                    taken.unread |= read.is_err();
                    taken.copies.push(copy);
                }
            }
        }
        match damaged {
            Some(error) if taken.copies.is_empty() => Err(error),
            _ => Ok(taken),
        }
    }

    /// The metadata of a snapshot that starts now.
    fn notes(&self, now: i64) -> Notes {
        let mut notes = Notes::new(&self.node, now);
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
                    self.newest.send_replace(Some(kept.clone()));
                }
                let hash = token_hash(&self.secrets.current().server);
                let mut files: Vec<SnapshotFile> = taken
                    .copies
                    .iter()
                    .map(|copy| {
                        SnapshotFile::of(copy, &self.node)
                            .with_token(&hash)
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
        let begins = format!("{name}-{}", self.node);
        let mut gone = Vec::new();
        let mut problem = places.check_bucket().err();
        for place in places.places() {
            let keep = if Arc::ptr_eq(place, &places.folder) { keep } else { keep_in_bucket };
            if keep == 0 {
                continue;
            }
            match prune_oldest(place.as_ref(), keep, |info| self.is_called(info, &begins)).await {
                Ok(names) => gone.extend(names),
                Err(error) => {
                    problem.get_or_insert(error);
                }
            }
        }
        gone.sort();
        gone.dedup();
        if !gone.is_empty() {
            tracing::info!(snapshots = gone.join(","), "pruned old snapshots");
        }
        problem.map_or(Ok(gone), Err)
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
        let mut gone = Vec::new();
        for place in places.places() {
            let listed = place.list().await?;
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

    /// Reconciles the index with this server's backends. Returns the errors of backends that could not be
    /// listed.
    ///
    /// # Errors
    /// The datastore request failed.
    pub(super) async fn reconcile(
        &self,
        timeout: Option<Duration>,
    ) -> std::result::Result<Vec<String>, skiff_store::Error> {
        let started = Instant::now();
        let settled = self.settle(timeout).await;
        metrics::reconciled(started.elapsed(), settled.as_ref().is_ok_and(Vec::is_empty));
        settled
    }

    async fn settle(
        &self,
        timeout: Option<Duration>,
    ) -> std::result::Result<Vec<String>, skiff_store::Error> {
        let backends = self.backends().await;
        let mut problems = Vec::from_iter(backends.bucket_error.clone());
        let mut newest = 0;
        // Read the index first, so that concurrent additions are kept.
        let index = SnapshotIndex::read(&self.records).await?;
        let servers = announced(&self.records).await?;
        // No other server would delete the entries of a removed server.
        let is_removed = |file: &SnapshotFile| {
            !file.is_in_bucket() && servers.contains(&self.node) && !servers.contains(file.storage())
        };
        for place in backends.places() {
            let listing = place.list();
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
            let own = listed.iter().rev().find(|info| is_full(info) && info.node == self.node);
            if let Some(own) = own.filter(|own| own.created > newest) {
                newest = own.created;
                metrics::newest(own.created, own.size);
            }
            let whole = listed.iter().rev().filter(|info| is_full(info)).take(MAX_ENTRIES);
            let found = whole.map(|info| SnapshotFile::of(info, &self.node).with_s3(backends.s3.as_ref()));
            let is_shared =
                |file: &SnapshotFile| index.files().any(|other| other.supersedes(file) && !is_removed(other));
            let found = found.filter(|file| !is_shared(file)).collect();
            let here = place.location("");
            index.settle(found, |file| self.is_of(file, &here) || is_removed(file)).await?;
        }
        Ok(problems)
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
        let problems = self.reconcile(Some(LIST_TIMEOUT)).await?;
        let index = SnapshotIndex::read(&self.records).await?;
        let mut files: Vec<SnapshotFile> = index.files().cloned().map(SnapshotFile::shown).collect();
        files.sort_by(|a, b| {
            let key =
                |file: &SnapshotFile| (file.status.creation_time.clone(), file.spec.snapshot_name.clone());
            key(a).cmp(&key(b))
        });
        Ok((files, problems))
    }
}
