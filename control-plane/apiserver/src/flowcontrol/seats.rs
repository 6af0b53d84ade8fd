//! Who has a seat, who waits, and who is next. Decisions alone: nothing here reads a clock, draws a
//! number or waits.
//!
//! The seats of a server are divided among its priority levels. A level always has those of its own that
//! it does not lend. The others are one supply for all: whoever needs them has them, and where they are
//! short, the level that has the smallest part of what is its own comes first. So a level gets back what
//! it lent with the next requests that end.
//!
//! Within a level, flows have as many seats as each other where all want more.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::priority_level::{Level, Limits, Refusal};

/// The level of whoever has no other. It is always there.
pub(super) const CATCH_ALL: &str = "catch-all";

/// Where a request is. Whoever has it must bring it back by [`Seats::leave`], once.
#[derive(Debug)]
pub(super) struct Ticket {
    level: Arc<str>,
    queue: u32,
    number: u64,
    /// It waits; whoever has it notes the end of that.
    pub(super) waits: bool,
}

/// All seats. Requests that wait are called by their `W`.
pub(super) struct Seats<W> {
    pub(super) levels: BTreeMap<Arc<str>, Level<W>>,
    /// Counts what happens: it tells what was first.
    step: u64,
}

impl<W> Seats<W> {
    pub(super) fn new() -> Seats<W> {
        Seats { levels: BTreeMap::new(), step: 0 }
    }

    /// Changes what the levels may, and whom there are; answers who has a seat now. A level that is gone
    /// stays until nobody is in it any more.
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

    /// Gives a request of a flow a seat, or lets it wait for one; `call` makes what it is called by then.
    ///
    /// # Errors
    /// It can have neither.
    pub(super) fn enter(
        &mut self,
        level: &Arc<str>,
        flow: u64,
        call: impl FnOnce() -> W,
    ) -> Result<Ticket, Refusal> {
        self.step += 1;
        let spare = self.spare();
        // The level may have gone since somebody was told of it.
        let name = if self.levels.contains_key(level) { level.clone() } else { CATCH_ALL.into() };
        let level = self.levels.get_mut(&name).ok_or(Refusal::NoSeat)?;
        let queue = level.queue_of(flow);
        let waits = !level.has_seat(spare);
        match waits {
            true => level.wait(queue, self.step, call)?,
            false => level.seat(queue),
        }
        Ok(Ticket { level: name, queue, number: self.step, waits })
    }

    /// Takes a request out, whether it has a seat or waits; answers who has a seat now. `late` says that
    /// it waited for too long.
    pub(super) fn leave(&mut self, ticket: &Ticket, late: bool) -> Vec<W> {
        if let Some(level) = self.levels.get_mut(&ticket.level) {
            level.leave(ticket.queue, ticket.number, late);
            if level.is_leaving && level.is_idle() {
                self.levels.remove(&ticket.level);
            }
        }
        self.seat_waiting()
    }

    /// The seats that are lent and that nobody has.
    pub(super) fn spare(&self) -> usize {
        let (lent, taken) = self
            .levels
            .values()
            .fold((0, 0), |(lent, taken), level| (lent + level.limits.lendable, taken + level.taken()));
        usize::saturating_sub(lent, taken)
    }

    /// Gives seats to those who wait, for as long as there are any.
    fn seat_waiting(&mut self) -> Vec<W> {
        let mut seated = Vec::new();
        while let Some((name, queue)) = self.next() {
            self.step += 1;
            let Some(level) = self.levels.get_mut(&name) else { break };
            seated.extend(level.call(queue, self.step));
        }
        seated
    }

    /// Who gets the next seat: the level, and its queue.
    fn next(&self) -> Option<(Arc<str>, u32)> {
        let spare = self.spare();
        let waiting = self.levels.iter().filter(|(_, level)| level.waiting > 0 && level.has_seat(spare));
        let next = waiting.filter_map(|(name, level)| Some((level.part(), level.next()?, name))).min();
        next.map(|(_, (_, queue), name)| (name.clone(), queue))
    }
}
