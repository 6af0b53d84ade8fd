//! One priority level: who has one of its seats, and who waits in which of its queues.

use std::collections::{BTreeMap, VecDeque};

use super::shuffle_sharding;

/// What a level may.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Limits {
    /// Everybody has a seat at once.
    pub(super) exempt: bool,
    /// The seats that are its own ...
    pub(super) nominal: usize,
    /// ... of which others may have so many, while it does not need them.
    pub(super) lendable: usize,
    /// The seats that it may have, with those of others.
    pub(super) most: usize,
    /// Queues there are, and how many of them a flow has.
    pub(super) queues: u32,
    pub(super) hand: usize,
    /// Requests that wait in a queue; 0 where none do.
    pub(super) length: usize,
}

impl Limits {
    /// The seats that nobody else ever has.
    pub(super) fn kept(&self) -> usize {
        self.nominal.saturating_sub(self.lendable)
    }
}

/// Why a request is refused at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// Nobody waits in this level.
    NoSeat,
    /// As many wait as may.
    QueueFull,
}

impl Refusal {
    /// As metrics name it.
    pub(super) fn reason(self) -> &'static str {
        match self {
            Refusal::NoSeat => "concurrency-limit",
            Refusal::QueueFull => "queue-full",
        }
    }
}

/// What became of all requests until now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) seated: u64,
    pub(super) refused: u64,
    /// They waited too long.
    pub(super) late: u64,
    /// They were given up while they waited.
    pub(super) gone: u64,
}

/// The requests of a level. Those that wait are called by their `W`.
pub(super) struct Level<W> {
    pub(super) limits: Limits,
    /// It is there for those that are still in it.
    pub(super) is_leaving: bool,
    pub(super) working: usize,
    pub(super) waiting: usize,
    pub(super) counts: Counts,
    /// Those that somebody is in.
    pub(super) queues: BTreeMap<u32, Queue<W>>,
}

/// Requests of the same few flows.
pub(super) struct Queue<W> {
    /// By their numbers, which rise.
    pub(super) waiting: VecDeque<(u64, W)>,
    pub(super) working: usize,
    /// The step since which it waits for its next seat.
    since: u64,
}

impl<W> Queue<W> {
    fn load(&self) -> usize {
        self.waiting.len() + self.working
    }
}

impl<W> Level<W> {
    pub(super) fn new() -> Level<W> {
        Level {
            limits: Limits::default(),
            is_leaving: false,
            working: 0,
            waiting: 0,
            counts: Counts::default(),
            queues: BTreeMap::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.working == 0 && self.waiting == 0
    }

    /// The lent seats that it uses: its own or others'.
    pub(super) fn taken(&self) -> usize {
        let taken = self.working.saturating_sub(self.limits.kept());
        if self.limits.exempt { taken.min(self.limits.lendable) } else { taken }
    }

    /// Whether somebody may have a seat, of its own or of the spare ones.
    pub(super) fn has_seat(&self, spare: usize) -> bool {
        self.limits.exempt
            || self.working < self.limits.kept()
            || self.working < self.limits.most && spare > 0
    }

    /// How much of what is its own it uses, in millionths.
    pub(super) fn part(&self) -> usize {
        self.working.saturating_mul(1_000_000).checked_div(self.limits.nominal).unwrap_or(usize::MAX)
    }

    /// The queue for a request of a flow.
    pub(super) fn queue_of(&self, flow: u64) -> u32 {
        let busy = |queue| self.queues.get(&queue).map_or(0, Queue::load);
        shuffle_sharding::choose(flow, self.limits.queues, self.limits.hand, busy)
    }

    /// Gives a request a seat.
    pub(super) fn seat(&mut self, queue: u32) {
        self.queue(queue).working += 1;
        self.working += 1;
        self.counts.seated += 1;
    }

    /// Lets a request wait.
    pub(super) fn wait(&mut self, queue: u32, number: u64, call: impl FnOnce() -> W) -> Result<(), Refusal> {
        let waiting = self.queues.get(&queue).map_or(0, |queue| queue.waiting.len());
        if waiting >= self.limits.length {
            self.counts.refused += 1;
            return Err(if self.limits.length == 0 { Refusal::NoSeat } else { Refusal::QueueFull });
        }
        let queue = self.queue(queue);
        if waiting == 0 {
            queue.since = number;
        }
        queue.waiting.push_back((number, call()));
        self.waiting += 1;
        Ok(())
    }

    /// The queue that is next: that with the fewest seats; of several, the one that waits for longest.
    pub(super) fn next(&self) -> Option<(u64, u32)> {
        if self.waiting == 0 {
            return None;
        }
        let waiting = self.queues.iter().filter(|(_, queue)| !queue.waiting.is_empty());
        let next = waiting.min_by_key(|(_, queue)| (queue.working, queue.since));
        next.map(|(index, queue)| (queue.since, *index))
    }

    /// Gives the first request of a queue a seat.
    pub(super) fn call(&mut self, index: u32, step: u64) -> Option<W> {
        let queue = self.queues.get_mut(&index)?;
        let (_, call) = queue.waiting.pop_front()?;
        queue.since = step;
        self.waiting -= 1;
        self.seat(index);
        Some(call)
    }

    /// Takes a request out, wherever it is.
    pub(super) fn leave(&mut self, index: u32, number: u64, late: bool) {
        let Some(queue) = self.queues.get_mut(&index) else { return };
        match queue.waiting.binary_search_by_key(&number, |(number, _)| *number) {
            Ok(ticket) => {
                queue.waiting.remove(ticket);
                self.waiting -= 1;
                *(if late { &mut self.counts.late } else { &mut self.counts.gone }) += 1;
            }
            Err(_) => {
                queue.working -= 1;
                self.working -= 1;
            }
        }
        if queue.load() == 0 {
            self.queues.remove(&index);
        }
    }

    fn queue(&mut self, index: u32) -> &mut Queue<W> {
        let new = || Queue { waiting: VecDeque::new(), working: 0, since: 0 };
        self.queues.entry(index).or_insert_with(new)
    }
}
