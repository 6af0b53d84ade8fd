//! The replica's disk. An I/O error stops its engine for good, also while nobody writes. The database has all
//! the data, so another engine is filled; while that fails too, so do the health checks.

use std::sync::Arc;
use std::time::Duration;

use skiff_store::Error;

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
    let error = replica.reload(core).await.err()?;
    Some(format!("failed to write the replica ({failure}) and to load a new one ({error})"))
}

async fn failure(core: &Core) -> Option<Error> {
    let mvcc = core.mvcc.clone();
    let error = blocking(move || mvcc.check_writable()).await.err()?;
    matches!(error, Error::EngineFailed(_) | Error::Corruption(_)).then_some(error)
}
