//! Commits a change of one key in one round trip, on Postgres and SQLite.
//!
//! The command is evaluated on the replica before the head is locked. One call then locks the head, checks that it
//! is where the replica is, writes the rows that [`super::batch`] would, and commits. If the check fails, nothing is
//! written and the writer takes its ordinary transaction.
//!
//! Not here: batches, which share their round trips already, and commands that change nothing, whose response is
//! only valid once the head has been read.

use std::time::Instant;

use prost::Message;
use skiff_store::failpoint::{Point, reach};
use skiff_store::mvcc::Prepared;
use skiff_store::pb::skiff::v1::{Command, CommandBatch};

use super::batch::{INSERT_LOG, UPDATE_HEAD, announce};
use super::doubt::InDoubt;
use super::failure::Failure;
use super::head::is_recorded_sql;
use super::jobs::{Batched, Job, Work};
use super::replica::follow;
use super::rows::{Insert, Rows};
use super::writer::{apply, transaction_name};
use super::{Core, REPLICA_PATIENCE, log};
use crate::db::{DbError, DbErrorKind, Dialect, DialectKind, LOCK_TIMEOUT, Session, Value};
use crate::metrics::METRICS;

/// The largest command that is evaluated on a worker thread of the runtime.
const MAX_BYTES: usize = 256 << 10;
/// `SQLITE_CONSTRAINT_NOTNULL`.
const SQLITE_NOT_NULL: &str = "1299";
/// Selects the head if it has this index, revision and writer, and no kine has written since.
const UNCHANGED_HEAD: &str = "FROM skiff_head WHERE id = 1 AND log_index = ? AND revision = ? AND \
    (SELECT writer FROM skiff_log WHERE idx = skiff_head.log_index) = ? AND (SELECT MAX(id) FROM kine) <= revision";

/// The result of an attempt whose outcome is known.
pub(super) enum Outcome {
    /// The job has its response.
    Committed,
    /// Nothing was sent.
    Ineligible,
    /// Nothing was written. The session may be unusable.
    Rejected,
}

/// Commits `jobs` and takes them out, if they are a single change of one key.
///
/// # Errors
/// [`Failure::Unknown`]; faults of the replica.
pub(super) async fn commit(
    core: &Core,
    session: &mut dyn Session,
    jobs: &mut Vec<Job>,
) -> Result<Outcome, Failure> {
    let kind = core.db.dialect().kind();
    let [Job { work: Work::Command(command), .. }] = &jobs[..] else { return Ok(Outcome::Ineligible) };
    if !matches!(kind, DialectKind::Postgres | DialectKind::Sqlite) || command.encoded_len() > MAX_BYTES {
        return Ok(Outcome::Ineligible);
    }
    let begun = Instant::now();
    let mut replica = match tokio::time::timeout(REPLICA_PATIENCE, core.replica.lock()).await {
        Ok(replica) if !replica.broken && replica.hold.is_none() => Some(replica),
        _ => return Ok(Outcome::Ineligible),
    };
    let (index, writer) = (core.mvcc.applied_index() + 1, transaction_name());
    let Some((prepared, statement)) = plan(core, command, index, &writer) else {
        return Ok(Outcome::Ineligible);
    };

    reach(Point::SqlWritten);
    let result = {
        let mut call = session.transact(&statement.sql, &statement.arguments);
        match tokio::time::timeout(REPLICA_PATIENCE, &mut call).await {
            Ok(result) => result,
            Err(_) => {
                // Readers need the replica, and so may the holder of a lock that the call waits for.
                drop(replica.take());
                call.await
            }
        }
    };
    let result = match result {
        Ok(None | Some(0)) => return Ok(Outcome::Rejected),
        Err(error) if wrote_nothing(&error) => return Ok(Outcome::Rejected),
        result => result,
    };
    METRICS.batch.observe(1.0);
    let applied = match (result, replica) {
        (Err(error), _) => Err((error, prepared)),
        (Ok(_), Some(mut replica)) => {
            reach(Point::SqlCommitted);
            Ok(apply(core, &mut replica, prepared, index, writer.clone()).await?)
        }
        (Ok(_), None) => {
            reach(Point::SqlCommitted);
            match core.until_stop(follow(core, session)).await {
                Some(Ok(())) => Ok(prepared.into_outcomes()),
                Some(Err(Failure::Database(error))) => Err((error, prepared)),
                _ => Err((DbError::new(DbErrorKind::Other, "failed to read a commit back"), prepared)),
            }
        }
    };
    let batched = Batched::new(std::mem::take(jobs), vec![1], 0);
    match applied {
        Ok(outcomes) => {
            METRICS.commits.observe(begun.elapsed().as_secs_f64());
            batched.answer(outcomes);
            Ok(Outcome::Committed)
        }
        Err((error, prepared)) => {
            Err(Failure::Unknown(Box::new(InDoubt { error, prepared, index, writer, batched })))
        }
    }
}

fn wrote_nothing(error: &DbError) -> bool {
    use DbErrorKind::{Denied, DiskFull, Missing, ReadOnly, Retry, UniqueViolation};
    matches!(error.kind(), UniqueViolation | Retry | ReadOnly | DiskFull | Denied | Missing)
        || error.code() == Some(SQLITE_NOT_NULL)
}

/// Evaluates `command` as entry `index`. The caller holds the replica.
fn plan(core: &Core, command: &Command, index: u64, writer: &str) -> Option<(Prepared, Statement)> {
    let (dialect, revision) = (core.db.dialect(), core.mvcc.revision());
    let last_writer = core.tail.of(index - 1)?;
    let commands = CommandBatch { commands: vec![command.clone()] };
    let encoded = commands.encode_to_vec();
    let prepared = core.mvcc.prepare_at_once(&[log::entry(index, commands)])?;
    if !prepared.changes_one_key() {
        return None;
    }
    let (kine, version) = Rows::of(&prepared, dialect, revision).ok()?.into_single()?;
    let write = Write {
        expected: [Value::Int(index as i64 - 1), Value::Int(revision), Value::Text(last_writer)],
        head: [
            Value::Int(index as i64),
            Value::Int(prepared.revision()),
            Value::Bytes(prepared.stored_state()),
        ],
        index: Value::Int(index as i64),
        writer: Value::Text(writer.to_owned()),
        entry: Value::Bytes(encoded.into()),
        kine,
        version,
    };
    let statement = match dialect.kind() {
        DialectKind::Postgres => write.postgres(dialect, announce(index, prepared.revision())),
        _ => write.sqlite(dialect),
    };
    Some((prepared, statement))
}

#[derive(Default)]
struct Statement {
    sql: String,
    arguments: Vec<Value>,
}

impl Statement {
    fn push(&mut self, sql: &[&str], arguments: impl IntoIterator<Item = Value>) {
        self.sql.extend(sql.iter().copied());
        self.arguments.extend(arguments);
    }
}

/// What the call checks and writes.
struct Write {
    /// The arguments of [`UNCHANGED_HEAD`].
    expected: [Value; 3],
    /// The arguments of [`UPDATE_HEAD`].
    head: [Value; 3],
    index: Value,
    writer: Value,
    entry: Value,
    kine: Insert,
    version: Option<Insert>,
}

impl Write {
    /// Every insert selects from the updated head, and so has no row if that has moved or is locked.
    fn postgres(self, dialect: &dyn Dialect, announce: (String, [Value; 3])) -> Statement {
        let mut out = Statement::default();
        out.push(&["WITH head AS (", UPDATE_HEAD], self.head);
        out.push(&[" AND EXISTS (SELECT 1 ", UNCHANGED_HEAD], self.expected);
        out.push(&[" AND ", &is_recorded_sql(dialect), " FOR UPDATE SKIP LOCKED)"], []);
        out.push(&[" RETURNING set_config('lock_timeout', '", LOCK_TIMEOUT, "', true))"], []);
        out.push(
            &[", entry AS (", INSERT_LOG, " SELECT ?, ", dialect.now_millis(), ", ?, ? FROM head)"],
            [self.index, self.writer, self.entry],
        );
        if let Some(row) = self.version {
            out.push(&[", versioned AS (", row.into, "SELECT ", row.values, " FROM head)"], row.arguments);
        }
        out.push(&[" ", self.kine.into, "SELECT ", self.kine.values, " FROM head"], self.kine.arguments);
        out.push(&[" RETURNING ", announce.0.as_str()], announce.1);
        out
    }

    /// If the head has moved, the entry's writer is NULL, which the table refuses.
    fn sqlite(self, dialect: &dyn Dialect) -> Statement {
        let mut out = Statement::default();
        out.push(
            &[INSERT_LOG, " VALUES (?, ", dialect.now_millis(), ", (SELECT ? "],
            [self.index, self.writer],
        );
        out.push(&[UNCHANGED_HEAD], self.expected);
        out.push(&["), ?); "], [self.entry]);
        for row in [self.kine].into_iter().chain(self.version) {
            out.push(&[row.into, "VALUES (", row.values, "); "], row.arguments);
        }
        out.push(&[UPDATE_HEAD], self.head);
        out
    }
}
