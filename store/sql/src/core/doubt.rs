//! Commits that were not answered: whether they happened is asked of the log,
//! under the lock of the head, so that a commit that is still under way has
//! ended. An [optimistic](super::optimistic) one may not have taken the lock yet, and is fenced off.

use std::sync::Arc;
use std::time::Duration;

use skiff_store::NodeError;
use skiff_store::mvcc::Prepared;
use skiff_store::pb::skiff::v1::CommandBatch;

use super::batch::{Step, advance};
use super::failure::Failure;
use super::head::{Head, lock_head};
use super::jobs::{Batched, Job};
use super::replica::{follow, refill};
use super::writer::{apply, transaction_name};
use super::{Core, log};
use crate::db::{DbError, DbErrorKind, Session};

/// Pause after the replica could not be filled anew.
const RELOAD_PAUSE: Duration = Duration::from_secs(1);

/// A batch whose commit was not answered.
pub(crate) struct InDoubt {
    /// What was answered instead.
    pub(crate) error: DbError,
    /// What the batch does.
    pub(crate) prepared: Prepared,
    /// Index of its entry.
    pub(crate) index: u64,
    /// Names its transaction.
    pub(crate) writer: String,
    /// Who waits for it.
    pub(crate) batched: Batched,
    /// It was sent without the lock of the head, so it may yet arrive.
    pub(crate) optimistic: bool,
}

enum Verdict {
    Committed,
    Not,
    Forgotten,
}

impl InDoubt {
    /// Finds out whether the commit happened, and answers then; otherwise gives
    /// back the jobs, which are to be done again.
    pub(crate) async fn resolve(self, core: &Arc<Core>) -> Vec<Job> {
        let InDoubt { error, prepared, index, writer, batched, optimistic } = self;
        tracing::warn!(%error, index, "the outcome of a commit is unknown; checking the log");
        core.health.write_failed();
        let mut pause = core.health.failed(&error);
        loop {
            if !core.sleep(pause).await {
                batched.refuse(&NodeError::Stopped.into());
                return Vec::new();
            }
            if !batched.is_wanted() {
                return Vec::new();
            }
            match was_committed(core, index, &writer, optimistic).await {
                Ok(Verdict::Committed) => {
                    batched.answer(prepared.into_outcomes());
                    return Vec::new();
                }
                Ok(Verdict::Not) => return batched.into_jobs(),
                Ok(Verdict::Forgotten) => {
                    batched.refuse(&NodeError::TimeoutConnectionLost.into());
                    return Vec::new();
                }
                Err(Failure::Database(error)) => pause = core.health.failed(&error),
                Err(Failure::Busy) => {
                    let followed = core.until_stop(follow_now(core)).await;
                    pause = if matches!(followed, Some(Err(_))) { RELOAD_PAUSE } else { Duration::ZERO };
                }
                Err(Failure::Behind) => {
                    let filled = core.until_stop(refill(core)).await;
                    pause = if matches!(filled, Some(Err(_))) { RELOAD_PAUSE } else { Duration::ZERO };
                }
                Err(_) => {
                    batched.refuse(&NodeError::TimeoutConnectionLost.into());
                    return Vec::new();
                }
            }
        }
    }
}

async fn follow_now(core: &Core) -> Result<(), Failure> {
    follow(core, core.db.session().await?.as_mut()).await
}

async fn was_committed(
    core: &Arc<Core>,
    index: u64,
    writer: &str,
    optimistic: bool,
) -> Result<Verdict, Failure> {
    let mut session = core.db.session().await?;
    session.begin().await?;
    let head = lock_head(session.as_mut(), core.db.dialect()).await?;
    let verdict = if head.index < index {
        Verdict::Not
    } else {
        match log::writer_of(session.as_mut(), index).await? {
            Some(found) if found == writer => Verdict::Committed,
            Some(_) => Verdict::Not,
            None => Verdict::Forgotten,
        }
    };
    if head.may_lag && !matches!(verdict, Verdict::Committed) {
        let text = "the connected database server is read-only and may not have the latest commits yet";
        return Err(DbError::new(DbErrorKind::ReadOnly, text).into());
    }
    if optimistic && head.index + 1 == index {
        fence(core, session.as_mut(), &head).await?;
        core.health.answered();
        return Ok(Verdict::Not);
    }
    core.health.answered();
    if matches!(verdict, Verdict::Committed) {
        // Whoever is answered reads what it wrote.
        let mut replica = core.lock_replica_briefly(&head).await?;
        replica.catch_up(core, session.as_mut(), &head).await?;
    }
    session.rollback().await?;
    Ok(verdict)
}

/// Commits an empty entry, so that a call that expects `head` fails its check whenever it arrives. Otherwise both it
/// and the retry could be applied.
async fn fence(core: &Core, session: &mut dyn Session, head: &Head) -> Result<(), Failure> {
    let mut replica = core.lock_replica_briefly(head).await?;
    replica.catch_up(core, session, head).await?;
    let (index, writer, commands) = (head.index + 1, transaction_name(), CommandBatch::default());
    let prepared = core.mvcc.prepare(&[log::entry(index, commands.clone())])?;
    let step = Step {
        index,
        revision: prepared.revision(),
        state: prepared.stored_state(),
        commands: &commands,
        writer: &writer,
    };
    advance(session, core.db.dialect(), step).await?;
    log::commit(session, core.db.dialect(), index, &writer).await?;
    apply(core, &mut replica, prepared, index, writer).await.map(drop)
}
