//! Bringing the replica up to what the database says.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use skiff_store::Result;
use skiff_store::mvcc::{Entry, EntryOutcome};

use super::confirm::confirm;
use super::engines::Engines;
use super::failover::{self, Accept, Horizon};
use super::head::{Head, read_primary};
use super::hold::Hold;
use super::{Core, blocking, failure::Failure, load, log};
use crate::db::{DbError, DbErrorKind, Session};
use crate::metrics::METRICS;

/// Entries read at once, at most and at least. The first is one that the replica has.
const MAX_PAGE: usize = 32;
const MIN_PAGE: usize = 2;
/// For a confirmation under the lock of the head. The writers that wait for that may hold all of a pooler's sessions.
const LOCKED_CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Brings the replica up to the head, outside of a transaction: nobody waits for a
/// lock of ours meanwhile, however long it takes.
///
/// # Errors
/// As [`Replica::catch_up`].
pub(crate) async fn follow(core: &Core, session: &mut dyn Session) -> Result<(), Failure> {
    core.replica.lock().await.follow(core, session).await
}

/// Does what [`Failure::Behind`] asks for, unless another task has meanwhile.
///
/// # Errors
/// [`Failure::Database`] or [`Failure::Store`].
pub(crate) async fn recover(core: &Core) -> Result<(), Failure> {
    let mut replica = core.replica.lock().await;
    let mut session = replica.reconcile(core).await?;
    let followed = replica.follow(core, session.as_mut()).await;
    drop(session);
    match followed {
        Err(Failure::Behind) => replica.reload(core).await,
        followed => followed,
    }
}

/// The right to change the replica.
pub(crate) struct Replica {
    pub(crate) engines: Engines,
    /// Applying failed half-way: only filling it again helps.
    pub(crate) broken: bool,
    /// Keeps the log until it is caught up with.
    pub(crate) hold: Option<Hold>,
    horizon: Horizon,
    /// Small after a failure, so that large entries pass a slow link within the timeout.
    page: usize,
}

impl Replica {
    pub(super) fn new(engines: Engines, hold: Option<Hold>, horizon: Horizon) -> Self {
        Self { engines, broken: false, hold, horizon, page: MAX_PAGE }
    }

    async fn follow(&mut self, core: &Core, session: &mut dyn Session) -> Result<(), Failure> {
        let head = read_primary(session, core.db.dialect()).await?;
        self.catch_up(core, session, &head).await
    }

    /// Applies the entries that the log holds beyond the replica's position,
    /// up to `head`.
    ///
    /// # Errors
    /// The database or the replica's engine failed: to be tried again.
    /// [`Failure::Behind`]: only [`recover`] helps.
    pub(crate) async fn catch_up(
        &mut self,
        core: &Core,
        session: &mut dyn Session,
        head: &Head,
    ) -> Result<(), Failure> {
        if self.broken || !core.may_serve(head) {
            return Err(Failure::Behind);
        }
        if head.index < core.mvcc.applied_index() || core.tail.contradicts(head) {
            return Err(diverged(session));
        }
        if head.index == core.mvcc.applied_index() && head.writer.is_none() {
            // The lock was waited for: the entry may be one that the statement could not see.
            let writer = log::writer_of(session, head.index).await?;
            if core.tail.contradicts(&Head { writer, ..head.clone() }) {
                return Err(diverged(session));
            }
        }
        while core.mvcc.applied_index() < head.index {
            let entries = self.next_entries(core, session).await?;
            if let Some((last, writer)) = entries.last().filter(|_| head.primary.is_synchronous) {
                let (dialect, writer) = (core.db.dialect(), Some(writer.as_str()));
                match session.in_transaction() {
                    true => {
                        let beside = async {
                            confirm(core.session().await?.as_mut(), dialect, last.index, writer).await
                        };
                        tokio::time::timeout(LOCKED_CONFIRM_TIMEOUT, beside)
                            .await
                            .map_err(|_| Failure::Busy)??;
                    }
                    false => confirm(session, dialect, last.index, writer).await?,
                }
            }
            self.apply(core, entries).await.map_err(|error| {
                tracing::error!(%error, "failed to apply the log to the replica");
                Failure::Behind
            })?;
        }
        if core.position.borrow().primary != head.primary.id {
            core.position.send_modify(|position| position.set_primary(head.primary.id));
        }
        self.hold = None;
        Ok(())
    }

    /// At least one entry that follows the replica's, up to the next gap in the log.
    async fn next_entries(
        &mut self,
        core: &Core,
        session: &mut dyn Session,
    ) -> Result<Vec<(Entry, String)>, Failure> {
        let (applied, page) = (core.mvcc.applied_index(), std::mem::replace(&mut self.page, MIN_PAGE));
        let mut entries = log::read(session, applied, page).await?;
        self.page = (page * 2).min(MAX_PAGE);
        if entries.first().is_some_and(|(entry, _)| entry.index == applied) {
            let (_, writer) = entries.remove(0);
            if core.tail.of(applied).is_some_and(|ours| ours != writer) {
                return Err(diverged(session));
            }
        }
        match entries.first() {
            Some((entry, _)) if entry.index == applied + 1 => Ok(entries),
            // They have been pruned, or left out.
            _ => Err(Failure::Behind),
        }
    }

    async fn apply(&mut self, core: &Core, entries: Vec<(Entry, String)>) -> Result<()> {
        let mvcc = core.mvcc.clone();
        let (entries, mut writers): (Vec<Entry>, Vec<String>) = entries.into_iter().unzip();
        // Also if this is cancelled: the entries would be applied, and their transaction unknown.
        self.broken = true;
        let outcomes = blocking(move || mvcc.apply(&entries)).await?;
        self.broken = false;
        if let Some(writer) = writers.pop() {
            core.tail.note(core.mvcc.applied_index(), writer);
        }
        self.caught_up(core, &outcomes);
        Ok(())
    }

    /// As [`Replica::applied`], for what another server or a kine wrote.
    pub(crate) fn caught_up(&mut self, core: &Core, outcomes: &[EntryOutcome]) {
        core.catch_ups.fetch_add(1, Ordering::Relaxed);
        self.applied(core, outcomes);
    }

    /// Notes what was applied.
    pub(crate) fn applied(&mut self, core: &Core, outcomes: &[EntryOutcome]) {
        let now = core.clock.now();
        for outcome in outcomes.iter().filter(|outcome| !outcome.tokens.is_empty()) {
            core.tokens.apply(&outcome.tokens, now);
        }
        let (index, revision) = (core.mvcc.applied_index(), core.mvcc.revision());
        self.horizon.advance(index, outcomes.len() as u64, Instant::now());
        core.position.send_modify(|position| {
            (position.index, position.revision, position.writer) = (index, revision, core.tail.of(index));
        });
    }

    fn accept(&self, core: &Core) -> Accept {
        if core.stop_on_lost_commits { Accept::Nothing } else { Accept::After(self.horizon.index()) }
    }

    /// Runs [`failover::reconcile`]; returns its session.
    async fn reconcile(&self, core: &Core) -> Result<Box<dyn Session>, Failure> {
        core.check_running()?;
        let seen = core.position.borrow().clone();
        let mut session = core.session().await?;
        let reconciled =
            failover::reconcile(core.db.as_ref(), session.as_mut(), &seen, self.accept(core)).await;
        reconciled.map_err(|failure| stop_if_refused(core, failure))?;
        failover::report(core, session.as_mut()).await?;
        Ok(session)
    }

    /// Fills the replica again from the tables. May take minutes: not while
    /// others wait for a lock in the database.
    ///
    /// # Errors
    /// [`Failure::Database`] or [`Failure::Store`].
    pub(crate) async fn reload(&mut self, core: &Core) -> Result<(), Failure> {
        tracing::info!(index = core.mvcc.applied_index(), "reloading the replica");
        METRICS.reloads.inc();
        let (seen, accept) = (core.position.borrow().clone(), self.accept(core));
        let filled = load(&core.db, &mut self.engines, &seen, accept).await;
        let (engine, loaded, hold) = filled.map_err(|failure| stop_if_refused(core, failure))?;
        let mvcc = core.mvcc.clone();
        self.broken = true;
        blocking(move || mvcc.install(engine)).await?;
        core.replica_compacted.store(0, Ordering::Release);
        self.hold = hold;
        core.position.send_modify(|position| position.set_primary(loaded.primary));
        loaded.note(&core.tail);
        drop(tokio::task::spawn_blocking(self.engines.installing()));
        core.tokens.clear();
        self.broken = false;
        self.applied(core, &[]);
        Ok(())
    }
}

/// The database lacks an entry of the replica.
fn diverged(session: &dyn Session) -> Failure {
    if session.in_transaction() && session.commit_needs_proof() {
        // What another node wrote has undone the transaction since, and is in the replica already.
        return DbError::new(DbErrorKind::Retry, "another node of the cluster committed first").into();
    }
    Failure::Behind
}

fn stop_if_refused(core: &Core, failure: Failure) -> Failure {
    let Failure::Refused(refusal) = failure else { return failure };
    let error = skiff_store::Error::from(refusal);
    core.health.fail(error.clone());
    error.into()
}
