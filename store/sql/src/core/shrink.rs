//! Giving back the end of the table `kine` on Postgres.
//!
//! A table can only be cut where it is empty, and what compaction leaves of keys that
//! change all the time are the newest rows, which are at its end. Where these are few
//! they are written once more: their new copies go to pages before, as vacuuming has
//! these taken first.
//!
//! Other sessions can prevent that for a while. VACUUM keeps rows that a snapshot might see, and a
//! snapshot, however short, reaches back to the oldest open transaction in any database of the
//! server; and VACUUM truncates only if it gets an exclusive lock. The work is then postponed.

use std::time::{Duration, Instant};

use crate::db::{DbError, Session};

/// Pages below which nothing is done: 8 MiB.
const WORTH: i64 = 1024;
/// Bytes of a row beside its values, about.
const ROW: i64 = 100;
/// Rows written in one transaction, and how many at most.
const STEP: i64 = 200;
const MOST: i64 = 50_000;
/// A copy stays in its page where there is room. Copies of one transaction fill it up,
/// so that this many suffice for the last rows.
const COPIES: usize = 100;
const LAST: i64 = 20;
/// Pages below which an empty end is not waited for.
const NEGLIGIBLE: i64 = 128;
/// How often blocked work is resumed, and the pauses before: doubling, for about 100 s in all.
const RESUMPTIONS: u32 = 15;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);

/// A shrinking that another session's snapshot or lock has blocked.
#[derive(Debug)]
pub(crate) struct Postponed {
    resumed: u32,
    due: Instant,
}

impl Postponed {
    fn after(resumed: u32) -> Option<Self> {
        if resumed == RESUMPTIONS {
            tracing::info!("other sessions prevent shrinking table kine; retrying after the next compaction");
            return None;
        }
        Some(Self { resumed, due: Instant::now() + (FIRST_PAUSE * (1 << resumed)).min(LONGEST_PAUSE) })
    }

    pub(crate) fn is_due(&self) -> bool {
        Instant::now() >= self.due
    }

    /// # Errors
    /// As [`shrink`].
    pub(crate) async fn resume(self, session: &mut dyn Session) -> Result<Option<Self>, DbError> {
        vacuum(session).await?;
        Ok(match attempt(session, NEGLIGIBLE).await? {
            Attempt::Done => None,
            Attempt::Blocked => Self::after(self.resumed + 1),
        })
    }
}

enum Attempt {
    Done,
    Blocked,
}

/// Empties and cuts the second half of the table, where it holds little. The table was
/// vacuumed just before.
///
/// # Errors
/// The database failed; the rows are as they were.
pub(crate) async fn shrink(session: &mut dyn Session) -> Result<Option<Postponed>, DbError> {
    Ok(match attempt(session, WORTH).await? {
        Attempt::Done => None,
        Attempt::Blocked => Postponed::after(0),
    })
}

async fn attempt(session: &mut dyn Session, min_pages: i64) -> Result<Attempt, DbError> {
    let (bytes, pages) = size(session).await?;
    if pages < min_pages {
        return Ok(Attempt::Done);
    }
    let end = format!("ctid >= '({},0)'", pages / 2);
    let (rows, held) = live(session, &end).await?;
    if rows > MOST || held > bytes / 8 {
        return Ok(Attempt::Done);
    }
    let write = |count: i64| {
        format!(
            "UPDATE kine SET id = id WHERE ctid = ANY(ARRAY(SELECT ctid FROM kine WHERE {end} ORDER BY ctid \
             DESC LIMIT {count}))"
        )
    };
    // A table that grows has no free page: VACUUM had to keep the removed rows.
    for _ in 0..=rows / STEP {
        session.execute(&write(STEP), &[]).await?;
        if size(session).await?.1 > pages {
            return Ok(Attempt::Blocked);
        }
    }
    session.begin().await?;
    for _ in 0..COPIES {
        if session.execute(&write(LAST), &[]).await? == 0 {
            break;
        }
        if size(session).await?.1 > pages {
            session.rollback().await?;
            return Ok(Attempt::Blocked);
        }
    }
    session.commit().await?;
    vacuum(session).await?;
    // An end without live rows that is still there was not truncated.
    let (_, pages) = size(session).await?;
    let last_eighth = format!("ctid >= '({},0)'", pages - pages / 8);
    let is_blocked = pages >= NEGLIGIBLE && live(session, &last_eighth).await?.0 == 0;
    Ok(if is_blocked { Attempt::Blocked } else { Attempt::Done })
}

async fn vacuum(session: &mut dyn Session) -> Result<(), DbError> {
    // Otherwise it may leave pages with a few dead rows as they are.
    session.execute("VACUUM (INDEX_CLEANUP ON) kine", &[]).await.map(drop)
}

/// Bytes and pages of the table.
async fn size(session: &mut dyn Session) -> Result<(i64, i64), DbError> {
    let (bytes, page) =
        two(session, "SELECT pg_relation_size('kine'), current_setting('block_size')::bigint").await?;
    Ok((bytes, bytes / page.max(1)))
}

/// The number of live rows that meet a condition, and their bytes.
async fn live(session: &mut dyn Session, condition: &str) -> Result<(i64, i64), DbError> {
    let sql = format!(
        "SELECT COUNT(*), COALESCE(SUM({ROW} + COALESCE(pg_column_size(value), 0) + \
         COALESCE(pg_column_size(old_value), 0)), 0)::bigint FROM kine WHERE {condition}"
    );
    two(session, &sql).await
}

async fn two(session: &mut dyn Session, sql: &str) -> Result<(i64, i64), DbError> {
    let rows = session.query(sql, &[]).await?;
    rows.first().map_or(Ok((0, 0)), |row| Ok((row.int(0)?, row.int(1)?)))
}
