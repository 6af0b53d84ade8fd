//! Commits that were not answered: whether they happened is asked of the log,
//! under the lock of the head, so that a commit that is still under way has
//! ended. One that is [optimistic](super::optimistic), or on another node of a cluster, may not have taken that lock,
//! so an entry that is not found is fenced off. One that is found is acknowledged once the replica has it, and so after
//! it was [confirmed](super::confirm).

use std::sync::Arc;
use std::time::Duration;

use skiff_store::NodeError;
use skiff_store::mvcc::Prepared;
use skiff_store::pb::skiff::v1::CommandBatch;

use super::batch::{Step, advance};
use super::failure::Failure;
use super::head::{Head, lock_head};
use super::jobs::{Batched, Job};
use super::replica::recover;
use super::writer::{apply, transaction_name};
use super::{Core, log};
use crate::db::{DbError, Session};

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
        let InDoubt { error, prepared, index, writer, batched } = self;
        tracing::warn!(%error, index, "the outcome of a commit is unknown; checking the log");
        core.health.write_failed(&error);
        let mut pause = core.health.failed(&error);
        loop {
            if !core.sleep(pause).await {
                batched.refuse(&NodeError::Stopped.into());
                return Vec::new();
            }
            if !batched.is_wanted() {
                return Vec::new();
            }
            match was_committed(core, index, &writer).await {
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
                Err(Failure::Busy | Failure::Behind) => {
                    pause = match core.until_stop(recover(core)).await {
                        Some(Err(_)) => RELOAD_PAUSE,
                        _ => Duration::ZERO,
                    };
                }
                Err(_) => {
                    batched.refuse(&NodeError::TimeoutConnectionLost.into());
                    return Vec::new();
                }
            }
        }
    }
}

async fn was_committed(core: &Arc<Core>, index: u64, writer: &str) -> Result<Verdict, Failure> {
    let mut session = core.session().await?;
    session.begin_short().await?;
    let head = lock_head(session.as_mut(), core.db.dialect()).await?;
    let verdict = if head.index < index {
        Verdict::Not
    } else {
        match log::writer_of(session.as_mut(), index).await? {
            Some(found) if found == writer => Verdict::Committed,
            Some(_) => Verdict::Not,
            // The log is pruned from its start, so this index was left out after a failover.
            None if log::begins_before(session.as_mut(), index).await? => Verdict::Not,
            None => Verdict::Forgotten,
        }
    };
    // No verdict counts from a database that contradicts the replica, and whoever is answered reads what it wrote.
    core.lock_replica_briefly(&head).await?.catch_up(core, session.as_mut(), &head).await?;
    if head.index + 1 == index {
        fence(core, session.as_mut(), &head).await?;
        core.health.answered();
        return Ok(Verdict::Not);
    }
    core.health.answered();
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
