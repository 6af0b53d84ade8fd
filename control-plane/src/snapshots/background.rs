//! The snapshot manager's background tasks. They never stop the server: failures are logged and retried with
//! backoff. K3s: `setSnapshotFunction` of `pkg/etcd/snapshot.go`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_backup::{Error, Info, Kind, Result, Silent};
use skiff_health::{Area, Check};

use super::archive::Archive;
use super::file::SnapshotFile;
use super::manager::SaveOptions;
use super::retention::is_full;
use super::s3_queue::S3Task;
use super::{Schedule, SnapshotManager, TimeZone, index};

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
            self.run_s3_queue()
        );
    }

    async fn run_schedule(&self, zone: TimeZone) {
        let Some(schedule) = &self.settings.schedule else { return };
        if schedule.is_never() {
            return tracing::warn!("--etcd-snapshot-schedule-cron never matches: no snapshot is scheduled");
        }
        let mut failures = 0;
        loop {
            wait(schedule, zone, failures).await;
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
        if !taken.unread {
            let in_bucket = self.s3_retention(&backends);
            let pruned = self.prune(&backends, &self.settings.name, self.settings.retention, in_bucket).await;
            if let Err(error) = pruned {
                tracing::warn!(%error, "failed to prune old snapshots; retrying after the next snapshot");
            }
        }
        if let Err(error) = self.reconcile(None).await {
            tracing::debug!(%error, "failed to reconcile the snapshot list");
        }
        Ok(())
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
            archive.watch_for(backoff(failures.max(1))).await;
        }
    }

    async fn run_reconciler(&self) {
        loop {
            match self.reconcile(None).await {
                Ok(problems) if problems.is_empty() => {}
                Ok(problems) => tracing::warn!(problems = problems.join("; "), "failed to list snapshots"),
                Err(error) => tracing::debug!(%error, "failed to reconcile the snapshot list"),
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
            tokio::time::sleep(backoff(failures)).await;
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
                    tokio::time::sleep(backoff(failures)).await;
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
        let is_ours = |info: &&Info| info.node == self.node && info.kind != Kind::OnDemand;
        let newest = bucket.list().await?.iter().filter(is_ours).map(|info| info.created).max();
        let here = self.own.folder.list().await?;
        let missing = here.iter().filter(is_ours).filter(|info| Some(info.created) > newest);
        self.s3_queue.requeue(missing.map(|info| info.name.clone()));
        Ok(())
    }

    pub(super) async fn run_s3_task(&self, task: &S3Task) -> Result<()> {
        let backends = self.backends().await;
        backends.check_bucket()?;
        let Some(bucket) = &backends.bucket else { return Ok(()) };
        match task {
            S3Task::Remove { names, merged } => {
                if bucket.find(merged).await?.is_none() {
                    tracing::warn!(
                        snapshot = merged,
                        "a merged increment is not in S3; keeping those that it replaces"
                    );
                    self.gap.store(true, Ordering::Relaxed);
                    return Ok(());
                }
                for name in names.iter().rev() {
                    if let Err(error) = bucket.delete(name).await {
                        // The credentials may allow writes but not deletes. It is deleted later with its full
                        // snapshot.
                        tracing::warn!(%error, snapshot = name, "failed to delete a superseded archive");
                        break;
                    }
                }
            }
            S3Task::Upload(name) => {
                if self.own.folder.find(name).await?.is_none() {
                    // Deleted meanwhile.
                    return Ok(());
                }
                let mut copied = backends.all().copy(name, &Silent).await?;
                match copied.failed.pop().map(|failure| failure.error) {
                    Some(error @ Error::Damaged { .. }) => {
                        tracing::error!(%error, snapshot = name, "a local snapshot is corrupt; not uploading it");
                        self.gap.store(true, Ordering::Relaxed);
                        return Ok(());
                    }
                    Some(error) => return Err(error),
                    None => {}
                }
                let of_bucket = bucket.location(name);
                if let Some(copy) =
                    copied.kept.iter().find(|copy| copy.location == of_bucket && is_full(copy))
                {
                    let file = SnapshotFile::of(copy, &self.node).with_s3(backends.s3.as_ref());
                    if let Err(error) = index::add(&self.records, &[file]).await {
                        tracing::debug!(%error, "failed to add a snapshot to the snapshot list; it is added at the next reconcile");
                    }
                }
            }
        }
        Ok(())
    }
}

/// Waits for the next scheduled time, or for the backoff after a failure.
async fn wait(schedule: &Schedule, zone: TimeZone, failures: u32) {
    match failures {
        0 => schedule.next_in(zone).await,
        _ => tokio::select! {
            () = schedule.next_in(zone) => {}
            () = tokio::time::sleep(backoff(failures)) => {}
        },
    }
}

fn backoff(failures: u32) -> Duration {
    let doubled = 2_u32.saturating_pow(failures.saturating_sub(1));
    INITIAL_BACKOFF.saturating_mul(doubled).min(MAX_BACKOFF)
}
