//! The table `skiff_log`: the commands of each entry, for other servers.

use bytes::Bytes;
use prost::Message;
use skiff_store::failpoint::{Point, reach};
use skiff_store::mvcc::Entry;
use skiff_store::pb::skiff::v1::CommandBatch;

use super::TERM;
use super::head::read_head;
use crate::db::{DbError, DbErrorKind, Dialect, Session, Value};

/// The entry after `applied` that is to be written.
pub(crate) fn entry(index: u64, commands: CommandBatch) -> Entry {
    Entry { term: TERM, index, position: Bytes::new(), commands: commands.commands }
}

/// Entries from `from` on, in order, up to `limit` or a gap, each with its writer. All are on the database's disk.
pub(crate) async fn read(
    session: &mut dyn Session,
    from: u64,
    limit: usize,
) -> Result<Vec<(Entry, String)>, DbError> {
    let sql = format!("SELECT idx, entry, writer FROM skiff_log WHERE idx >= ? ORDER BY idx LIMIT {limit}");
    let mut rows = session.query(&sql, &[Value::Int(from as i64)]).await?;
    // The entry after a gap stands for a state that must be loaded.
    let indexes = rows.iter().map(|row| row.int(0)).collect::<Result<Vec<_>, _>>()?;
    if let Some(last) = indexes.windows(2).position(|pair| pair[0] + 1 != pair[1]) {
        rows.truncate(last + 1);
    }
    if let Some(last) = rows.last() {
        session.wait_until_durable(last.text(2)?).await?;
    }
    rows.iter()
        .map(|row| {
            let index = row.int(0)? as u64;
            let batch = CommandBatch::decode(row.bytes(1)?).map_err(|error| {
                DbError::new(DbErrorKind::Other, format!("entry {index} of skiff_log: {error}"))
            })?;
            Ok((entry(index, batch), row.text(2)?.to_owned()))
        })
        .collect()
}

/// Who wrote an entry; `None` where it is not there.
pub(crate) async fn writer_of(session: &mut dyn Session, index: u64) -> Result<Option<String>, DbError> {
    let sql = "SELECT writer FROM skiff_log WHERE idx = ?";
    let rows = session.query(sql, &[Value::Int(index as i64)]).await?;
    rows.first().map(|row| Ok(row.text(0)?.to_owned())).transpose()
}

/// Whether the log has an entry before `index`.
pub(crate) async fn begins_before(session: &mut dyn Session, index: u64) -> Result<bool, DbError> {
    let sql = "SELECT idx FROM skiff_log WHERE idx < ? LIMIT 1";
    Ok(!session.query(sql, &[Value::Int(index as i64)]).await?.is_empty())
}

/// Commits the transaction that wrote an entry.
///
/// # Errors
/// Those of [`Session::commit`].
pub(crate) async fn commit(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    index: u64,
    writer: &str,
) -> Result<(), DbError> {
    reach(Point::SqlWritten);
    let committed = session.commit_as(writer).await;
    if committed.is_ok() {
        reach(Point::SqlCommitted);
    }
    let found = match committed {
        Ok(()) if !session.commit_needs_proof() => return Ok(()),
        Ok(()) => writer_of(session, index).await,
        // A node that leaves its cluster says so too of what the others may have got.
        Err(error) if error.kind() == DbErrorKind::Retry => look_again(session, dialect, index).await,
        Err(error) => return Err(error),
    };
    match found {
        Ok(found) if found.as_deref() == Some(writer) => Ok(()),
        Ok(_) => Err(DbError::new(DbErrorKind::Retry, "another node of the cluster committed first")),
        Err(error) => Err(DbError::new(DbErrorKind::ConnectionLost, error.to_string())),
    }
}

/// Who wrote an entry, by a node that is in its cluster.
async fn look_again(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    index: u64,
) -> Result<Option<String>, DbError> {
    session.rollback().await?;
    read_head(session, dialect).await?;
    writer_of(session, index).await
}
