//! The one row of `skiff_head`: how far the log has come. Its lock is what
//! orders all servers.

use super::Core;
use crate::db::{DbError, DbErrorKind, Dialect, Session, Value, not_primary};

/// The row of `skiff_progress` with the [`Primary`] that the log was last served from.
pub(crate) const PRIMARY_ROW: &str = "primary";

/// A database server in the role of the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Primary {
    /// [`Dialect::primary_id`].
    pub(crate) id: i64,
    /// [`Dialect::is_synchronous`].
    pub(crate) is_synchronous: bool,
}

impl Primary {
    pub(crate) fn encode(self) -> i64 {
        self.id * 2 + i64::from(self.is_synchronous)
    }

    fn decode(value: i64) -> Self {
        Self { id: value / 2, is_synchronous: value % 2 == 1 }
    }
}

/// Where the database stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Head {
    /// Index of the last entry.
    pub(crate) index: u64,
    /// Revision it led to.
    pub(crate) revision: i64,
    /// Id of the newest row of `kine`; beyond the revision where another
    /// program writes there.
    pub(crate) newest_row: i64,
    /// The transaction that wrote the last entry, where it could be seen.
    pub(crate) writer: Option<String>,
    /// The server that answered takes no writes, so it may be a replica that
    /// is behind.
    pub(crate) may_lag: bool,
    pub(crate) cluster_id: u64,
    /// The server that answered.
    pub(crate) primary: Primary,
    /// That in [`PRIMARY_ROW`]; of ID 0 without the row.
    pub(crate) recorded: Primary,
}

impl Head {
    /// Whether another primary is on record.
    pub(crate) fn has_failed_over(&self) -> bool {
        ![0, self.primary.id].contains(&self.recorded.id)
    }

    /// Whether the record names this primary, and promises no more than that does.
    pub(crate) fn is_recorded(&self) -> bool {
        self.recorded.id == self.primary.id && (self.primary.is_synchronous || !self.recorded.is_synchronous)
    }
}

/// [`Head::is_recorded`] as a condition on `skiff_head`.
pub(super) fn is_recorded_sql(dialect: &dyn Dialect) -> String {
    format!("{} - 2 * ({}) IN (0, {})", recorded_sql(), dialect.primary_id(), dialect.is_synchronous())
}

fn recorded_sql() -> String {
    format!("COALESCE((SELECT value FROM skiff_progress WHERE name = '{PRIMARY_ROW}'), 0)")
}

/// Reads the head.
///
/// # Errors
/// Those of the database; [`DbErrorKind::ReadOnly`] from a standby, whatever it
/// says: another server may be ahead of it.
pub(crate) async fn read_head(session: &mut dyn Session, dialect: &dyn Dialect) -> Result<Head, DbError> {
    one(session, &head_sql(dialect)).await
}

fn head_sql(dialect: &dyn Dialect) -> String {
    format!(
        "SELECT log_index, revision, (SELECT MAX(id) FROM kine), (SELECT writer FROM skiff_log WHERE idx = \
         skiff_head.log_index), {}, cluster_id, {}, {}, {} FROM skiff_head WHERE id = 1",
        dialect.may_lag(),
        dialect.primary_id(),
        dialect.is_synchronous(),
        recorded_sql()
    )
}

/// Reads the head for a server, which must not trust a database server that takes no writes.
///
/// # Errors
/// As [`read_head`], and [`DbErrorKind::ReadOnly`] from any such server.
pub(crate) async fn read_primary(session: &mut dyn Session, dialect: &dyn Dialect) -> Result<Head, DbError> {
    let head = read_head(session, dialect).await?;
    of_primary(session, head)
}

/// For background work: the index of the last entry; `None` unless this is the cluster's primary on record.
pub(super) async fn last_served_index(
    core: &Core,
    session: &mut dyn Session,
) -> Result<Option<i64>, DbError> {
    let (may_lag, is_recorded) = (core.db.dialect().may_lag(), is_recorded_sql(core.db.dialect()));
    let sql = format!(
        "SELECT MAX(log_index) FROM skiff_head WHERE cluster_id = ? AND {may_lag} = 0 AND {is_recorded}"
    );
    let rows = session.query(&sql, &[Value::Int(core.cluster_id as i64)]).await?;
    rows.first().map_or(Ok(None), |row| row.opt_int(0))
}

fn of_primary(session: &mut dyn Session, head: Head) -> Result<Head, DbError> {
    if head.may_lag {
        session.discard();
        return Err(not_primary(DbErrorKind::ReadOnly));
    }
    Ok(head)
}

/// Locks the head until the transaction ends; waits for others that hold it.
///
/// Where this had to wait, `newest_row` and `recorded` may be of before, and `writer` missing.
///
/// # Errors
/// As [`read_primary`].
pub(crate) async fn lock_head(session: &mut dyn Session, dialect: &dyn Dialect) -> Result<Head, DbError> {
    // Where there is no such clause the transaction itself is the lock.
    let head = one(session, &format!("{}{}", head_sql(dialect), dialect.for_update())).await?;
    of_primary(session, head)
}

async fn one(session: &mut dyn Session, sql: &str) -> Result<Head, DbError> {
    let rows = session.query(sql, &[]).await?;
    let row = rows
        .first()
        .ok_or_else(|| DbError::new(DbErrorKind::Other, "the row in table skiff_head is missing"))?;
    let lag = row.int(4)?;
    if lag > 1 {
        session.discard();
        return Err(DbError::new(
            DbErrorKind::ReadOnly,
            "the connected database server is a standby and may be lagging",
        ));
    }
    Ok(Head {
        index: row.int(0)? as u64,
        revision: row.int(1)?,
        newest_row: row.opt_int(2)?.unwrap_or_default(),
        writer: row.opt_text(3)?.map(str::to_owned),
        may_lag: lag != 0,
        cluster_id: row.int(5)? as u64,
        primary: Primary { id: row.int(6)?, is_synchronous: row.int(7)? != 0 },
        recorded: Primary::decode(row.int(8)?),
    })
}
