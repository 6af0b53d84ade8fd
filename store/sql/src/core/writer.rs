//! The writer: one a server. It takes what waits and commits it together.
//!
//! A transaction locks the head first, so that everything after happens in the
//! order of the locks, whatever the number of servers. What fails is tried
//! again as long as somebody waits for it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use skiff_store::mvcc::{Entry, EntryOutcome, Prepared};
use skiff_store::pb::skiff::v1::{Command, CommandBatch};
use skiff_store::{NodeError, Result};
use tokio::sync::{MutexGuard, mpsc};

use super::adopt::Found;
use super::batch::Batch;
use super::confirm::confirm_primary;
use super::doubt::InDoubt;
use super::failure::Failure;
use super::head::{Head, lock_head};
use super::jobs::{Batched, Job, Work, answer_adopted, refuse_all};
use super::optimistic::{self, Outcome};
use super::replica::{Replica, follow, recover};
use super::rows::{self, Rows};
use super::turn::Turn;
use super::{Core, TERM, adopt, blocking, leases, log, reserved_ids, store_error};
use crate::db::{DbError, DbErrorKind, IDLE_TIMEOUT, SHORT_IDLE_TIMEOUT, Session};
use crate::metrics::METRICS;

/// Requests committed together, and their bytes.
const MAX_JOBS: usize = 512;
const MAX_BYTES: usize = 4 << 20;
/// Rounds that another program may be faster before ids are reserved beside it, and
/// how many are reserved together.
const CROWDED: u32 = 4;
const MAX_RESERVED: usize = 16;
/// Attempts of a batch that the database refuses for what others do.
const MAX_REFUSALS: u32 = 50;
/// Ordinary transactions that must succeed after an optimistic commit has not, before the next is tried.
const OPTIMISTIC_BACKOFF: u32 = 8;

/// The writer's task.
pub(crate) struct Writer {
    core: Arc<Core>,
    queue: mpsc::Receiver<Job>,
    session: Option<Box<dyn Session>>,
    /// While another program writes so much that we always come too late: how
    /// many ids to reserve.
    crowd: Option<usize>,
    /// The replica is to be brought up to the head before the next attempt.
    follows: bool,
    /// An attempt failed after so long that the short idle timeout may be the cause. The long one holds until a success.
    slow: bool,
    /// What is left of [`OPTIMISTIC_BACKOFF`].
    backoff: u32,
    /// When the current attempt got the lock of the head.
    locked_at: Option<Instant>,
    turn: Turn,
}

impl Writer {
    pub(crate) fn new(core: Arc<Core>, queue: mpsc::Receiver<Job>) -> Self {
        Self {
            core,
            queue,
            session: None,
            crowd: None,
            follows: false,
            slow: false,
            backoff: 0,
            locked_at: None,
            turn: Turn::default(),
        }
    }

    /// Works until the store stops.
    pub(crate) async fn run(mut self) {
        let core = self.core.clone();
        let mut held: Option<Job> = None;
        loop {
            let first = match held.take() {
                Some(job) => job,
                None => match core.until_stop(self.queue.recv()).await.flatten() {
                    Some(job) => job,
                    None => return,
                },
            };
            let mut bytes = first.bytes();
            let mut jobs = vec![first];
            while jobs.len() < MAX_JOBS {
                let Ok(job) = self.queue.try_recv() else { break };
                bytes += job.bytes();
                if bytes > MAX_BYTES {
                    held = Some(job);
                    break;
                }
                jobs.push(job);
            }
            self.commit(jobs).await;
            if let Some(session) = self.session.as_deref_mut() {
                self.turn.leave(session).await;
            }
        }
    }

    /// Commits jobs together; one by one where the database refuses them
    /// together for a reason of one of them.
    async fn commit(&mut self, jobs: Vec<Job>) {
        let Err((jobs, error)) = self.try_commit(jobs).await else { return };
        if jobs.len() < 2 {
            return refuse_all(jobs, &store_error(&error));
        }
        for job in jobs {
            if let Err((jobs, error)) = self.try_commit(vec![job]).await {
                refuse_all(jobs, &store_error(&error));
            }
        }
    }

    /// Tries until the jobs are answered, or nobody waits any more.
    async fn try_commit(&mut self, mut jobs: Vec<Job>) -> Result<(), (Vec<Job>, DbError)> {
        let core = self.core.clone();
        let (mut refusals, mut rounds) = (0, 0);
        loop {
            jobs.retain(Job::is_wanted);
            if jobs.is_empty() {
                return Ok(());
            }
            if let Err(error) = core.check_running() {
                refuse_all(jobs, &error);
                return Ok(());
            }
            let attempted = self.attempt(&mut jobs).await;
            let was_slow = self.locked_at.take().is_some_and(|at| at.elapsed() >= SHORT_IDLE_TIMEOUT);
            self.slow = attempted.is_err() && (self.slow || was_slow);
            let next = match attempted {
                Ok(()) => {
                    core.health.answered();
                    self.backoff = self.backoff.saturating_sub(1);
                    (refusals, rounds) = (0, 0);
                    if jobs.is_empty() { Next::Answered } else { Next::Again(Duration::ZERO) }
                }
                Err(failure) => {
                    rounds += u32::from(failure.is_for_others());
                    if rounds >= CROWDED && self.crowd.is_none() {
                        self.crowd = Some(MAX_RESERVED);
                    }
                    self.after(failure, &mut jobs, &mut refusals).await
                }
            };
            match next {
                Next::Answered => return Ok(()),
                Next::Refused(error) => return Err((jobs, error)),
                Next::Again(pause) if core.sleep(pause).await => {}
                Next::Again(_) => {
                    refuse_all(jobs, &NodeError::Stopped.into());
                    return Ok(());
                }
            }
        }
    }

    /// What to do after an attempt failed.
    async fn after(&mut self, failure: Failure, jobs: &mut Vec<Job>, refusals: &mut u32) -> Next {
        match failure {
            Failure::Again => {
                self.roll_back().await;
                Next::Again(Duration::ZERO)
            }
            Failure::Busy => {
                // Whoever has it may need the lock of the head for what it does.
                self.roll_back().await;
                self.follows = true;
                self.turn.lost();
                Next::Again(Duration::ZERO)
            }
            Failure::Behind => {
                // Not under the lock of the head, which all servers wait for.
                self.roll_back().await;
                self.session = None;
                match self.core.until_stop(recover(&self.core)).await {
                    Some(Ok(())) | None => Next::Again(Duration::ZERO),
                    Some(Err(Failure::Database(error))) => self.after_refusal(error, jobs, refusals).await,
                    Some(Err(failure)) => {
                        refuse_all(std::mem::take(jobs), &failure.into());
                        Next::Answered
                    }
                }
            }
            Failure::Store(_) | Failure::Refused(_) => {
                self.session = None;
                refuse_all(std::mem::take(jobs), &failure.into());
                Next::Answered
            }
            Failure::Unknown(doubt) => {
                self.session = None;
                let mut left = doubt.resolve(&self.core).await;
                left.append(jobs);
                *jobs = left;
                if jobs.is_empty() { Next::Answered } else { Next::Again(Duration::ZERO) }
            }
            Failure::Database(error) => self.after_refusal(error, jobs, refusals).await,
        }
    }

    async fn after_refusal(&mut self, error: DbError, jobs: &mut Vec<Job>, refusals: &mut u32) -> Next {
        let passing = matches!(error.kind(), DbErrorKind::UniqueViolation | DbErrorKind::Retry);
        METRICS.retries.with_label_values(&[if passing { "true" } else { "false" }]).inc();
        if passing && *refusals < MAX_REFUSALS {
            *refusals += 1;
            self.turn.lost();
            self.roll_back().await;
            return Next::Again(Duration::from_millis(u64::from(*refusals)));
        }
        self.session = None;
        self.core.health.write_failed(&error);
        match error.kind() {
            DbErrorKind::Unreachable | DbErrorKind::ConnectionLost => {
                Next::Again(self.core.health.failed(&error))
            }
            // A new connection may reach the new primary.
            DbErrorKind::ReadOnly if *refusals == 0 => {
                *refusals += 1;
                Next::Again(Duration::ZERO)
            }
            DbErrorKind::ReadOnly | DbErrorKind::DiskFull | DbErrorKind::Denied => {
                refuse_all(std::mem::take(jobs), &store_error(&error));
                Next::Answered
            }
            _ => Next::Refused(error),
        }
    }

    async fn roll_back(&mut self) {
        if let Some(mut session) = self.session.take()
            && session.rollback().await.is_ok()
        {
            self.session = Some(session);
        }
    }

    /// Tries [`optimistic::commit`], unless other writers are likely to be first. True if it committed the jobs.
    async fn commit_optimistically(&mut self, jobs: &mut Vec<Job>) -> Result<bool, Failure> {
        if self.backoff > 0 || self.crowd.is_some() || self.follows || self.slow {
            return Ok(false);
        }
        let session = connected(&self.core, &mut self.session, false).await?;
        match optimistic::commit(&self.core, session, jobs).await {
            Ok(Outcome::Committed) => {
                self.core.health.written();
                Ok(true)
            }
            Ok(Outcome::Ineligible) => Ok(false),
            failed => {
                self.backoff = OPTIMISTIC_BACKOFF;
                self.roll_back().await;
                failed.map(|_| false)
            }
        }
    }

    /// Commits jobs, from the first on, and takes out those that are answered.
    async fn attempt(&mut self, jobs: &mut Vec<Job>) -> Result<(), Failure> {
        let core = self.core.clone();
        if self.commit_optimistically(jobs).await? {
            return Ok(());
        }
        let session = connected(&core, &mut self.session, self.slow).await?;
        if session.commit_needs_proof() {
            self.turn.wait(&core, session).await?;
        }
        if std::mem::take(&mut self.follows) {
            let followed = core.until_stop(follow(&core, session)).await;
            followed.unwrap_or_else(|| Err(Failure::Store(NodeError::Stopped.into())))?;
        }
        match self.slow {
            true => session.begin().await?,
            false => session.begin_short().await?,
        }
        let begun = Instant::now();
        let head = lock_head(session, core.db.dialect()).await?;
        self.locked_at = Some(Instant::now());
        let mut replica = core.lock_replica_briefly(&head).await?;
        replica.catch_up(&core, session, &head).await?;
        let behind = head.newest_row - head.revision;
        answer_adopted(jobs, core.mvcc.revision());
        if jobs.is_empty() {
            drop(replica);
            session.rollback().await?;
            return Ok(());
        }
        if behind > 0 {
            adopt::check_there(&core, session, &head).await?;
        } else {
            self.crowd = None;
        }
        let mut batch = jobs.len();
        let mut found = None;
        if let Some(room) = self.crowd
            && behind < adopt::PAGE as i64
            && jobs.iter().any(|job| !matches!(job.work, Work::Adopt(_)))
        {
            batch = batch.min(room);
            let (before, reserved) = among_others(&core, session, &mut replica, &head, batch).await?;
            self.crowd = Some(if reserved < batch { reserved } else { (room * 2).min(MAX_RESERVED) });
            batch = batch.min(reserved);
            found = Some(before);
        } else if behind > 0 {
            adopt::adopt(&core, session, &mut replica, &head).await?;
            answer_adopted(jobs, core.mvcc.revision());
            return Err(Failure::Again);
        }
        let rest = jobs.split_off(batch);
        let done = self.commit_batch(jobs, head, found, replica, begun).await;
        jobs.extend(rest);
        done
    }

    /// Commits jobs after what was found of another program, within the
    /// transaction that holds the head.
    async fn commit_batch(
        &mut self,
        jobs: &mut Vec<Job>,
        head: Head,
        found: Option<Found>,
        mut replica: MutexGuard<'_, Replica>,
        begun: Instant,
    ) -> Result<(), Failure> {
        let core = self.core.clone();
        let session = self.session.as_deref_mut().expect("a transaction is open");
        let limit = if found.is_some() { 1 } else { usize::MAX };
        let (own, counts) = expand(&core, session, jobs, limit).await?;
        let mut commands = found.as_ref().map(|found| found.commands.clone()).unwrap_or_default();
        let before = commands.len();
        commands.extend(own);
        let commands = CommandBatch { commands };
        let present = found.as_ref().map_or(head.revision, |found| found.through);
        let (prepared, rows) = prepare(&core, &head, &commands, present).await?;
        if core.health.writes_are_failing() && prepared.revision() == head.revision {
            // Only a commit with a row of `kine` shows that writes work again.
            rows::probe(session, head.revision + 1).await?;
        } else if prepared.is_empty() {
            drop(replica);
            // What was cleared away beside the log is to stay so.
            match jobs.iter().any(|job| matches!(job.work, Work::Expire)) {
                true => session.commit().await?,
                false => session.rollback().await?,
            }
            // The response, such as that of a failed compare, is a read.
            confirm_primary(&core, session, &head, begun).await?;
            Batched::new(std::mem::take(jobs), counts, before).answer(prepared.into_outcomes());
            return Ok(());
        }
        METRICS.batch.observe(commands.commands.len() as f64);
        let (index, writer) = (head.index + 1, transaction_name());
        let batch = Batch {
            prepared: &prepared,
            rows,
            index,
            commands: &commands,
            writer: &writer,
            compacted_before: core.mvcc.compact_revision(),
        };
        batch.write(session, core.db.dialect()).await?;
        if let Some(found) = &found {
            found.finish(&core, session).await?;
        }
        if let Err(error) = log::commit(session, core.db.dialect(), index, &writer).await {
            return Err(match error.kind() {
                // It was rolled back for certain.
                DbErrorKind::UniqueViolation
                | DbErrorKind::Retry
                | DbErrorKind::ReadOnly
                | DbErrorKind::DiskFull => error.into(),
                _ => {
                    let batched = Batched::new(std::mem::take(jobs), counts, before);
                    Failure::Unknown(Box::new(InDoubt { error, prepared, index, writer, batched }))
                }
            });
        }
        let outcomes = apply(&core, &mut replica, prepared, index, writer).await?;
        drop(replica);
        core.health.written();
        METRICS.commits.observe(begun.elapsed().as_secs_f64());
        Batched::new(std::mem::take(jobs), counts, before).answer(outcomes);
        Ok(())
    }
}

/// The writer's session, which is opened if there is none.
async fn connected<'a>(
    core: &Core,
    slot: &'a mut Option<Box<dyn Session>>,
    slow: bool,
) -> Result<&'a mut dyn Session, DbError> {
    let session = match slot.take() {
        Some(session) => session,
        None => core.db.session().await?,
    };
    let session: &mut dyn Session = &mut **slot.insert(session);
    core.limit(session, if slow { IDLE_TIMEOUT } else { Duration::ZERO });
    Ok(session)
}

/// Applies an entry that the database has committed to the replica.
pub(super) async fn apply(
    core: &Core,
    replica: &mut Replica,
    prepared: Prepared,
    index: u64,
    writer: String,
) -> Result<Vec<EntryOutcome>, Failure> {
    let applied = match core.mvcc.commit_at_once(prepared) {
        Ok(outcomes) => Ok(outcomes),
        Err(prepared) => {
            let mvcc = core.mvcc.clone();
            blocking(move || mvcc.commit(*prepared)).await
        }
    };
    let outcomes = applied.map_err(|error| {
        // It is durable; the replica is reloaded before it is read.
        tracing::error!(%error, "failed to apply a committed change to the replica");
        replica.broken = true;
        Failure::Store(NodeError::Timeout.into())
    })?;
    core.tail.note(index, writer);
    replica.applied(core, &outcomes);
    Ok(outcomes)
}

/// Draws ids beside another program that writes all the time, and finds what is
/// before them; answers how many ids there are as well.
async fn among_others(
    core: &Core,
    session: &mut dyn Session,
    replica: &mut Replica,
    head: &Head,
    count: usize,
) -> Result<(Found, usize), Failure> {
    let Some(reserved) = reserved_ids::reserve(session, count).await? else { return Err(Failure::Again) };
    if reserved.first - head.revision > adopt::PAGE as i64 {
        return Err(Failure::Again);
    }
    reserved_ids::decide(session, core.db.dialect(), head.revision, reserved.first).await?;
    let found = adopt::find(core, session, head, reserved.first).await?;
    if found.through + 1 < reserved.first {
        // Too much for one entry.
        adopt::commit(core, session, replica, head, found).await?;
        return Err(Failure::Again);
    }
    Ok((found, reserved.count))
}

/// How it goes on after a failure.
enum Next {
    /// The jobs are answered.
    Answered,
    /// Another attempt after a pause.
    Again(Duration),
    /// The database will not have this batch.
    Refused(DbError),
}

/// Evaluates commands on the replica.
async fn prepare(
    core: &Core,
    head: &Head,
    commands: &CommandBatch,
    present: i64,
) -> Result<(Prepared, Rows), Failure> {
    let entry = Entry {
        term: TERM,
        index: head.index + 1,
        position: Default::default(),
        commands: commands.commands.clone(),
    };
    let (mvcc, db) = (core.mvcc.clone(), core.db.clone());
    let work = move || {
        let prepared = mvcc.prepare(&[entry])?;
        let rows = Rows::of(&prepared, db.dialect(), present)?;
        Ok((prepared, rows))
    };
    Ok(blocking(work).await?)
}

/// The commands of jobs, and how many each has; at most `expired` for leases whose
/// time is over.
async fn expand(
    core: &Core,
    session: &mut dyn Session,
    jobs: &[Job],
    expired: usize,
) -> Result<(Vec<Command>, Vec<usize>), Failure> {
    let mut commands = Vec::with_capacity(jobs.len());
    let mut counts = Vec::with_capacity(jobs.len());
    for job in jobs {
        let before = commands.len();
        match &job.work {
            Work::Command(command) => commands.push(command.clone()),
            Work::Expire => commands.extend(leases::expired(core, session, expired).await?),
            Work::Adopt(_) => {}
        }
        counts.push(commands.len() - before);
    }
    Ok((commands, counts))
}

/// A name that no other transaction has.
pub(crate) fn transaction_name() -> String {
    format!("{:032x}", rand::random::<u128>())
}
