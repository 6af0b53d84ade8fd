//! With synchronous replication, what a server shows must be on the standby.
//!
//! That a commit is visible does not prove it: PostgreSQL shows one whose wait was ended by a restart or a signal, and
//! MariaDB by default shows each before it waits. Replication is in order, though, so a later commit that the database
//! acknowledges proves all earlier ones. It also proves that the standby has not been promoted, as the heartbeat of
//! etcd's ReadIndex proves leadership.

use std::time::{Duration, Instant};

use skiff_store::failpoint::{Bug, is_planted};

use super::head::{Head, read_primary};
use super::{Core, failover, progress};
use crate::db::{DbError, DbErrorKind, Dialect, DialectKind, LOCK_TIMEOUT, Session, Value};

/// How long after the start of a confirmation reads need no other. A new primary takes no write for as long.
pub(super) const READ_LEASE: Duration = Duration::from_secs(1);
/// The rows `confirm/N` of `skiff_progress`. Several let servers confirm at once; few bound the sessions that wait for
/// a stalled standby.
const SLOTS: u32 = 8;

/// Makes sure that the server which answered with `head` was still the primary when it was `asked`, as far as a
/// synchronous standby can tell. The session must not be in a transaction.
pub(super) async fn confirm_primary(
    core: &Core,
    session: &mut dyn Session,
    head: &Head,
    asked: Instant,
) -> Result<(), DbError> {
    if !head.primary.is_synchronous
        || core.read_lease.lock().is_some_and(|(id, end)| id == head.primary.id && asked < end)
    {
        return Ok(());
    }
    if !head.recorded.is_synchronous {
        failover::record_synchronous(session, head).await?;
    }
    let writer = head.writer.clone().or_else(|| core.tail.of(head.index));
    confirm(session, core.db.dialect(), head.index, writer.as_deref()).await?;
    *core.read_lease.lock() = Some((head.primary.id, asked + READ_LEASE));
    Ok(())
}

/// Commits a write on a primary that has the entry `index` of `writer`. The session must not be in a transaction.
///
/// # Errors
/// The database failed, or did not confirm it.
pub(super) async fn confirm(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    index: u64,
    writer: Option<&str>,
) -> Result<(), DbError> {
    if is_planted(Bug::SqlTrustsVisibleCommit) {
        return Ok(());
    }
    // One statement, since a pooler may send the next one to another server.
    let mut sql = format!(
        "UPDATE skiff_progress SET value = value + 1 WHERE name = ? AND {} = 0 AND COALESCE((SELECT writer FROM \
         skiff_log WHERE idx = ?), '') = ?",
        dialect.may_lag()
    );
    if dialect.kind() == DialectKind::Postgres {
        sql.push_str(&format!(" AND set_config('lock_timeout', '{LOCK_TIMEOUT}', true) <> ''"));
    }
    let arguments = [
        Value::Text(format!("confirm/{}", rand::random_range(0..SLOTS))),
        Value::Int(index as i64),
        Value::Text(writer.unwrap_or_default().to_owned()),
    ];
    if session.execute(&sql, &arguments).await? > 0 {
        return Ok(());
    }
    read_primary(session, dialect).await?;
    progress::ensure(session, &arguments[0]).await?;
    match session.execute(&sql, &arguments).await? {
        0 => Err(DbError::new(DbErrorKind::Retry, format!("the primary no longer has entry {index}"))),
        _ => Ok(()),
    }
}
