//! What changes the state: one thread, and for light entries the task that has committed them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::storage::EntryResponder;
use parking_lot::Mutex;
use skiff_store::error::{Error, Result};
use skiff_store::failpoint::{Point, reach};
use skiff_store::mvcc::{self, EntryOutcome};
use skiff_store::pb::skiff::v1::command::Op;
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, oneshot};

use super::Shared;
use super::tally::tally;
use crate::codec;
use crate::host::{self, SimHost, Turn};
use crate::metrics::METRICS;
use crate::types::{LogId, Outcome, Payload, StoredMembership, TypeConfig};

/// Batches waiting for the thread: one is applied while the next is read.
const QUEUE: usize = 2;
/// Bytes of commands that are applied in less time than it takes to hand them to the thread and back.
const FEW_BYTES: usize = 16 << 10;
/// First and longest pause before a failed write is tried again.
const RETRY: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// Called by whoever applies, with an outcome that changed leases or tokens,
/// before the entry counts as applied.
pub type Observer = Box<dyn Fn(&EntryOutcome) + Send>;

type Work = Box<dyn FnOnce(&mut State) + Send>;

/// The handle of the thread. Dropping it ends the thread.
pub struct Applier {
    state: Arc<Mutex<State>>,
    queue: mpsc::Sender<Work>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// What is held while something is applied.
pub(super) struct State {
    shared: Arc<Shared>,
    observer: Observer,
    membership: Arc<StoredMembership>,
    stop: Arc<AtomicBool>,
    slow: Duration,
}

impl Applier {
    /// Starts the thread. An apply slower than `slow` is logged.
    ///
    /// # Errors
    /// Where the thread cannot be started.
    pub fn start(shared: Arc<Shared>, observer: Observer, slow: Duration) -> Result<Self> {
        let (queue, mut work) = mpsc::channel::<Work>(QUEUE);
        let stop = Arc::new(AtomicBool::new(false));
        let membership = shared.membership();
        let state = Arc::new(Mutex::new(State { shared, observer, membership, stop: stop.clone(), slow }));
        let held = state.clone();
        if let Some(host) = SimHost::current() {
            let turn = move || match work.try_recv() {
                Ok(work) => {
                    work(&mut held.lock());
                    Turn::Worked
                }
                Err(TryRecvError::Empty) => Turn::Idle,
                Err(TryRecvError::Disconnected) => Turn::Ended,
            };
            host.employ("skiff-apply", Box::new(turn));
            return Ok(Self { state, queue, stop, thread: None });
        }
        let thread = std::thread::Builder::new()
            .name("skiff-apply".into())
            .spawn(move || {
                while let Some(work) = work.blocking_recv() {
                    work(&mut held.lock());
                }
            })
            .map_err(|e| Error::Other(format!("failed to start the apply thread: {e}")))?;
        Ok(Self { state, queue, stop, thread: Some(thread) })
    }

    /// Applies entries in order and answers their proposers. One call at a time, each to its end.
    pub async fn apply(&self, mut items: Vec<EntryResponder<TypeConfig>>) -> Result<()> {
        if are_few_commands(&items)
            && let Some(mut state) = self.state.try_lock()
        {
            state.apply(&mut items, |state, entries| Ok(state.shared.mvcc.apply_at_once(entries)))?;
        }
        if items.is_empty() {
            return Ok(());
        }
        self.run(move |state| state.apply(&mut items, |state, entries| state.write(entries).map(Some))).await
    }

    /// Runs `work` between two applies.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut State) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let (done, wait) = oneshot::channel();
        let work: Work = Box::new(move |state| {
            let _ = done.send(work(state));
        });
        let stopped = || Error::Other("the apply thread has stopped".into());
        self.queue.send(work).await.map_err(|_| stopped())?;
        wait.await.map_err(|_| stopped())?
    }
}

fn are_few_commands(items: &[EntryResponder<TypeConfig>]) -> bool {
    let bytes = items.iter().map(|(entry, _)| match &entry.payload {
        Payload::Normal(proposal) => Some(proposal.encoded().len()),
        Payload::Blank | Payload::Membership(_) => None,
    });
    bytes.sum::<Option<usize>>().is_some_and(|bytes| bytes <= FEW_BYTES)
}

impl Drop for Applier {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let (closed, _) = mpsc::channel(1);
        drop(std::mem::replace(&mut self.queue, closed));
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
        {
            let _ = thread.join();
        }
    }
}

impl State {
    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// Takes over another state, as after installing a snapshot.
    pub(super) fn replace(&mut self, applied: Option<LogId>, membership: StoredMembership) {
        self.membership = Arc::new(membership);
        self.shared.set_membership(self.membership.clone());
        self.shared.set_durable(applied, self.membership.clone());
        if let Some(at) = applied {
            self.shared.set_applied(at);
        }
    }

    /// Takes all of `items`, or none where `write` has written nothing.
    fn apply(
        &mut self,
        items: &mut Vec<EntryResponder<TypeConfig>>,
        write: impl FnOnce(&Self, &[mvcc::Entry]) -> Result<Option<Vec<EntryOutcome>>>,
    ) -> Result<()> {
        let Some((last, _)) = items.last() else { return Ok(()) };
        let last = last.log_id;
        let started = Instant::now();
        let before = self.membership.clone();
        let (entries, bytes, compacts) = self.decode(items)?;
        let Some(mut outcomes) = write(self, &entries)? else { return Ok(()) };
        reach(Point::StateWritten);
        let took = started.elapsed();
        METRICS.applied(&tally(&entries, &outcomes), last.index, took, took > self.slow);
        if outcomes.len() < items.len() {
            outcomes.insert(0, EntryOutcome::default());
        }
        METRICS.keys.set(self.shared.mvcc.key_count() as i64);
        if took > self.slow {
            let expected_duration = self.slow;
            tracing::warn!(
                ?took,
                ?expected_duration,
                entries = entries.len(),
                last = last.index,
                "apply request took too long"
            );
        }

        if !Arc::ptr_eq(&before, &self.membership) {
            self.shared.set_membership(self.membership.clone());
        }
        for outcome in &outcomes {
            if !outcome.leases.is_empty() || !outcome.tokens.is_empty() {
                (self.observer)(outcome);
            }
        }
        self.shared.set_applied(last);
        self.shared.count(bytes, entries.len() as u64);
        if compacts {
            self.shared.compaction.notify_one();
        }
        for ((_, responder), outcome) in items.drain(..).zip(outcomes) {
            if let Some(responder) = responder {
                responder.send(Outcome { replies: outcome.replies });
            }
        }
        Ok(())
    }

    /// The store's view of the entries, their bytes, and whether one compacts.
    ///
    /// The entry at index 0, by which a cluster begins, holds the first
    /// membership and nothing else. The store counts from 1 and never sees it;
    /// until a later entry records the membership, a restart reads it again.
    fn decode(&mut self, items: &[EntryResponder<TypeConfig>]) -> Result<(Vec<mvcc::Entry>, u64, bool)> {
        let mut entries = Vec::with_capacity(items.len());
        let mut bytes = 0;
        let mut compacts = false;
        for (index, (entry, _)) in items.iter().enumerate() {
            let at = entry.log_id;
            let commands = match &entry.payload {
                Payload::Blank => Vec::new(),
                Payload::Normal(proposal) => {
                    bytes += proposal.encoded().len() as u64;
                    proposal.commands()?.commands.clone()
                }
                Payload::Membership(m) => {
                    self.membership = Arc::new(StoredMembership::new(Some(at), m.clone()));
                    Vec::new()
                }
            };
            compacts |= commands.iter().any(|c| matches!(c.op, Some(Op::Compact(_))));
            if at.index == 0 {
                continue;
            }
            // One atomic batch: only the last position is ever read.
            let last = index + 1 == items.len();
            let position =
                if last { codec::encode_position(Some(&at), &self.membership) } else { Bytes::new() };
            entries.push(mvcc::Entry {
                term: at.committed_leader_id().term,
                index: at.index,
                position,
                commands,
            });
        }
        Ok((entries, bytes, compacts))
    }

    /// Writes entries; a fault of the disk makes it wait, never skip: the same
    /// entries again until they are in, or until the node stops.
    fn write(&self, entries: &[mvcc::Entry]) -> Result<Vec<EntryOutcome>> {
        self.patiently("write the state", || self.shared.mvcc.apply(entries))
    }

    /// Repeats what a fault of the disk made fail until it succeeds, or until
    /// the node stops. Meanwhile the state stays readable as it was. An engine that
    /// has [failed](Error::EngineFailed) ends the node: its next start replays the log.
    pub(super) fn patiently<T>(&self, what: &str, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
        let mut pause = RETRY.0;
        loop {
            match attempt() {
                Ok(done) => {
                    self.shared.set_stuck(None);
                    return Ok(done);
                }
                Err(Error::Storage(why)) if !self.stop.load(Ordering::Relaxed) => {
                    tracing::error!(error = %why, "cannot {what}; retrying");
                    self.shared.set_stuck(Some(Error::Storage(why)));
                    host::sleep(pause);
                    pause = (pause * 2).min(RETRY.1);
                }
                Err(e) => {
                    // Ends the member: whoever has to repair it must know why.
                    tracing::error!(error = %e, "cannot {what}");
                    return Err(e);
                }
            }
        }
    }
}
