//! Deletes kept directories when their time is up or their filesystem runs low. Upstream has no counterpart.
//!
//! A restore may have brought a volume back, which the node cannot see. So it deletes a directory only while a server
//! confirms that the volume is still deleted.

use std::collections::HashSet;
use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::api::Response;
use crate::directory::{self, Directory};
use crate::error::{Context, Error};
use crate::records::Kept;
use crate::{Volumes, keep, mounts};

const INTERVAL: Duration = Duration::from_secs(10);
/// For how many seconds a confirmation is valid.
const CONFIRMATION_SECONDS: u64 = 15;

/// From the bytes and inodes of a filesystem, how many of each must be free for a directory to be kept there.
pub(crate) type MinFree = dyn Fn(u64, u64) -> (u64, u64) + Send + Sync;

/// Deletes the kept directories of a node.
#[derive(Clone)]
pub struct Sweeper {
    volumes: Arc<Volumes>,
    min_free: Arc<MinFree>,
}

impl Sweeper {
    /// `min_free` gets the total bytes and inodes of a filesystem, and returns how many of each must be free.
    pub fn new(
        volumes: Arc<Volumes>,
        min_free: impl Fn(u64, u64) -> (u64, u64) + Send + Sync + 'static,
    ) -> Sweeper {
        Sweeper { volumes, min_free: Arc::new(min_free) }
    }

    /// Sweeps periodically until it is dropped.
    pub async fn run(self) -> Infallible {
        loop {
            self.clone().sweep().await;
            tokio::time::sleep(INTERVAL).await;
        }
    }

    /// Sweeps once, after any sweep that is under way. Once it has begun, it runs to its end.
    pub async fn sweep(self) {
        let turn = self.volumes.sweeping.clone().lock_owned().await;
        if self.volumes.may_have_kept.load(Ordering::SeqCst) {
            let sweep = move || {
                let _turn = turn;
                self.volumes.sweep(keep::now(), &*self.min_free);
            };
            _ = tokio::task::spawn_blocking(sweep).await;
        }
    }
}

impl Volumes {
    pub(crate) fn confirm_deleted(&self, volumes: &[String], at: u64) -> Result<Response, Error> {
        let named: HashSet<&String> = volumes.iter().collect();
        let mut records = self.records.others("")?;
        records.retain(|(volume, record)| record.kept.is_some() && named.contains(volume));
        self.confirmed.lock().extend(records.into_iter().map(|(volume, _)| (volume, at)));
        Ok(Response::Done)
    }

    pub(crate) fn sweep(&self, now: u64, min_free: &MinFree) {
        self.may_have_kept.store(false, Ordering::SeqCst);
        let records = self.records.others("").unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to list the kept directories of local-path volumes; retrying");
            self.may_have_kept.store(true, Ordering::SeqCst);
            Vec::new()
        });
        let mut all: Vec<(String, Kept)> =
            records.into_iter().filter_map(|(volume, record)| Some((volume, record.kept?))).collect();
        self.may_have_kept.fetch_or(!all.is_empty(), Ordering::SeqCst);
        // The expired ones may free enough.
        all.sort_by_key(|(_, kept)| (kept.until > now, kept.since));
        for (volume, _) in all {
            if let Err(error) = self.sweep_volume(&volume, now, min_free)
                && !matches!(error, Error::Busy)
            {
                tracing::warn!(volume, %error, "failed to delete the kept directory of a local-path volume; retrying");
            }
        }
    }

    fn sweep_volume(&self, volume: &str, now: u64, min_free: &MinFree) -> Result<(), Error> {
        let Some(record) = self.records.get(volume)? else { return Ok(()) };
        let mut record = record.relocated()?;
        let Some(kept) = record.kept.clone() else { return Ok(()) };
        let confirmed = self.confirmed.lock().get(volume).copied();
        let is_expired = match confirmed.filter(|at| now.abs_diff(*at) <= CONFIRMATION_SECONDS) {
            _ if !kept.is_intact() => true,
            Some(at) => kept.until <= at,
            None => return Ok(()),
        };
        let directory = Directory::open(&record.real_path)?;
        let is_due = is_expired || directory.is_some() && is_low(&record.real_path, min_free)?;
        if !is_due {
            return Ok(());
        }
        // Only now, so that a sweep with nothing to do makes no request fail.
        let _busy = self.mark_busy(volume)?;
        if self.records.get(volume)?.and_then(|current| current.kept) != record.kept {
            return Ok(());
        }
        directory.as_ref().map(mounts::check_unused).transpose()?;
        if kept.is_intact() {
            record.kept = Some(Kept { until: 0, ..kept });
            match self.records.put(volume, &record) {
                Err(error) if error.is_storage_full() => {}
                marked => marked?,
            }
        }
        directory::remove_tree(&record.real_path)?;
        let _layout = self.layout.lock();
        self.forget(volume, &record)?;
        self.confirmed.lock().remove(volume);
        if is_expired {
            tracing::info!(volume, "deleted the kept directory of a local-path volume");
        } else {
            tracing::warn!(
                volume,
                "deleted the kept directory of a local-path volume early: disk space is low"
            );
        }
        Ok(())
    }
}

fn is_low(path: &Path, min_free: &MinFree) -> Result<bool, Error> {
    let stats = rustix::fs::statvfs(path).context("inspect the filesystem of", path)?;
    let (bytes, inodes) = min_free(stats.f_blocks.saturating_mul(stats.f_frsize), stats.f_files);
    // A total of zero means that the filesystem does not count.
    let lacks_bytes = stats.f_blocks > 0 && stats.f_bavail.saturating_mul(stats.f_frsize) < bytes;
    Ok(lacks_bytes || stats.f_files > 0 && stats.f_ffree < inodes)
}
