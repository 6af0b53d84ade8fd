//! Continuous archiving: incremental snapshots on top of a full one, for point-in-time restore. K3s has no
//! counterpart.
//!
//! An increment is taken in each interval with changes. Recent increments are periodically merged into one,
//! to limit their number. A scheduled full snapshot becomes the new base. If there is no base, at startup or
//! after compaction overtook the archive, a full snapshot is taken.

use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_backup::place::Backend;
use skiff_backup::{Entry, Error, Info, Kind, Moment, Notes, Origin, Result, Save, Silent};
use skiff_health::Check;
use skiff_store::{ApiError, Error as StoreError};
use tokio::time::Instant;

use super::manager::SaveOptions;
use super::retention::{Prunable, is_full, remove};
use super::s3_queue::S3Task;
use super::{SnapshotManager, metrics, now};

/// The name prefix of archives.
const NAME: &str = "archive";
/// The number of increments that are merged into one.
const MERGE_THRESHOLD: usize = 12;
/// The maximum number of increments on one full snapshot.
const MAX_CHAIN_LENGTH: usize = 1000;
/// How often the revision is sampled per interval, but at most once a second.
const SAMPLES_PER_INTERVAL: u32 = 5;
/// The maximum number of samples per increment; above it, every other one is dropped.
const MAX_MOMENTS: usize = 4096;

/// A snapshot that increments can build on.
#[derive(Clone)]
struct Link {
    name: String,
    revision: i64,
}

impl Link {
    fn of(info: &Info) -> Link {
        Link { name: info.name.clone(), revision: info.revision }
    }
}

/// What has been archived since a full snapshot.
struct Chain {
    whole: Link,
    /// The parent of the next merged increment.
    base: Link,
    /// The unmerged increments since `base`.
    short: Vec<Link>,
    /// The total number of increments.
    length: usize,
}

impl Chain {
    fn new(whole: Link) -> Chain {
        Chain { base: whole.clone(), whole, short: Vec::new(), length: 0 }
    }

    fn last(&self) -> &Link {
        self.short.last().unwrap_or(&self.base)
    }
}

/// The archive of a running server.
pub(super) struct Archive<'a> {
    manager: &'a SnapshotManager,
    interval: Duration,
    chain: Option<Chain>,
    /// The origin of the chain's files. Another epoch or token starts a new chain.
    origin: Option<Origin>,
    /// Revisions and when they were sampled, from the chain's base on.
    moments: Vec<Moment>,
    /// When the oldest unarchived change was seen.
    waiting: Option<Instant>,
    moved: bool,
}

impl<'a> Archive<'a> {
    pub(super) fn new(manager: &'a SnapshotManager, interval: Duration) -> Archive<'a> {
        Archive {
            manager,
            interval,
            chain: None,
            origin: None,
            moments: Vec::new(),
            waiting: None,
            moved: false,
        }
    }

    /// Archives what changes until something fails.
    pub(super) async fn run(&mut self, check: &Check) -> Error {
        self.moved = false;
        loop {
            if let Err(error) = self.step().await {
                return error;
            }
            self.moved = true;
            check.pass();
            self.watch_for(self.interval).await;
        }
    }

    /// Whether the last [`Archive::run`] made progress.
    pub(super) fn has_moved(&self) -> bool {
        self.moved
    }

    /// Waits, sampling the revision in the meantime.
    pub(super) async fn watch_for(&mut self, time: Duration) {
        let end = Instant::now() + time;
        let pause = (self.interval / SAMPLES_PER_INTERVAL).max(Duration::from_secs(1));
        loop {
            self.sample();
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return;
            }
            tokio::time::sleep(left.min(pause)).await;
        }
    }

    fn sample(&mut self) {
        let revision = self.manager.store.vitals().revision;
        let known = self.moments.last().map_or(0, |moment| moment.revision);
        if revision > known {
            let at = now();
            self.moments.push(Moment { revision, at });
            if self.moments.len() > MAX_MOMENTS {
                let mut odd = false;
                self.moments.retain(|_| {
                    odd = !odd;
                    odd
                });
            }
        }
        let archived = self.chain.as_ref().map_or(0, |chain| chain.last().revision);
        self.waiting = match revision > archived {
            true => self.waiting.or_else(|| Some(Instant::now())),
            false => None,
        };
        metrics::lag(self.waiting.map_or(Duration::ZERO, |since| since.elapsed()));
    }

    pub(super) async fn step(&mut self) -> Result<()> {
        self.manager.check_member()?;
        self.sample();
        let Some(chain) = &self.chain else { return self.begin().await };
        let is_broken = self.manager.broken_chain.lock().as_ref() == Some(&chain.whole.name);
        if self.manager.gap.swap(false, Ordering::Relaxed) || is_broken {
            tracing::info!("changes are archived on top of a new snapshot: some are missing from the bucket");
            return self.begin().await;
        }
        if self.manager.store.vitals().revision <= chain.last().revision {
            return Ok(());
        }
        if self.manager.origin().await? != self.origin {
            tracing::info!(
                "changes are archived on top of a new snapshot: the epoch or the token has changed"
            );
            return self.begin().await;
        }
        let (whole, parent) = (chain.whole.name.clone(), chain.last().clone());
        for name in [&whole, &parent.name] {
            if self.manager.own.folder.find(name).await?.is_none() {
                tracing::info!(
                    snapshot = name,
                    "changes are archived on top of a new snapshot: the previous one was deleted"
                );
                return self.begin().await;
            }
        }
        match self.increment(&parent).await {
            Ok(link) => {
                let Some(chain) = &mut self.chain else { return Ok(()) };
                chain.short.push(link);
                chain.length += 1;
            }
            Err(error) if is_compacted(&error) => {
                tracing::info!("history was compacted before it was archived; taking a full snapshot");
                return self.begin().await;
            }
            Err(error) => return Err(error),
        }
        self.waiting = None;
        self.shorten().await?;
        self.take_over().await
    }

    /// Saves the changes since `parent` locally, and queues the upload.
    async fn increment(&self, parent: &Link) -> Result<Link> {
        let manager = self.manager;
        let (now, second) = manager.stamp();
        let mut notes = Notes::new(&manager.node, now);
        notes.origin.clone_from(&self.origin);
        notes.parent = Some(parent.name.clone());
        notes.moments =
            self.moments.iter().filter(|moment| moment.revision > parent.revision).copied().collect();
        let save = Save {
            name: format!("{NAME}-{}-{second}", manager.node),
            kind: Kind::Archive,
            notes,
            since: Some(parent.revision),
            compression: manager.settings.places.compression,
        };
        let folder = manager.own.only(&manager.own.folder);
        let saved = folder.save(manager.store.as_ref(), &save, &Silent).await?;
        let Some(info) = saved.kept.first() else {
            return Err(Error::Refused(
                "failed to write an incremental snapshot to the snapshot directory".to_owned(),
            ));
        };
        manager.verify(&manager.own, info, &Silent).await?;
        self.upload(&info.name);
        Ok(Link::of(info))
    }

    fn upload(&self, name: &str) {
        if self.manager.settings.places.s3.is_some() {
            self.manager.s3_queue.push(S3Task::Upload(name.to_owned()));
        }
    }

    /// Merges the recent increments once there are enough.
    async fn shorten(&mut self) -> Result<()> {
        let Some(chain) = self.chain.as_ref().filter(|chain| chain.short.len() >= MERGE_THRESHOLD) else {
            return Ok(());
        };
        let long = match self.increment(&chain.base).await {
            Ok(long) => Some(long),
            // Keep the increments unmerged.
            Err(error) if is_compacted(&error) => None,
            Err(error) => return Err(error),
        };
        let Some(chain) = &mut self.chain else { return Ok(()) };
        let short = std::mem::take(&mut chain.short);
        let Some(long) = long else {
            chain.base = short.into_iter().last().unwrap_or_else(|| chain.base.clone());
            return Ok(());
        };
        chain.length -= short.len() - 1;
        chain.base = long;
        let names: Vec<String> = short.into_iter().map(|link| link.name).collect();
        if self.manager.settings.places.s3.is_some() {
            self.manager.s3_queue.replace(names.clone(), chain.base.name.clone());
        }
        remove(self.manager.own.folder.as_ref(), &[], &names).await?;
        // Keep the samples that a newer full snapshot would need as the base.
        let whole = self.manager.newest.borrow().as_ref().map_or(i64::MAX, |entry| entry.info.revision);
        let base = chain.base.revision.min(whole.max(chain.whole.revision));
        self.moments.retain(|moment| moment.revision >= base);
        Ok(())
    }

    /// Rebases on a newer full snapshot, once the increments have reached it.
    async fn take_over(&mut self) -> Result<()> {
        let Some(chain) = &self.chain else { return Ok(()) };
        let newest = self
            .manager
            .newest
            .borrow()
            .as_ref()
            .filter(|entry| entry.origin == self.origin)
            .map(|entry| Link::of(&entry.info));
        let reached =
            |whole: &Link| whole.revision > chain.whole.revision && whole.revision <= chain.last().revision;
        match newest.filter(reached) {
            Some(whole) => self.chain = Some(Chain::new(whole)),
            None if chain.length >= MAX_CHAIN_LENGTH => return self.begin().await,
            None => {}
        }
        Ok(())
    }

    /// Starts a new chain with a full snapshot.
    async fn begin(&mut self) -> Result<()> {
        let manager = self.manager;
        let compression = manager.settings.places.compression;
        let folder = manager.own.without_bucket();
        let options = SaveOptions { name: NAME, kind: Kind::Archive, places: &folder, compression };
        let taken = manager.save(&options, &Silent).await?;
        let Some(whole) = taken.copies.first() else {
            return Err(Error::Refused(taken.problems.join("; ")));
        };
        self.upload(&whole.name);
        self.chain = Some(Chain::new(Link::of(whole)));
        self.moments.clear();
        self.waiting = None;
        self.origin.clone_from(&taken.origin);
        let Some(own) = taken.origin.as_ref().filter(|_| !taken.verified.is_empty()) else { return Ok(()) };
        let backends = manager.backends().await;
        let kept = [manager.settings.retention, manager.s3_retention(&backends)];
        for (place, keep) in backends.places().zip(kept) {
            let prune = async {
                let is_base = |info: &Info| info.kind == Kind::Archive && info.node == manager.node;
                let listed = manager.identified(&backends, place, is_base).await?;
                let prunable = Prunable::new(&listed, own, now());
                prunable.delete(place.as_ref(), &prunable.surplus_archives(keep, &manager.node)).await
            };
            if let Err(error) = prune.await {
                tracing::warn!(%error, "failed to delete old archives; retrying with the next one");
            }
        }
        Ok(())
    }
}

/// Checks that a bucket still has what an uploaded increment builds on: a lifecycle rule may have expired it, or the
/// config Secret may name another folder now. To limit the requests, it checks the full snapshot and one other file.
pub(super) async fn check_chain(manager: &SnapshotManager, bucket: &dyn Backend, increment: &Info) {
    let (mut names, mut parent) = (Vec::new(), increment.parent.clone());
    while let Some(name) = parent.filter(|_| names.len() <= MAX_CHAIN_LENGTH) {
        // It was merged or deleted meanwhile.
        let Ok(Some(info)) = manager.own.folder.find(&name).await else { return };
        names.push(name);
        parent = info.parent;
    }
    let Some(whole) = names.pop() else { return };
    // Its time in milliseconds is random enough.
    let other = names.get(increment.created as usize % names.len().max(1));
    for name in [&whole].into_iter().chain(other) {
        // A key that cannot read proves nothing.
        if matches!(bucket.find(name).await, Ok(None)) {
            tracing::warn!(
                location = bucket.location(name),
                "an archived snapshot is missing from the bucket"
            );
            *manager.broken_chain.lock() = Some(whole.clone());
            return;
        }
    }
}

/// Whether a file is an increment, or is named like one and nothing else is known of it.
pub(super) fn may_be_increment(entry: &Entry) -> bool {
    let is_unknown = entry.unreadable.is_some() && entry.origin.is_none();
    !is_full(&entry.info) || is_unknown && entry.info.name.starts_with(&format!("{NAME}-"))
}

fn is_compacted(error: &Error) -> bool {
    matches!(error, Error::Store(StoreError::Api(ApiError::Compacted)))
}
