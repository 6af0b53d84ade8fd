//! When a follower last heard from its leader, and a leader from its quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::clock::Clock;

/// The signs of life that elections go by.
pub(crate) struct Contact {
    clock: Arc<dyn Clock>,
    started: Instant,
    /// The last sign, in ms since `started`.
    heard: AtomicU64,
    /// A leader was heard since the start, and has not been given up since.
    has_leader: AtomicBool,
    /// Heartbeats whose answer waits for this member's disk.
    unanswered: AtomicUsize,
    /// How long a leader waits for such an answer before it sends the next heartbeat.
    rpc_timeout: Duration,
}

/// A heartbeat that is being answered.
pub(crate) struct Answering<'a>(&'a Contact);

impl Drop for Answering<'_> {
    fn drop(&mut self) {
        self.0.unanswered.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Contact {
    pub(crate) fn new(clock: Arc<dyn Clock>, rpc_timeout: Duration) -> Self {
        Self {
            started: clock.now(),
            clock,
            heard: AtomicU64::new(0),
            has_leader: AtomicBool::new(false),
            unanswered: AtomicUsize::new(0),
            rpc_timeout,
        }
    }

    /// Time since this member started.
    pub(crate) fn uptime(&self) -> Duration {
        self.clock.now().saturating_duration_since(self.started)
    }

    /// Lets the silence begin now.
    pub(crate) fn touch(&self) {
        self.heard.store(self.uptime().as_millis() as u64, Ordering::Relaxed);
    }

    /// Notes a message from the leader.
    pub(crate) fn hear_leader(&self) {
        self.touch();
        self.has_leader.store(true, Ordering::Relaxed);
    }

    /// Gives the leader up until one is heard again.
    pub(crate) fn forget_leader(&self) {
        self.has_leader.store(false, Ordering::Relaxed);
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.has_leader.load(Ordering::Relaxed)
    }

    /// Notes a heartbeat. The leader sends no other one meanwhile, so the time that the answer takes is no silence.
    pub(crate) fn answering(&self) -> Answering<'_> {
        self.hear_leader();
        self.unanswered.fetch_add(1, Ordering::Relaxed);
        Answering(self)
    }

    /// Time since the last sign of life.
    pub(crate) fn silence(&self) -> Duration {
        let heard = Duration::from_millis(self.heard.load(Ordering::Relaxed));
        let excused = match self.unanswered.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            _ => self.rpc_timeout,
        };
        self.uptime().saturating_sub(heard + excused)
    }
}
