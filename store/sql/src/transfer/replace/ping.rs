//! Finding running servers that MySQL's `processlist` does not show: those on other nodes, and those of other accounts.
//!
//! A restore inserts a row into `skiff_progress`, and any server that sees it deletes it. Unlike a heartbeat this has
//! an idle server write nothing. kine and older releases do not answer, and are found only if they write.

use std::time::{Duration, Instant};

use crate::db::{Database, DbError, DbErrorKind, DialectKind, Session};

/// Servers look for the row every second.
const WAIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

const ASK: &str = "REPLACE INTO skiff_progress (name, value) VALUES ('restore-ping', 0)";
const LOOK: &str = "SELECT COUNT(*) FROM skiff_progress WHERE name = 'restore-ping'";
const ANSWER: &str = "DELETE FROM skiff_progress WHERE name = 'restore-ping'";
const NEWEST: &str = "SELECT MAX(id) FROM kine";

/// Tells a restore, if one asks, that this server is running.
///
/// # Errors
/// The database failed.
pub(crate) async fn answer_restore(db: &dyn Database) -> Result<(), DbError> {
    if matches!(db.dialect().kind(), DialectKind::Mysql | DialectKind::Mariadb) {
        let mut session = db.session().await?;
        // A privileged account could write to a replica too.
        let look = format!("{LOOK} AND {} = 0", db.dialect().may_lag());
        if number(session.as_mut(), &look).await? == Some(1) {
            session.execute(ANSWER, &[]).await?;
        }
    }
    Ok(())
}

/// Whether the database server may have replicas or other nodes.
pub(super) async fn may_replicate(session: &mut dyn Session) -> Result<bool, DbError> {
    let sql = "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('log_bin', 'wsrep_on') AND Value = 'ON'";
    Ok(!session.query(sql, &[]).await?.is_empty())
}

/// Whether a server answers or writes. With `again`, a row that is still unanswered spares the wait.
pub(super) async fn any_unlisted(db: &dyn Database, again: bool) -> Result<bool, DbError> {
    let mut session = db.session().await?;
    let session = session.as_mut();
    // This table takes the same privilege as the sessions of other accounts: PROCESS.
    let sees_all = number(session, "SELECT COUNT(*) FROM information_schema.innodb_trx").await?.is_some();
    if (sees_all && !may_replicate(session).await?) || (again && number(session, LOOK).await? == Some(1)) {
        return Ok(false);
    }
    let newest = number(session, NEWEST).await?;
    let asked = if_usable(session.execute(ASK, &[]).await)?.is_some();
    let begun = Instant::now();
    while (asked || newest.is_some()) && begun.elapsed() < WAIT {
        tokio::time::sleep(PAUSE).await;
        if (asked && number(session, LOOK).await? == Some(0)) || number(session, NEWEST).await? != newest {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn number(session: &mut dyn Session, sql: &str) -> Result<Option<i64>, DbError> {
    if_usable(session.query(sql, &[]).await)?
        .unwrap_or_default()
        .first()
        .map_or(Ok(None), |row| row.opt_int(0))
}

/// `None` for a table that is missing, forbidden or damaged, which must not prevent a restore.
fn if_usable<T>(result: Result<T, DbError>) -> Result<Option<T>, DbError> {
    match result {
        Err(error)
            if matches!(error.kind(), DbErrorKind::Missing | DbErrorKind::Denied | DbErrorKind::Other) =>
        {
            Ok(None)
        }
        other => other.map(Some),
    }
}
