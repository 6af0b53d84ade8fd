//! Going on after the database has failed over, or has otherwise lost its last commits.
//!
//! Clients may have seen revisions that the database lacks. So the revision is raised above all of them and marked as
//! compacted, as `etcdutl snapshot restore --bump-revision --mark-compacted` does, and watchers list again.
//!
//! The first server to reach a new primary may not be the one that served the lost commits, which may even be dead.
//! So the database itself records its primary, and nothing is served on another one before that record is renewed.
//! Unless the old primary replicated synchronously, this raises the revision whether or not a loss is known.
//!
//! Not here: writing lost commits again. Their clients have been answered, but others may have acted without them.

mod dump;
mod record;
mod replication;
mod witness;

use skiff_store::Error;
use skiff_store::pb::etcdserverpb::CompactionRequest;
use skiff_store::pb::skiff::v1::command::Op;
use skiff_store::pb::skiff::v1::{Adopt, Command, CommandBatch};

pub use self::record::LostCommits;
use self::record::Record;
pub(crate) use self::witness::{Horizon, Position};
use self::witness::{MAX_LOST_COMMITS, MAX_LOST_TIME};
use super::confirm::READ_LEASE;
use super::failure::Failure;
use super::head::{Head, PRIMARY_ROW, lock_head, read_primary};
use super::{Core, foreign, log, progress, rows, takeover};
use crate::db::{Database, DbError, DbErrorKind, Dialect, DialectKind, Session, Value};
use crate::metrics::METRICS;

/// The least increase of the revision, and that of the index. The gap in the log makes every server load again.
const MIN_BUMP: u32 = 1_000_000;

/// The row of `skiff_progress` with the ID of the primary before the one on record.
const FORMER_PRIMARY_ROW: &str = "former-primary";

/// Which losses a server accepts.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Accept {
    /// Any: it is starting.
    All,
    /// Those of entries after this index.
    After(u64),
    Nothing,
}

/// Why a server does not go on with a database.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(
        "the datastore was rolled back or replaced: it holds the cluster {found:x}, and this server has served \
         {served:x}; correct the database, or restart this server to accept the datastore's state"
    )]
    OtherCluster { served: u64, found: u64 },
    #[error(
        "the datastore was rolled back from revision {served} to {kept}, by more than {MAX_LOST_COMMITS} commits or \
         {MAX_LOST_TIME:?} of writes, as by an old backup: restart this server to accept the datastore's state"
    )]
    FarBehind { served: i64, kept: i64 },
    #[error(
        "the datastore was rolled back from revision {served} to {kept}, and --datastore-stop-on-lost-commits is \
         set: restart this server to accept the datastore's state"
    )]
    LostCommits { served: i64, kept: i64 },
    #[error(
        "the datastore was rolled back by replacing its tables, as when a dump is loaded: once that has ended, restart \
         this server to accept the datastore's state"
    )]
    TablesReplaced,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Error::Unavailable(refusal.to_string())
    }
}

/// What must be written before a database is served.
enum Action {
    /// The primary has changed without a loss, or has become asynchronous.
    RecordPrimary,
    /// Another server has raised the revision, and did not know of all that was lost.
    RecordLoss(Record),
    /// The record lacks its new revision and its time.
    Bump(Record),
}

/// Makes the database one that a server at `seen` may load and serve.
///
/// # Errors
/// The database failed, or is not the primary; [`Failure::Refused`].
pub(crate) async fn reconcile(
    db: &dyn Database,
    session: &mut dyn Session,
    seen: &Position,
    accept: Accept,
) -> Result<(), Failure> {
    let dialect = db.dialect();
    let head = read_primary(session, dialect).await?;
    let Some(action) = assess(session, &head, seen, accept).await? else { return Ok(()) };
    let lacks_commits = matches!(action, Action::Bump(record) if record.served > 0);
    let is_running = !matches!(accept, Accept::All);
    dump::check_whole(session, dialect, lacks_commits && is_running && !head.has_failed_over()).await?;
    if lacks_commits || head.has_failed_over() {
        replication::check_promoted(session, dialect, &head, lacks_commits).await?;
    }
    session.begin_short().await?;
    lock_head(session, dialect).await?;
    // The statement that waited for the lock has read the other tables as they were before.
    let head = read_primary(session, dialect).await?;
    let Some(action) = assess(session, &head, seen, accept).await? else {
        return Ok(session.rollback().await?);
    };
    if head.recorded.is_synchronous && head.recorded.id != head.primary.id {
        // A server may still be reading from the old primary.
        tokio::time::sleep(READ_LEASE).await;
    }
    if head.has_failed_over() {
        progress::set(session, dialect, FORMER_PRIMARY_ROW, head.recorded.id).await?;
    }
    if head.recorded != head.primary {
        progress::set(session, dialect, PRIMARY_ROW, head.primary.encode()).await?;
    }
    match action {
        Action::RecordPrimary => {}
        Action::RecordLoss(record) => record.save(session, dialect).await?,
        Action::Bump(record) => return Ok(bump(db, session, &head, seen, record).await?),
    }
    Ok(session.commit().await?)
}

/// Checks that [`reconcile`] has nothing to do in the state that `session` reads.
pub(crate) async fn check_reconciled(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    seen: &Position,
    accept: Accept,
) -> Result<Head, Failure> {
    let head = read_primary(session, dialect).await?;
    match assess(session, &head, seen, accept).await? {
        None => Ok(head),
        Some(_) => Err(DbError::new(DbErrorKind::Retry, "the database has failed over again").into()),
    }
}

async fn assess(
    session: &mut dyn Session,
    head: &Head,
    seen: &Position,
    accept: Accept,
) -> Result<Option<Action>, Failure> {
    if head.cluster_id != seen.cluster_id {
        return Err(Refusal::OtherCluster { served: seen.cluster_id, found: head.cluster_id }.into());
    }
    let mut records = Record::list(session).await?.into_iter();
    let missed = records.find(|record| record.resumed > seen.revision && head.index > seen.index);
    let is_behind = head.index < seen.index || head.revision < seen.revision;
    let is_lost = is_behind
        || match (log::writer_of(session, seen.index).await?, &seen.writer) {
            (Some(found), Some(writer)) => found != *writer,
            _ => missed.is_some_and(|record| record.index < seen.index),
        };
    let here = Record { index: head.index, kept: head.revision, resumed: 0, time: 0, served: 0 };
    let mut loss = None;
    if is_lost {
        let mut record = missed.unwrap_or(here);
        if missed.is_none() {
            refuse_former_primary(session, head, seen)?;
            if head.index >= seen.index {
                // It has been written to since, so only the last entry is known to be lost.
                record.index = seen.index.saturating_sub(1);
                record.kept = head.revision.min(seen.revision - 1);
            }
        }
        let (served, kept) = (seen.revision, record.kept);
        match accept {
            Accept::Nothing => return Err(Refusal::LostCommits { served, kept }.into()),
            Accept::After(index) if record.index < index => {
                return Err(Refusal::FarBehind { served, kept }.into());
            }
            _ => loss = (record.served < served).then_some(Record { served, ..record }),
        }
    }
    let may_have_lost = head.has_failed_over() && !head.recorded.is_synchronous;
    Ok(match loss {
        Some(record) if missed.is_none() => Some(Action::Bump(record)),
        _ if may_have_lost => Some(Action::Bump(here)),
        Some(record) => Some(Action::RecordLoss(record)),
        None => (!head.is_recorded()).then_some(Action::RecordPrimary),
    })
}

/// Refuses a server that lacks commits because it was replaced, and has come back writable.
fn refuse_former_primary(session: &mut dyn Session, head: &Head, seen: &Position) -> Result<(), DbError> {
    if seen.former_primary == 0 || [head.primary.id, head.recorded.id] != [seen.former_primary; 2] {
        return Ok(());
    }
    session.discard();
    Err(DbError::new(
        DbErrorKind::ReadOnly,
        "the connected database server is a former primary, which lacks the commits of its successor: stop it, or \
         make it a standby. To accept its state instead, stop this server and remove its replica directory",
    ))
}

/// The ID of the primary before the one on record; 0 for none.
pub(crate) async fn former_primary(session: &mut dyn Session) -> Result<i64, DbError> {
    Ok(progress::list(session, FORMER_PRIMARY_ROW).await?.first().map_or(0, |(_, id)| *id))
}

/// Raises the revision, and commits.
async fn bump(
    db: &dyn Database,
    session: &mut dyn Session,
    head: &Head,
    seen: &Position,
    mut record: Record,
) -> Result<(), DbError> {
    let now = db.dialect().now_millis();
    let millis =
        session.query(&format!("SELECT {now}"), &[]).await?.first().map_or(Ok(0), |row| row.int(0))?;
    // The time in microseconds grows faster than any revision, so it is also above a bump that was itself lost.
    let known = head.revision.max(head.newest_row).max(seen.revision);
    record.resumed = millis.saturating_mul(1000).max(known.saturating_add(MIN_BUMP.into()));
    record.time = u32::try_from(millis / 1000).unwrap_or_default();
    record.save(session, db.dialect()).await?;
    rows::insert_gap(session, record.resumed).await?;
    // Rows that a kine beside us has on their way would otherwise appear below the new revision, and never be adopted.
    match db.dialect().kind() {
        DialectKind::Postgres => drop(session.execute("LOCK TABLE kine IN SHARE MODE", &[]).await?),
        DialectKind::Sqlite => {}
        _ => drop(
            session
                .query("SELECT id FROM kine WHERE id > ? FOR UPDATE", &[Value::Int(head.revision)])
                .await?,
        ),
    }
    takeover::take_rows(session, db.dialect(), head.revision, record.resumed).await?;
    super::batch::mark_compacted(session, record.resumed).await?;
    // Renewals may have been lost too.
    session.execute(&format!("UPDATE skiff_lease SET expires_at = {now} + ttl_ms"), &[]).await?;
    let mut stored = foreign::stored(session).await?;
    (stored.revision, stored.compact_revision, stored.sparse) = (record.resumed, record.resumed, true);
    let index = head.index.max(seen.index) + u64::from(MIN_BUMP);
    // A server of an earlier release may read past the gap, and must come to the same state.
    let commands = vec![
        Command::from(Op::Adopt(Adopt { changes: Vec::new(), through: record.resumed })),
        Command::from(Op::Compact(CompactionRequest { revision: record.resumed, physical: false })),
    ];
    foreign::advance(session, db, index, stored, CommandBatch { commands }).await?;
    tracing::warn!(
        from = head.revision,
        to = record.resumed,
        "the database may have lost its last commits; raised the revision, so that watchers list again"
    );
    Ok(())
}

/// Records that the primary has become synchronous. If this reaches a standby, so has all before it.
pub(crate) async fn record_synchronous(session: &mut dyn Session, head: &Head) -> Result<(), DbError> {
    let sql = format!("UPDATE skiff_progress SET value = ? WHERE name = '{PRIMARY_ROW}' AND value = ?");
    session
        .execute(&sql, &[head.primary, head.recorded].map(|primary| Value::Int(primary.encode())))
        .await
        .map(drop)
}

/// The horizon of a server that starts: what the log no longer has is beyond it too.
pub(crate) async fn horizon(session: &mut dyn Session) -> Result<Horizon, DbError> {
    let sql = format!(
        "SELECT MIN(idx) FROM (SELECT idx FROM skiff_log WHERE written_at >= (SELECT MAX(written_at) FROM \
         skiff_log) - {} ORDER BY idx DESC LIMIT {MAX_LOST_COMMITS}) AS recent",
        MAX_LOST_TIME.as_millis()
    );
    let first = session.query(&sql, &[]).await?.first().map(|row| row.opt_int(0)).transpose()?.flatten();
    Ok(Horizon::at(first.map_or(0, |first| (first as u64).saturating_sub(1))))
}

/// Reads the recorded losses, and publishes what is new.
pub(crate) async fn report(core: &Core, session: &mut dyn Session) -> Result<(), DbError> {
    let losses: Vec<_> = Record::list(session).await?.iter().filter_map(Record::lost_commits).collect();
    core.lost_commits.send_if_modified(|known| {
        let Some(last) = losses.last().filter(|_| *known != losses) else { return false };
        let time = last.time.duration_since(std::time::UNIX_EPOCH).unwrap_or_default().as_secs();
        tracing::warn!(unix_time = time, "{last}");
        METRICS.lost_revisions.set(last.served_revision.saturating_sub(last.kept_revision));
        METRICS.lost_at.set(time as i64);
        *known = losses;
        true
    });
    Ok(())
}
