//! The snapshot manager's background tasks. They never stop the server: failures are logged and retried with
//! backoff. K3s: `setSnapshotFunction` of `pkg/etcd/snapshot.go`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_backup::{Entry, Error, Info, Kind, Result, Silent};
use skiff_health::{Area, Check};

use super::archive::{self, Archive};
use super::file::SnapshotFile;
use super::manager::{SaveOptions, SaveResult};
use super::retention::is_full;
use super::s3_queue::S3Task;
use super::storage::Backends;
use super::{SnapshotManager, TimeZone, index};

/// The backoff after the first failure; it doubles with each further one.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
/// The maximum backoff.
const MAX_BACKOFF: Duration = Duration::from_secs(10 * 60);

impl SnapshotManager {
    /// Takes scheduled snapshots, archives changes, prunes and reconciles the index, until dropped.
    pub async fn run(&self) {
        self.run_in(TimeZone::default()).await;
    }

    /// As [`SnapshotManager::run`], with the schedule's times in this zone.
    pub async fn run_in(&self, zone: TimeZone) {
        tokio::join!(
            self.run_schedule(zone),
            self.run_archiver(),
            self.run_reconciler(),
            self.run_s3_queue(),
            self.share.run()
        );
    }

    /// Waits until the health of the snapshot directory is up to date.
    pub(crate) async fn check_share(&self) {
        self.share.refresh().await;
    }

    /// Awaits a backoff, or the return of the share.
    async fn back_off(&self, backoff: impl Future<Output = ()>) {
        tokio::select! {
            () = backoff => {}
            () = self.share.remounted.notified() => {}
        }
    }

    async fn run_schedule(&self, zone: TimeZone) {
        let Some(schedule) = &self.settings.schedule else { return };
        if schedule.is_never() {
            return tracing::warn!("--etcd-snapshot-schedule-cron never matches: no snapshot is scheduled");
        }
        let mut failures = 0;
        loop {
            tokio::select! {
                () = schedule.next_in(zone) => {}
                () = self.back_off(tokio::time::sleep(backoff(failures))), if failures > 0 => {}
            }
            match self.on_schedule().await {
                Ok(()) => failures = 0,
                Err(Error::Refused(why)) if self.check_member().is_err() => {
                    tracing::debug!(why, "skipped a scheduled snapshot");
                }
                Err(error) => {
                    failures += 1;
                    tracing::warn!(%error, "failed to take a snapshot; retrying");
                }
            }
        }
    }

    pub(super) async fn on_schedule(&self) -> Result<()> {
        let backends = self.backends().await;
        let options = SaveOptions {
            name: &self.settings.name,
            kind: Kind::Scheduled,
            places: &backends,
            compression: self.settings.places.compression,
        };
        let taken = self.save(&options, &Silent).await?;
        let in_folder =
            |name: &str| taken.copies.iter().any(|copy| copy.location == self.own.folder.location(name));
        if !taken.problems.is_empty() {
            tracing::warn!(
                problems = taken.problems.join("; "),
                "failed to store a snapshot in every location"
            );
            // Upload the local copy later.
            if let Some(copy) = taken.copies.iter().find(|copy| in_folder(&copy.name)) {
                self.s3_queue.push(S3Task::Upload(copy.name.clone()));
            }
        }
        if let Err(error) = self.prune_after(&backends, &taken).await {
            tracing::warn!(%error, "failed to prune old snapshots; retrying after the next snapshot");
        }
        if let Err(error) = self.reconcile(None).await {
            tracing::debug!(%error, "failed to reconcile the snapshot list");
        }
        match taken.is_name_taken {
            // The retry has another name.
            true => Err(Error::Refused(taken.problems.join("; "))),
            false => Ok(()),
        }
    }

    /// Prunes each backend that has a copy of a new scheduled snapshot, whatever happened to the others.
    async fn prune_after(&self, backends: &Backends, taken: &SaveResult) -> Result<()> {
        let files = index::all_here(&self.records).await?;
        let mut result = Ok(());
        for (place, keep) in backends.places().zip([self.settings.retention, self.s3_retention(backends)]) {
            let is_verified =
                taken.copies.iter().any(|copy| taken.verified.contains(&place.location(&copy.name)));
            if !is_verified && taken.denied.is_none() {
                continue;
            }
            let chosen = |info: &Info| {
                // `save` may have used the schedule's name. Only a file with a sidecar has checksums, and a known kind.
                let is_saved = info.kind == Kind::OnDemand && !info.sums.is_empty();
                !is_saved
                    && (is_verified
                        || files
                            .iter()
                            .any(|file| file.spec.location == info.location && file.is_unverified()))
            };
            result = result
                .and(self.prune_place(backends, place, &self.settings.name, keep, chosen).await.map(drop));
        }
        result
    }

    async fn run_archiver(&self) {
        let Some(interval) = self.settings.archive else { return };
        let mut archive = Archive::new(self, interval);
        let (mut failures, check) = (0, Check::new(Area::Snapshots));
        loop {
            match archive.run(&check).await {
                Error::Refused(why) if self.check_member().is_err() => {
                    tracing::debug!(why, "changes are not archived");
                }
                error => {
                    failures = if archive.has_moved() { 1 } else { failures + 1 };
                    tracing::warn!(%error, "failed to archive changes; retrying");
                    check.fail(format!("changes are not being archived: {error}"));
                }
            }
            self.back_off(archive.watch_for(backoff(failures.max(1)))).await;
        }
    }

    async fn run_reconciler(&self) {
        let mut is_first = true;
        loop {
            match self.reconcile(None).await.map(|found| found.problems) {
                Ok(problems) if problems.is_empty() => {}
                Ok(problems) => tracing::warn!(problems = problems.join("; "), "failed to list snapshots"),
                Err(error) => tracing::debug!(%error, "failed to reconcile the snapshot list"),
            }
            if std::mem::take(&mut is_first) && self.sample_origins().await {
                continue;
            }
            tokio::time::sleep(self.settings.reconcile).await;
        }
    }

    async fn run_s3_queue(&self) {
        let (mut failures, check) = (0, Check::new(Area::Snapshots));
        while let Err(error) = self.requeue_uploads().await {
            failures += 1;
            tracing::warn!(%error, "failed to reconcile local and S3 snapshots; retrying");
            check.fail(format!("snapshots are not reaching S3: {error}"));
            self.back_off(tokio::time::sleep(backoff(failures))).await;
        }
        failures = 0;
        check.pass();
        loop {
            let task = self.s3_queue.next().await;
            match self.run_s3_task(&task).await {
                Ok(()) => {
                    self.s3_queue.done(&task);
                    check.pass();
                    failures = 0;
                }
                Err(error) => {
                    failures += 1;
                    tracing::warn!(%error, "S3 operation failed; retrying");
                    check.fail(format!("snapshots are not reaching S3: {error}"));
                    self.back_off(tokio::time::sleep(backoff(failures))).await;
                }
            }
        }
    }

    /// Queues the uploads that were pending before a restart. Snapshots older than the bucket's newest are
    /// skipped, since they may have been deleted there.
    async fn requeue_uploads(&self) -> Result<()> {
        let backends = self.backends().await;
        backends.check_bucket()?;
        let Some(bucket) = &backends.bucket else { return Ok(()) };
        let cluster = self.cluster().await?;
        let is_ours = |entry: &&Entry| {
            entry.info.node == self.node
                && entry.info.kind != Kind::OnDemand
                && !entry.is_foreign(cluster.as_deref())
        };
        let newest =
            self.entries(bucket.as_ref()).await?.iter().filter(is_ours).map(|entry| entry.info.created).max();
        let here = self.entries(self.own.folder.as_ref()).await?;
        let missing = here.iter().filter(is_ours).filter(|entry| Some(entry.info.created) > newest);
        self.s3_queue.requeue(missing.map(|entry| entry.info.name.clone()));
        Ok(())
    }

    pub(super) async fn run_s3_task(&self, task: &S3Task) -> Result<()> {
        let backends = self.backends().await;
        backends.check_bucket()?;
        let Some(bucket) = &backends.bucket else { return Ok(()) };
        match task {
            S3Task::Remove { names, merged } => {
                let cluster = self.cluster().await?;
                if bucket.entry(merged).await?.is_none_or(|entry| entry.is_foreign(cluster.as_deref())) {
                    tracing::warn!(
                        snapshot = merged,
                        "a merged increment is not in S3; keeping those that it replaces"
                    );
                    self.gap.store(true, Ordering::Relaxed);
                    return Ok(());
                }
                for name in names.iter().rev() {
                    if bucket.entry(name).await?.is_none_or(|entry| entry.cluster() != cluster.as_deref()) {
                        continue;
                    }
                    if let Err(error) = bucket.delete(name).await {
                        // The credentials may allow writes but not deletes. It is deleted later with its full
                        // snapshot.
                        tracing::warn!(%error, snapshot = name, "failed to delete a superseded archive");
                        break;
                    }
                }
            }
            S3Task::Upload(name) => {
                // It may have been deleted meanwhile.
                let Some(local) = self.own.folder.entry(name).await? else { return Ok(()) };
                let mut copied = backends.all().copy(name, &Silent).await?;
                match copied.failed.pop().map(|failure| failure.error) {
                    Some(error @ Error::Damaged { .. }) => {
                        tracing::error!(%error, snapshot = name, "a local snapshot is corrupt; not uploading it");
                        self.gap.store(true, Ordering::Relaxed);
                        return Ok(());
                    }
                    Some(error @ Error::Refused(_)) => {
                        tracing::warn!(%error, snapshot = name, "a snapshot is not uploaded");
                        self.gap.store(true, Ordering::Relaxed);
                        return Ok(());
                    }
                    Some(error) => return Err(error),
                    None => {}
                }
                archive::check_chain(self, bucket.as_ref(), &local.info).await;
                let of_bucket = bucket.location(name);
                if let Some(copy) = copied
                    .kept
                    .iter()
                    .find(|copy| copy.location == of_bucket && is_full(copy) && copy.revision > 0)
                {
                    let file = SnapshotFile::of(copy, &self.node)
                        .with_origin(local.origin.as_ref(), None)
                        .with_unverified(true)
                        .with_s3(backends.s3.as_ref());
                    if let Err(error) = index::add(&self.records, &[file]).await {
                        tracing::debug!(%error, "failed to add a snapshot to the snapshot list; it is added at the next reconcile");
                    }
                }
            }
        }
        Ok(())
    }
}

fn backoff(failures: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(failures.saturating_sub(1));
    INITIAL_BACKOFF.saturating_mul(doubled).min(MAX_BACKOFF)
}
