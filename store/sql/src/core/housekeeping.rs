//! Small chores: the size of the database, compactions of another program, the
//! length of the log.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::pruning::Pruner;
use super::{Core, foreign};
use crate::db::DbError;

/// How often there is something to do while entries are written, and after how many
/// times there is anyway.
const TICK: Duration = Duration::from_secs(1);
const IDLE: u32 = 5;

/// Does chores until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    let mut pruner = Pruner::default();
    let mut ticks = 0_u32;
    while core.sleep(TICK).await {
        ticks = (ticks + 1) % IDLE;
        if ticks == 0 {
            if let Err(error) = measure(&core).await {
                tracing::debug!(%error, "failed to get the database size");
            }
            if let Err(error) = foreign::note(core.db.as_ref()).await {
                tracing::debug!(%error, "failed to check for compactions by another program");
            }
        }
        if (ticks == 0 || pruner.has_news(&core))
            && let Err(error) = pruner.prune(&core).await
        {
            tracing::debug!(%error, "failed to prune the log");
        }
    }
}

/// Asks how large the database is.
pub(crate) async fn measure(core: &Core) -> Result<(), DbError> {
    let mut session = core.db.session().await?;
    let rows = session.query(core.db.dialect().size_sql(), &[]).await?;
    if let Some(size) = rows.first().map(|row| row.opt_int(0)).transpose()?.flatten() {
        core.db_size.store(size, Ordering::Relaxed);
    }
    Ok(())
}
