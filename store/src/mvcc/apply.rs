//! Applies log entries to the state: evaluates them, writes their batch, and publishes the new view and its events.
//!
//! Upstream: etcd's `server/etcdserver/apply`.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::evaluate::Evaluator;
use super::state::STATE_ROW;
use super::view::View;
use super::{Mvcc, Prepared, light};
use crate::api::WriteReply;
use crate::auth::TokenChange;
use crate::engine::Cf;
use crate::error::{Error, Result};
use crate::pb::skiff::v1::{Command, StoredLease};
use crate::watch::PublishedEvent;

/// A log entry to apply.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Term of the entry.
    pub term: u64,
    /// Index of the entry.
    pub index: u64,
    /// The log's own record of this position (applied id, membership), stored
    /// in the same atomic batch; opaque here.
    pub position: Bytes,
    /// The commands; none for entries of the log itself.
    pub commands: Vec<Command>,
}

/// A lease's change, for the one who keeps time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LeaseChange {
    /// A lease was granted.
    Granted(StoredLease),
    /// A lease was revoked or has expired.
    Revoked(i64),
    /// The remaining time of a lease was recorded.
    Checkpointed(StoredLease),
}

/// The outcome of applying one entry.
#[derive(Debug, Default)]
pub struct EntryOutcome {
    /// One answer a command, in order.
    pub replies: Vec<Result<WriteReply>>,
    /// Leases that changed.
    pub leases: Vec<LeaseChange>,
    /// Tokens given out and dropped.
    pub tokens: Vec<TokenChange>,
}

impl Mvcc {
    /// Applies entries in order, in one atomic batch, then publishes them to
    /// readers and watchers. One outcome an entry. Only one caller at a time.
    ///
    /// # Errors
    /// Only faults of the engine: nothing was applied, and the caller must
    /// retry the same entries or stop.
    pub fn apply(&self, entries: &[Entry]) -> Result<Vec<EntryOutcome>> {
        let _applier = self.applier.lock();
        let prepared = self.evaluate(entries)?;
        self.publish(prepared)
    }

    /// As [`Mvcc::apply`], for whoever must not wait. `None` where it would have to, where the commands may read
    /// much, or where it fails: nothing was applied.
    pub fn apply_at_once(&self, entries: &[Entry]) -> Option<Vec<EntryOutcome>> {
        let _applier = self.applier.try_lock()?;
        if !light::are_light(&self.shared.view().state, entries) {
            return None;
        }
        let prepared = self.evaluate(entries).ok()?;
        self.shared.engine().write_at_once(&prepared.batch).then(|| self.show(prepared))
    }

    /// Evaluates entries as [`Mvcc::apply`] does and changes nothing yet: for
    /// whoever must make the outcome durable elsewhere first.
    ///
    /// # Errors
    /// Only faults of the engine.
    pub fn prepare(&self, entries: &[Entry]) -> Result<Prepared> {
        self.evaluate(entries)
    }

    /// As [`Mvcc::prepare`], for a caller that must not block. `None` if the commands may read much, or on a failure.
    pub fn prepare_at_once(&self, entries: &[Entry]) -> Option<Prepared> {
        if !light::are_light(&self.shared.view().state, entries) {
            return None;
        }
        self.evaluate(entries).ok()
    }

    /// As [`Mvcc::commit`], for a caller that must not block.
    ///
    /// # Errors
    /// Returns `prepared` unapplied if it is more than a change of one key, would have to wait, or fails.
    pub fn commit_at_once(&self, prepared: Prepared) -> Result<Vec<EntryOutcome>, Box<Prepared>> {
        if prepared.changes_one_key()
            && let Some(_applier) = self.applier.try_lock()
            && prepared.base.state.stored.applied_index == self.applied_index()
            && self.shared.engine().write_at_once(&prepared.batch)
        {
            return Ok(self.show(prepared));
        }
        Err(Box::new(prepared))
    }

    /// Applies what was prepared.
    ///
    /// # Errors
    /// Faults of the engine; or that something else was applied meanwhile.
    /// Nothing was applied then.
    pub fn commit(&self, prepared: Prepared) -> Result<Vec<EntryOutcome>> {
        let _applier = self.applier.lock();
        let (base, applied) = (prepared.base.state.stored.applied_index, self.applied_index());
        if base != applied {
            return Err(Error::Other(format!(
                "prepared after entry {base}, but {applied} was applied since"
            )));
        }
        self.publish(prepared)
    }

    fn evaluate(&self, entries: &[Entry]) -> Result<Prepared> {
        let base = self.shared.view();
        self.check_order(&base, entries)?;
        let mut evaluator = Evaluator::new((*base).clone());
        let mut outcomes = Vec::with_capacity(entries.len());
        for entry in entries {
            outcomes.push(evaluator.entry(entry.term, entry.index, &entry.commands)?);
        }
        let Evaluator { view, mut batch, events, .. } = evaluator;
        let mut state = view.state;
        if let Some(last) = entries.last() {
            state.stored.applied_index = last.index;
            state.stored.applied_term = last.term;
            state.stored.position = last.position.clone();
            batch.put(Cf::Meta, STATE_ROW, state.stored.encode_to_vec());
        }
        Ok(Prepared { base, state, batch, events, outcomes })
    }

    /// Writes and publishes; the caller holds the applier's lock.
    fn publish(&self, mut prepared: Prepared) -> Result<Vec<EntryOutcome>> {
        if prepared.batch.ops.is_empty() {
            return Ok(prepared.outcomes);
        }
        self.shared.engine().write(std::mem::take(&mut prepared.batch))?;
        Ok(self.show(prepared))
    }

    /// Lets readers and watchers see what was written.
    fn show(&self, prepared: Prepared) -> Vec<EntryOutcome> {
        let Prepared { base, state, events, outcomes, .. } = prepared;
        let revision = state.stored.revision;
        let next = Arc::new(base.later(state, self.shared.engine().snapshot()));
        self.shared.current.write().1 = next;
        self.hub.publish(revision, events.into_iter().map(PublishedEvent::from).collect());
        outcomes
    }

    fn check_order(&self, view: &View, entries: &[Entry]) -> Result<()> {
        let mut applied = view.state.stored.applied_index;
        for entry in entries {
            if entry.index <= applied {
                return Err(Error::Other(format!(
                    "log entry {} cannot be applied after entry {applied}",
                    entry.index
                )));
            }
            applied = entry.index;
        }
        Ok(())
    }
}
