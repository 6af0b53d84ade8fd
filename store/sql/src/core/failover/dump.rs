//! A dump that is loaded in place. Unlike a failover it replaces one table after the other, and what is written or
//! read in between belongs to no state.

use super::Refusal;
use crate::core::failure::Failure;
use crate::db::{DbError, DbErrorKind, Dialect, DialectKind, Session};

/// `pg_dump` adds the keys after all rows, and this table's last.
const POSTGRES_IS_LOADING: &str =
    "SELECT 1 FROM pg_class WHERE oid = 'skiff_version'::regclass AND NOT relhasindex";
/// The head was created after its last entry was written, or the log is not yet or no longer the head's.
const MYSQL_IS_REPLACED: &str = "SELECT 1 FROM information_schema.tables, skiff_head WHERE table_schema = DATABASE() AND \
     table_name = 'skiff_head' AND (log_index <> (SELECT COALESCE(MAX(idx), 0) FROM skiff_log) OR \
     UNIX_TIMESTAMP(create_time) * 1000 > (SELECT written_at FROM skiff_log WHERE idx = log_index))";

/// Checks that the tables are whole. `lost_in_place`: a running server misses commits, and the primary is the same.
///
/// # Errors
/// On PostgreSQL, one that passes when the dump is loaded. MySQL shows no such end, so there it is a refusal.
pub(super) async fn check_whole(
    session: &mut dyn Session,
    dialect: &dyn Dialect,
    lost_in_place: bool,
) -> Result<(), Failure> {
    let (sql, failure) = match dialect.kind() {
        DialectKind::Postgres => {
            let text = "table skiff_version has no primary key, as while a dump is being loaded";
            (POSTGRES_IS_LOADING, DbError::new(DbErrorKind::Missing, text).into())
        }
        DialectKind::Mysql | DialectKind::Mariadb if lost_in_place => {
            (MYSQL_IS_REPLACED, Refusal::TablesReplaced.into())
        }
        _ => return Ok(()),
    };
    if session.query(sql, &[]).await?.is_empty() { Ok(()) } else { Err(failure) }
}
