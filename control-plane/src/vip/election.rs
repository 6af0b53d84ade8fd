//! Decides which server holds the address, without I/O. Upstream: client-go's `leaderelection`.
//!
//! All writes are compare-and-swaps of one [`Lease`]. The holder counts its duration from before it sent the write, the
//! others from no earlier than that, and they wait [`TAKEOVER_MARGIN`] longer. No two clocks are compared.
//!
//! Unlike upstream:
//! * The duration grows with the datastore's latency, so that a slow disk does not move the address.
//! * A renewal is dated by the one before it. One that a failed Raft leader left uncommitted appears only after the
//!   election, and would otherwise start the wait again.
//! * A lease that nobody has contested is extended by linearizable reads, so a single server does not write.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::identity::ClusterIdentity;

pub(super) const VERSION: u32 = 1;
pub(super) const MIN_DURATION: Duration = Duration::from_secs(5);
pub(super) const MAX_DURATION: Duration = Duration::from_secs(30);
/// The time for an expired holder's kernel to remove the address.
pub(super) const TAKEOVER_MARGIN: Duration = Duration::from_secs(2);
/// Between two renewals, and between two reads.
const INTERVAL: Duration = Duration::from_secs(1);
/// After an outage of the datastore, a holder that is alive has this long to renew first.
const HEAD_START: Duration = Duration::from_millis(300);
/// A lease must outlast its own write and the next one.
const LATENCIES_PER_LEASE: u32 = 3;
/// For this long after a stall, the holder's lease outlasts another one like it.
const STALL_MEMORY: Duration = Duration::from_secs(120);

/// The stored record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Lease {
    version: u32,
    /// The holder's name, for whoever reads the datastore.
    node: String,
    /// Identifies its process.
    process: u64,
    /// How often that had resigned before.
    term: u64,
    /// When it sent the write, since its start.
    renewed_ms: u64,
    duration_ms: u32,
    pub(super) state: State,
    /// The cluster and epoch in which it was taken. Earlier releases write neither.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    epoch: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    /// The holder extends it by reading it.
    Uncontested,
    /// Another server waits for it. It lasts from this write, and the holder must renew it.
    Contested,
    /// It lasts from `renewed_ms`.
    Renewed,
    /// The holder has removed the address.
    Released,
}

impl Lease {
    /// A released lease of no known process. `term` distinguishes it from others.
    pub(super) fn anonymous(term: u64) -> Lease {
        Lease {
            version: VERSION,
            node: String::new(),
            process: u64::MAX,
            term,
            renewed_ms: 0,
            duration_ms: 0,
            state: State::Released,
            cluster_id: None,
            epoch: None,
        }
    }

    pub(super) fn with(self, state: State, duration: Duration) -> Lease {
        Lease { state, duration_ms: duration.as_millis() as u32, ..self }
    }

    pub(super) fn identity(&self) -> Option<ClusterIdentity> {
        Some(ClusterIdentity { id: self.cluster_id.clone()?, epoch: self.epoch? })
    }

    pub(super) fn set_identity(&mut self, identity: Option<ClusterIdentity>) {
        (self.cluster_id, self.epoch) = identity.map(|identity| (identity.id, identity.epoch)).unzip();
    }

    pub(super) fn duration(&self) -> Duration {
        Duration::from_millis(self.duration_ms.into())
    }

    fn is_released(&self) -> bool {
        self.state == State::Released
    }
}

/// What to do next.
#[derive(Debug)]
pub(super) enum Step {
    /// A linearizable read.
    Read,
    /// Writes the lease if the record is at this revision.
    Write(Lease, i64),
    Wait(Instant),
}

/// One server's part in the election.
pub(super) struct Election {
    node: String,
    process: u64,
    started: Instant,
    term: u64,
    is_candidate: bool,
    /// The record with its revision, and when that was first seen.
    record: Option<(Lease, i64)>,
    seen_at: Instant,
    /// When the last successful request was sent; `None` if the record may have changed since.
    fresh_at: Option<Instant>,
    /// The end of this server's lease.
    held_until: Option<Instant>,
    /// The latest possible end of another server's, and when the datastore confirmed that it was not renewed.
    expires_at: Option<Instant>,
    expiry_seen_at: Option<Instant>,
    /// A decaying maximum.
    latency: Duration,
    /// The lease that would have outlasted the longest recent stall of this holder, and when the last one ended.
    stall: Option<(Duration, Instant)>,
}

impl Election {
    /// `process` must be unique.
    pub(super) fn new(node: String, process: u64, now: Instant) -> Election {
        Election {
            node,
            process,
            started: now,
            term: 0,
            is_candidate: false,
            record: None,
            seen_at: now,
            fresh_at: None,
            held_until: None,
            expires_at: None,
            expiry_seen_at: None,
            latency: Duration::ZERO,
            stall: None,
        }
    }

    /// Until when this server may have the address, if it may now.
    pub(super) fn held_until(&self, now: Instant) -> Option<Instant> {
        self.held_until.filter(|until| *until > now)
    }

    /// The record's revision; 0 if there is none.
    pub(super) fn revision(&self) -> i64 {
        self.record.as_ref().map_or(0, |(_, revision)| *revision)
    }

    /// The lease as it was last seen.
    pub(super) fn lease(&self) -> Option<&Lease> {
        self.record.as_ref().map(|(lease, _)| lease)
    }

    /// A shorter lease binds from before it is written: it may be stored without a response.
    pub(super) fn shorten(&mut self, until: Instant) {
        self.held_until = self.held_until.min(Some(until));
    }

    /// Whether another server's lease was seen to have expired.
    pub(super) fn has_expired(&self) -> bool {
        self.expiry_seen_at.is_some()
    }

    /// Whether the record still names this server.
    fn is_named(&self) -> bool {
        self.record.as_ref().is_some_and(|(lease, _)| lease.process == self.process && !lease.is_released())
    }

    /// Campaigns or resigns; returns whether that is a change. Remove the address before resigning: the others take
    /// a released lease at once.
    pub(super) fn set_candidate(&mut self, is_candidate: bool) -> bool {
        if self.is_candidate && !is_candidate {
            (self.term, self.held_until) = (self.term + 1, None);
        }
        std::mem::replace(&mut self.is_candidate, is_candidate) != is_candidate
    }

    /// The record may have changed, or a request failed.
    pub(super) fn invalidate(&mut self) {
        (self.fresh_at, self.expiry_seen_at) = (None, None);
    }

    /// The datastore took this long to respond.
    pub(super) fn measure(&mut self, latency: Duration) {
        self.latency = latency.max(self.latency * 4 / 5);
    }

    /// A request that was sent at `sent` has read or written this record.
    pub(super) fn observe(&mut self, record: Option<(Lease, i64)>, sent: Instant, now: Instant) {
        let is_own =
            |record: &Option<(Lease, i64)>| record.as_ref().is_some_and(|(lease, _)| self.is_own(lease));
        let recent = self.stall.filter(|(_, ended)| now - *ended < STALL_MEMORY);
        self.stall = match now - sent + 2 * INTERVAL {
            _ if !is_own(&record) || !is_own(&self.record) => None,
            needed if needed <= MIN_DURATION => recent,
            needed => Some((recent.map_or(needed, |(longest, _)| longest.max(needed)), now)),
        };
        if record != self.record {
            self.changed(record.as_ref().map(|(lease, _)| lease), now);
            (self.record, self.seen_at, self.expiry_seen_at) = (record, now, None);
        }
        if let Some((lease, _)) = &self.record
            && self.is_own(lease)
            && lease.state == State::Uncontested
        {
            self.held_until = self.held_until.max(Some(sent + lease.duration()));
        }
        if self.expires_at.is_some_and(|expiry| expiry <= now) {
            self.expiry_seen_at.get_or_insert(now);
        }
        self.fresh_at = Some(sent);
    }

    fn changed(&mut self, lease: Option<&Lease>, now: Instant) {
        let before = self.record.as_ref().map(|(lease, _)| lease);
        match lease {
            // Its holder may not know yet that it was deleted.
            None => self.expires_at = self.expires_at.and(before).map(|before| now + before.duration()),
            Some(lease) if self.is_own(lease) => {
                let until = self.started + Duration::from_millis(lease.renewed_ms) + lease.duration();
                (self.held_until, self.expires_at) = (self.held_until.max(Some(until)), None);
            }
            Some(lease) if lease.is_released() => (self.held_until, self.expires_at) = (None, None),
            Some(lease) => {
                let before =
                    before.filter(|before| lease.state == State::Renewed && before.process == lease.process);
                let later_ms = before.and_then(|before| lease.renewed_ms.checked_sub(before.renewed_ms));
                let renewed = later_ms.map_or(now, |ms| now.min(self.seen_at + Duration::from_millis(ms)));
                (self.held_until, self.expires_at) = (None, Some(renewed + lease.duration()));
            }
        }
    }

    pub(super) fn is_own(&self, lease: &Lease) -> bool {
        (lease.process, lease.term) == (self.process, self.term)
    }

    pub(super) fn step(&mut self, now: Instant) -> Step {
        let Some(fresh_at) = self.fresh_at else { return Step::Read };
        let poll = |wake: Option<Instant>| match fresh_at + INTERVAL {
            due if due <= now => Step::Read,
            due => Step::Wait(wake.map_or(due, |wake| wake.min(due))),
        };
        match self.record.clone() {
            Some((lease, _)) if self.is_own(&lease) => {
                let due = self.started + Duration::from_millis(lease.renewed_ms) + INTERVAL;
                match lease.state {
                    State::Uncontested if self.duration_ms() <= lease.duration_ms => poll(None),
                    State::Uncontested => self.propose(State::Uncontested, now),
                    _ if now < due => Step::Wait(due),
                    _ => self.propose(State::Renewed, now),
                }
            }
            Some((lease, revision)) if self.is_named() => {
                Step::Write(Lease { state: State::Released, ..lease }, revision)
            }
            _ if !self.is_candidate => poll(None),
            Some((lease, revision)) if lease.state == State::Uncontested => {
                Step::Write(Lease { state: State::Contested, ..lease }, revision)
            }
            _ => match (self.expires_at, self.expiry_seen_at) {
                (None, _) => self.propose(State::Uncontested, now),
                (Some(_), None) => poll(None),
                (Some(expiry), Some(seen)) => match (expiry + TAKEOVER_MARGIN).max(seen + HEAD_START) {
                    free if free <= now => self.propose(State::Uncontested, now),
                    free => poll(Some(free)),
                },
            },
        }
    }

    fn duration_ms(&self) -> u32 {
        let for_stalls = self.stall.map_or(Duration::ZERO, |(needed, _)| needed);
        (self.latency * LATENCIES_PER_LEASE).max(for_stalls).clamp(MIN_DURATION, MAX_DURATION).as_millis()
            as u32
    }

    fn propose(&mut self, state: State, now: Instant) -> Step {
        let lease = Lease {
            version: VERSION,
            node: self.node.clone(),
            process: self.process,
            term: self.term,
            renewed_ms: (now - self.started).as_millis() as u64,
            duration_ms: self.duration_ms(),
            state,
            cluster_id: None,
            epoch: None,
        };
        self.shorten(now + lease.duration());
        Step::Write(lease, self.revision())
    }
}
