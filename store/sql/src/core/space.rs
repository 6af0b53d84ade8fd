//! Giving space back that removed rows have left.

use std::time::Duration;

use super::shrink::{self, Postponed};
use super::{Core, schema};
use crate::db::{DbError, DialectKind, Session};

/// How long one statement may take that is cheap, and one that is not.
const CHEAP: Duration = Duration::from_secs(3600);
const DEAR: Duration = Duration::from_secs(6 * 3600);

/// Gives back what costs little, in small steps between which others write. Returns what another
/// session kept from being done; anything else that is not given back now is at the next time.
pub(crate) async fn give_back(core: &Core, session: &mut dyn Session, tables: &[&str]) -> Option<Postponed> {
    session.set_limit(CHEAP);
    logged(core.until_stop(try_give_back(core, session, tables)).await)
}

/// Goes on with what [`give_back`] left.
pub(crate) async fn resume(core: &Core, postponed: Postponed) -> Option<Postponed> {
    let resumed = async {
        let mut session = core.db.session().await?;
        session.set_limit(CHEAP);
        postponed.resume(session.as_mut()).await
    };
    logged(core.until_stop(resumed).await)
}

fn logged(outcome: Option<Result<Option<Postponed>, DbError>>) -> Option<Postponed> {
    outcome?
        .inspect_err(|error| tracing::warn!(%error, "failed to reclaim the space of deleted rows"))
        .ok()?
}

async fn try_give_back(
    core: &Core,
    session: &mut dyn Session,
    tables: &[&str],
) -> Result<Option<Postponed>, DbError> {
    let dialect = core.db.dialect();
    if let Some((count, step)) = dialect.reclaim_steps() {
        let count = session.query(count, &[]).await?.first().map_or(Ok(0), |row| row.int(0))?;
        for _ in 0..count {
            session.execute(step, &[]).await?;
        }
    }
    for sql in dialect.reclaim_sql(tables) {
        session.execute(&sql, &[]).await?;
    }
    match dialect.kind() {
        DialectKind::Postgres if tables.contains(&"kine") => shrink::shrink(session).await,
        _ => Ok(None),
    }
}

/// Gives back all of it, whatever that costs.
///
/// # Errors
/// The database failed.
pub(crate) async fn give_all_back(core: &Core) -> Result<(), DbError> {
    let mut session = core.db.session().await?;
    session.set_limit(DEAR);
    for sql in core.db.dialect().defragment_sql(&schema::TABLES) {
        session.execute(&sql, &[]).await?;
    }
    Ok(())
}
