//! The replica's disk. An I/O error stops its engine for good, also while nobody writes. The database has all
//! the data, so another engine is filled; while that fails too, so do the health checks. On a full disk the new engine is in
//! memory.

use std::sync::Arc;
use std::time::Duration;

use skiff_store::Error;
use skiff_store::mvcc::{Mvcc, MvccConfig};

use super::engines::{Engines, is_disk_full};
use super::position_file::{self, Saved};
use super::{Core, blocking};

/// How often the engine is asked.
const TICK: Duration = Duration::from_secs(1);

/// Replaces a failed engine, until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    while core.sleep(TICK).await {
        let Some(fault) = core.until_stop(replace_failed(&core)).await else { return };
        core.health.set_replica_fault(fault);
    }
}

/// Answers what is wrong where the engine has failed and could not be replaced.
async fn replace_failed(core: &Core) -> Option<String> {
    failure(core).await?;
    let mut replica = core.replica.lock().await;
    // Whoever had the lock may have replaced it.
    let failure = failure(core).await?;
    tracing::error!(error = %failure, "failed to write the replica");
    replica.broken = true;
    let error = Error::from(replica.reload(core).await.err()?);
    Some(format!("failed to write the replica ({failure}) and to load a new one ({error})"))
}

async fn failure(core: &Core) -> Option<Error> {
    let mvcc = core.mvcc.clone();
    let error = blocking(move || mvcc.check_writable()).await.err()?;
    (matches!(error, Error::EngineFailed(_) | Error::Corruption(_)) || is_disk_full(&error)).then_some(error)
}

/// Flushes the replica of a store that has stopped, for [`resume`].
pub(crate) async fn suspend(core: &Core) {
    let (replica, mvcc) = (core.replica.lock().await, core.mvcc.clone());
    let is_whole =
        !replica.broken && core.health.check().is_ok() && blocking(move || mvcc.flush()).await.is_ok();
    position_file::save(core, if is_whole { replica.engines.live() } else { 0 }).await;
}

/// Opens the replica that [`suspend`] left, if it is whole.
pub(super) async fn resume(engines: &mut Engines, saved: &Saved, config: &MvccConfig) -> Option<Arc<Mvcc>> {
    let (open, config) = (engines.reopening(saved.engine)?, config.clone());
    let opened = blocking(move || Mvcc::open(open()?, config)).await;
    let mvcc = opened.inspect_err(|error| tracing::warn!(%error, "failed to resume the replica")).ok()?;
    (mvcc.applied_index() == saved.position.index).then(|| {
        tracing::info!(revision = mvcc.revision(), "resumed the replica");
        engines.installed();
        mvcc
    })
}
