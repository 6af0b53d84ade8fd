//! Dispatches requests to seats. Pure logic: no clock, no randomness, no waiting.
//!
//! The server's seats are divided among its priority levels. A level always has its non-lendable seats. The
//! lendable ones form a shared pool; when that runs short, the level that uses the smallest fraction of its nominal
//! seats is served first. So a level regains what it lent as other requests finish.
//!
//! Within a level, flows that all want more get equal numbers of seats.
//!
//! Upstream: `k8s.io/apiserver/pkg/util/flowcontrol/fairqueuing`.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::priority_level::{Level, Limits, Refusal};

/// The fallback level, which always exists.
pub(super) const CATCH_ALL: &str = "catch-all";

/// A request's position. It must be passed to [`Seats::leave`] exactly once.
#[derive(Debug)]
pub(super) struct Ticket {
    level: Arc<str>,
    queue: u32,
    number: u64,
    /// The request is queued; the holder clears this when it is dispatched.
    pub(super) waits: bool,
    /// Its level has no further seat.
    pub(super) fills_level: bool,
}

/// The seats of all levels. `W` wakes a queued request.
pub(super) struct Seats<W> {
    pub(super) levels: BTreeMap<Arc<str>, Level<W>>,
    /// A logical clock that orders events.
    step: u64,
}

impl<W> Seats<W> {
    pub(super) fn new() -> Seats<W> {
        Seats { levels: BTreeMap::new(), step: 0 }
    }

    /// Replaces the levels and their limits; returns the requests that this dispatches. A deleted level remains
    /// until it has drained.
    pub(super) fn configure(&mut self, levels: &[(Arc<str>, Limits)]) -> Vec<W> {
        for level in self.levels.values_mut() {
            level.is_leaving = true;
        }
        for (name, limits) in levels {
            let level = self.levels.entry(name.clone()).or_insert_with(Level::new);
            (level.limits, level.is_leaving) = (*limits, false);
        }
        self.levels.retain(|_, level| !level.is_leaving || !level.is_idle());
        self.seat_waiting()
    }

    /// Dispatches or enqueues a request of a flow; `call` creates its waker if it is enqueued.
    ///
    /// # Errors
    /// The request is rejected.
    pub(super) fn enter(
        &mut self,
        level: &Arc<str>,
        flow: u64,
        call: impl FnOnce() -> W,
    ) -> Result<Ticket, Refusal> {
        self.step += 1;
        let spare = self.spare();
        // The level may have been deleted since the request was classified.
        let name = if self.levels.contains_key(level) { level.clone() } else { CATCH_ALL.into() };
        let level = self.levels.get_mut(&name).ok_or(Refusal::NoSeat)?;
        let queue = level.queue_of(flow);
        let waits = !level.has_seat(spare);
        match waits {
            true => level.wait(queue, self.step, call)?,
            false => level.seat(queue),
        }
        let fills_level = !level.has_seat(spare.saturating_sub(1));
        Ok(Ticket { level: name, queue, number: self.step, waits, fills_level })
    }

    /// Removes a request, executing or queued; returns the requests that this dispatches. `late` means that it
    /// timed out.
    pub(super) fn leave(&mut self, ticket: &Ticket, late: bool) -> Vec<W> {
        if let Some(level) = self.levels.get_mut(&ticket.level) {
            level.leave(ticket.queue, ticket.number, late);
            if level.is_leaving && level.is_idle() {
                self.levels.remove(&ticket.level);
            }
        }
        self.seat_waiting()
    }

    /// The lendable seats that are free.
    pub(super) fn spare(&self) -> usize {
        let (lent, taken) = self
            .levels
            .values()
            .fold((0, 0), |(lent, taken), level| (lent + level.limits.lendable, taken + level.taken()));
        usize::saturating_sub(lent, taken)
    }

    /// Dispatches queued requests while seats are free.
    fn seat_waiting(&mut self) -> Vec<W> {
        let mut seated = Vec::new();
        while let Some((name, queue)) = self.next() {
            self.step += 1;
            let Some(level) = self.levels.get_mut(&name) else { break };
            seated.extend(level.call(queue, self.step));
        }
        seated
    }

    /// The level and queue that get the next seat.
    fn next(&self) -> Option<(Arc<str>, u32)> {
        let spare = self.spare();
        let waiting = self.levels.iter().filter(|(_, level)| level.waiting > 0 && level.has_seat(spare));
        let next = waiting.filter_map(|(name, level)| Some((level.part(), level.next()?, name))).min();
        next.map(|(_, (_, queue), name)| (name.clone(), queue))
    }
}
