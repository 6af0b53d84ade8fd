//! Small chores: the size of the database, compactions of another program, the
//! length of the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::pruning::Pruner;
use super::{Core, failover, foreign};
use crate::db::{DbError, DialectKind};

/// How often there is something to do while entries are written, and after how many
/// times there is anyway.
const TICK: Duration = Duration::from_secs(1);
const IDLE: u32 = 5;

/// Does chores until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    core.until_stop(do_chores(&core)).await;
}

async fn do_chores(core: &Core) {
    let mut pruner = Pruner::default();
    let mut ticks = 0_u32;
    while core.sleep(TICK).await {
        if core.health.check().is_err() {
            continue;
        }
        ticks = (ticks + 1) % IDLE;
        if ticks == 0 {
            if let Err(error) = measure(core).await {
                tracing::debug!(%error, "failed to get the database size");
            }
            if let Err(error) = foreign::note(core.db.as_ref()).await {
                tracing::debug!(%error, "failed to check for compactions by another program");
            }
        }
        if (ticks == 0 || pruner.has_news(core))
            && let Err(error) = pruner.prune(core).await
        {
            tracing::debug!(%error, "failed to prune the log");
        }
    }
}

/// Tells a restore that this server is running. A task of its own, since chores may take longer than a restore waits.
pub(crate) async fn answer_restores(core: Arc<Core>) {
    while core.sleep(TICK).await {
        if let Some(Err(error)) = core.until_stop(crate::transfer::answer_restore(core.db.as_ref())).await {
            tracing::debug!(%error, "failed to check for a restore");
        }
    }
}

/// Asks how large the database is, and what losses it has on record.
pub(crate) async fn measure(core: &Core) -> Result<(), DbError> {
    let mut session = core.db.session().await?;
    if core.db.dialect().kind() == DialectKind::Mysql {
        // MySQL 8 caches sizes for a day. Where this is denied, the cached one has to do.
        let _ = session.execute("/*!80003 SET SESSION information_schema_stats_expiry = 0 */", &[]).await;
    }
    let rows = session.query(core.db.dialect().size_sql(), &[]).await?;
    if let Some(size) = rows.first().map(|row| row.opt_int(0)).transpose()?.flatten() {
        core.db_size.store(size, Ordering::Relaxed);
    }
    failover::report(core, session.as_mut()).await
}
