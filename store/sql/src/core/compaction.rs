//! Giving space back in the database: rows that nothing can read any more, in
//! small transactions, by one server at a time.
//!
//! What may go is what [`skiff_store::mvcc`] says of its own rows: up to the
//! compacted revision C every version that a later change at or before C
//! replaced, and deletions before C.
//!
//! Only the replica knows which version a change replaced where either is a row of
//! `skiff_row`. A tombstone that is removed without the versions before it brings its key
//! back at the next start, so the replica is never compacted beyond the database.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use skiff_store::Result;
use skiff_store::failpoint::{Bug, Point, is_planted, reach};
use skiff_store::mvcc::Unreadable;

use super::failure::Failure;
use super::shrink::Postponed;
use super::{Core, blocking, head, log, progress, rows, schema, space, statements};
use crate::db::{DbError, Dialect, Session, Value};
use crate::metrics::METRICS;

/// How often a compaction is looked for.
const TICK: Duration = Duration::from_millis(100);
/// Pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);

/// Compacts until the store stops.
pub(crate) async fn run(core: Arc<Core>) {
    // A server may have died in the middle.
    let mut looked_at = i64::MIN;
    let mut postponed: Option<Postponed> = None;
    while core.sleep(TICK).await {
        let target = core.mvcc.compact_revision();
        if target <= 0 || core.health.check().is_err() || target == looked_at {
            if let Some(due) = postponed.take_if(|postponed| postponed.is_due()) {
                postponed = space::resume(&core, due).await;
            }
            continue;
        }
        match compact(&core, target).await {
            Ok(left) => {
                (looked_at, postponed) = (target, left);
                METRICS.compactions.with_label_values(&["success"]).inc();
            }
            Err(error) => {
                METRICS.compactions.with_label_values(&["error"]).inc();
                match &error {
                    Failure::Database(error) => {
                        tracing::warn!(%error, target, "compaction failed; retrying");
                    }
                    Failure::Store(error) => {
                        tracing::warn!(%error, target, "compaction failed; retrying");
                    }
                    _ => {}
                }
                if !core.sleep(PAUSE).await {
                    return;
                }
            }
        }
    }
}

/// Returns what is left to do of giving the space back.
async fn compact(core: &Arc<Core>, target: i64) -> Result<Option<Postponed>, Failure> {
    let mut session = core.db.session().await?;
    head::last_served_index(core, session.as_mut()).await?.ok_or(Failure::Behind)?;
    progress::ensure(session.as_mut(), &Value::Text(schema::COMPACTED.to_owned())).await?;
    loop {
        if *core.stop.borrow() {
            return Ok(None);
        }
        let position = {
            // The position is updated after the replica, under this lock.
            let _replica = core.replica.lock().await;
            core.position.borrow().clone()
        };
        session.begin().await?;
        // After a failover, a version that the replica has as replaced may be the database's newest.
        if log::writer_of(session.as_mut(), position.index).await? != position.writer
            || head::last_served_index(core, session.as_mut()).await?.is_none()
        {
            session.rollback().await?;
            return Err(Failure::Behind);
        }
        let done = locked_progress(core, session.as_mut()).await?;
        if done >= target {
            session.rollback().await?;
            break;
        }
        if done < core.replica_compacted.load(Ordering::Acquire) {
            // A failover or a crash of the database lost steps whose changes the replica has dropped.
            session.rollback().await?;
            tracing::warn!(done, "the database has lost part of a compaction; reloading the replica");
            core.replica.lock().await.reload(core).await?;
            continue;
        }
        let through = end_of_step(core, session.as_mut(), done).await?.map_or(target, |id| id.min(target));
        step(core, session.as_mut(), done, through, target).await?;
        let sql = "UPDATE skiff_progress SET value = ? WHERE name = ?";
        session.execute(sql, &[Value::Int(through), Value::Text(schema::COMPACTED.to_owned())]).await?;
        session.commit().await?;
        reach(Point::SqlCompacted);
    }
    compact_replica(core, target).await?;
    core.compacted.send_replace(target);
    Ok(space::give_back(core, session.as_mut(), &schema::TABLES).await)
}

/// The id that is a batch of rows after `done`; `None` where fewer follow. Rows are counted,
/// not ids: what was compacted before has few rows among billions of ids.
async fn end_of_step(core: &Core, session: &mut dyn Session, done: i64) -> Result<Option<i64>, DbError> {
    let skipped = core.config.compaction_batch.max(1) - 1;
    let sql = format!("SELECT id FROM kine WHERE id > ? ORDER BY id LIMIT 1 OFFSET {skipped}");
    session.query(&sql, &[Value::Int(done)]).await?.first().map(|row| row.int(0)).transpose()
}

/// Compacts the replica up to `target`, which the database has reached. A step of the replica
/// aims at the newest compaction, so this ends when there is a newer one: its own round goes on.
async fn compact_replica(core: &Arc<Core>, target: i64) -> Result<()> {
    loop {
        // No entry is applied, and so no compaction, between the check and the end of the step.
        let _replica = core.replica.lock().await;
        if core.mvcc.compact_revision() != target && !is_planted(Bug::SqlReplicaCompactsAhead) {
            return Ok(());
        }
        core.replica_compacted.store(target, Ordering::Release);
        let mvcc = core.mvcc.clone();
        if !blocking(move || mvcc.compact_step()).await? {
            return Ok(());
        }
    }
}

async fn locked_progress(core: &Core, session: &mut dyn Session) -> Result<i64, DbError> {
    let lock = core.db.dialect().for_update();
    let sql = format!("SELECT value FROM skiff_progress WHERE name = ?{lock}");
    let rows = session.query(&sql, &[Value::Text(schema::COMPACTED.to_owned())]).await?;
    rows.first().map_or(Ok(0), |row| row.int(0))
}

/// Looks at the changes from `done` on (deletions there were kept) through
/// `through`, and removes what they replaced.
async fn step(
    core: &Arc<Core>,
    session: &mut dyn Session,
    done: i64,
    through: i64,
    target: i64,
) -> Result<(), Failure> {
    let range = [Value::Int(done), Value::Int(through)];
    // An old kine could name a row of another key there, whose name it took for a pattern's match.
    let sql = "SELECT earlier.id FROM kine AS later JOIN kine AS earlier ON earlier.id = later.prev_revision \
               AND earlier.name = later.name WHERE later.id >= ? AND later.id <= ? AND later.created = 0 AND \
               later.prev_revision > 0 AND later.name <> 'compact_rev_key'";
    let mut doomed = ids(session.query(sql, &range).await?)?;
    let sql = "SELECT id FROM kine WHERE id >= ? AND id < ? AND deleted <> 0";
    doomed.extend(ids(session.query(sql, &range).await?)?);
    let mvcc = core.mvcc.clone();
    let unreadable = blocking(move || mvcc.unreadable(done, through, target)).await?;
    Ok(remove(session, core.db.dialect(), doomed, unreadable).await?)
}

/// Removes the rows of `kine` with these ids, and these versions from whichever table has them.
pub(super) async fn remove(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    mut doomed: Vec<Value>,
    versions: Vec<Unreadable>,
) -> Result<(), DbError> {
    // Rows of `kine` do not tell what replaced them where that is beside them. kine writes
    // names that we would not put there: which of the two tables has those is not known.
    let first = versions.iter().filter(|version| version.sub == 0);
    doomed.extend(first.map(|version| Value::Int(version.revision)));
    delete(session, &doomed).await?;
    let extra: Vec<_> = versions.into_iter().filter(|version| !rows::is_in_kine(dialect, version)).collect();
    delete_extra(session, &extra).await
}

/// Removes changes that `kine` could not hold.
async fn delete_extra(session: &mut dyn Session, extra: &[Unreadable]) -> Result<(), DbError> {
    let mut by_sub: BTreeMap<u32, Vec<Value>> = BTreeMap::new();
    for version in extra {
        by_sub.entry(version.sub).or_default().push(Value::Int(version.revision));
    }
    for (sub, revisions) in by_sub {
        let sql = "DELETE FROM skiff_row WHERE revision IN ({}) AND sub = ?";
        statements::for_each_with(session, sql, &revisions, &[Value::Int(i64::from(sub))]).await?;
    }
    Ok(())
}

fn ids(rows: Vec<crate::db::Row>) -> Result<Vec<Value>, DbError> {
    rows.iter().map(|row| row.int(0).map(Value::Int)).collect()
}

async fn delete(session: &mut dyn Session, ids: &[Value]) -> Result<(), DbError> {
    // A key may be of the revision that is the id of kine's own row.
    let sql = "DELETE FROM kine WHERE id IN ({}) AND name <> 'compact_rev_key'";
    statements::for_each(session, sql, ids).await?;
    statements::for_each(session, "DELETE FROM skiff_version WHERE id IN ({})", ids).await?;
    Ok(())
}
